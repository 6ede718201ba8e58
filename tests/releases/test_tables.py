"""Today's migrations remove and tighten nothing that a running release uses."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.releases.catalog import ROLLING, read_data
from tests.releases.tables import Table, find_breaking_changes, read_tables
from tests.support.warren.dashboard_server import copy_migrated_database

# 1.1 can't count encrypted messages, so it must not remove a broker that has any.
DELIBERATE_BREAKS = {"letters_archivekey.broker_id: new foreign key blocks deletes from registry_broker"}
# Its scans expire within a day, so this condition never applies to a row that it writes.
UNREACHABLE = {
    'letters_scan: new unique constraint ("broker_id", "vhost", "queue") WHERE "expires_ms" = 253370764800000'
}
# Its jobs have no share key, so they still exclude each other and every job that reads the queue.
_LIVE_SOURCE = """("source") WHERE ("state" IN ('queued', 'running', 'waiting', 'paused') AND NOT ("source" = '')"""
RELAXED = {
    f"jobs_job: removed unique constraint {_LIVE_SOURCE})",
    f'jobs_job: new unique constraint {_LIVE_SOURCE} AND "share_key" IS NULL)',
}
KNOWN_CHANGES = {"a53e2333": DELIBERATE_BREAKS | UNREACHABLE | RELAXED}


def read_file(path: Path) -> dict[str, Table]:
    with closing(sqlite3.connect(path)) as database:
        return read_tables(database)


def read_used_tables(release: str, scratch: Path) -> dict[str, Table]:
    """Return a release's schema, without the tables and columns that its models no longer had."""
    files = read_data(release)
    scratch.write_bytes(files["sqlite/database"])
    tables = read_file(scratch)
    models = json.loads(files["sqlite/expected.json"])["tables"]
    for name, columns in models.items():
        for unused in tables[name].columns.keys() - columns.keys():
            del tables[name].columns[unused]
    # The sample has all models of the apps that it covers.
    apps = {name.rpartition("_")[0] for name in models}
    return {name: table for name, table in tables.items() if name in models or name.rpartition("_")[0] not in apps}


@pytest.mark.gate
@pytest.mark.parametrize("release", ROLLING)
def test_migrations_keep_what_the_release_uses(release: str, tmp_path: Path) -> None:
    copy_migrated_database(tmp_path / "today")
    found = set(find_breaking_changes(read_used_tables(release, tmp_path / "old"), read_file(tmp_path / "today")))
    known = KNOWN_CHANGES.get(release, set())
    assert not found - known, "\n".join([f"A running {release} would fail:", *sorted(found - known)])
    assert not known - found, "Remove the repaired entries from KNOWN_CHANGES."


def compare(old: str, new: str) -> list[str]:
    schemas = []
    for script in (old, new):
        with closing(sqlite3.connect(":memory:")) as database:
            database.executescript(f"CREATE TABLE {script}")
            schemas.append(read_tables(database))
    return list(find_breaking_changes(*schemas))


def test_each_kind_of_breaking_change_is_found() -> None:
    for old, new, change in (
        ("t (a)", "u (a)", "t: table removed"),
        ("t (a, b)", "t (a)", "t.b: column removed"),
        ("t (a)", "t (a NOT NULL DEFAULT 0)", "t.a: became NOT NULL"),
        ("t (a)", "t (a, b NOT NULL)", "t.b: new NOT NULL column without a database default"),
        ("t (a DEFAULT 0)", "t (a)", "t.a: database default removed"),
        ("t (a bigint)", "t (a integer)", "t.a: bigint became integer"),
        ("t (a varchar(10))", "t (a varchar(9))", "t.a: varchar(10) became varchar(9)"),
        ("t (a text)", "t (a varchar(9))", "t.a: text became varchar(9)"),
        ("t (a)", "t (a UNIQUE)", 't: new unique constraint ("a")'),
        ("t (a)", "t (a, b DEFAULT 0 UNIQUE)", 't: new unique constraint ("b")'),
        ("t (a)", 't (a); CREATE UNIQUE INDEX i ON t ("a") WHERE "a"', 't: new unique constraint ("a") WHERE "a"'),
        ("t (a UNIQUE)", "t (a)", 't: removed unique constraint ("a")'),
        ("t (a)", 't (a CHECK (abs("a") > 1))', 't: new check constraint (abs("a") > 1)'),
        ("t (a)", "t (a); CREATE TABLE u (b REFERENCES t)", "u.b: new foreign key blocks deletes from t"),
        ("t (a)", "t (a REFERENCES u); CREATE TABLE u (b)", "t.a: new foreign key restricts its values"),
    ):
        assert compare(old, new) == [change]


def test_additions_and_wider_types_are_compatible() -> None:
    for old, new in (
        ("t (a)", 't (a, b UNIQUE, c NOT NULL DEFAULT 0 CHECK ("c" >= 0))'),
        ("t (a)", "t (a, b REFERENCES u); CREATE TABLE u (c NOT NULL UNIQUE)"),
        ("t (a integer, b varchar(9), c varchar(9))", "t (a bigint, b varchar(10), c text)"),
        ("t (a UNIQUE)", 't (a); CREATE UNIQUE INDEX i ON t ("a")'),
    ):
        assert compare(old, new) == []
