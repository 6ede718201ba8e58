"""What a release stored opens in full: after an upgrade, a restore and a move to PostgreSQL."""

import base64
import json
import os
import sqlite3
import zlib
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from itertools import compress
from pathlib import Path
from typing import Any

import pytest

from brokers.messages.content.masking.presets import DEFAULT_RULES
from dashboard.install.backup.contents import verify_backup
from tests.brokers.metrics.series.histories import METRICS
from tests.releases.catalog import ENGINES, RELEASES, read_data
from tests.releases.differences import find_differences
from tests.releases.installation import Installation
from tests.support.installs.downloads import file_lock
from tests.support.rabbitmq.brokers import RUN_DIR
from tests.support.servers.postgres import MISSING, find_binaries

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("engine", ENGINES)]

# Values that a migration drops or rewrites on purpose, by migration.
MIGRATED = {
    "collect.0004_pace": {"/tables/collect_pollstate/rates_ms"},
    "letters.0011_group_notes_to_history": {"/tables/letters_failuregroup/title", "/tables/letters_failuregroup/note"},
    "letters.0012_remove_group_note_and_count": {"/tables/letters_failuregroup/count"},
    "letters.0040_enable_undo": {"/tables/letters_archivesettings/is_undo_enabled"},
    # `test_conversions.py` checks the new form of these values.
    "alerts.0024_drop_unused_columns": {
        *(f"/tables/alerts_alert/{name}" for name in ("told_ms", "end_told_ms", "escalate_at_ms", "escalated_ms")),
        *(f"/tables/alerts_alert/{name}" for name in ("tell_again", "team_id")),
        *(f"/tables/alerts_channel/{name}" for name in ("explicit_routing", "failure_told_ms", "fallback")),
        *(f"/tables/alerts_{table}/{name}" for table in ("rule", "silence") for name in ("object", "stored_selection")),
        "/tables/alerts_silence/renews_ms",
    },
    # `problem_steps.py` checks where these values went.
    "access.0010_drop_accepted_risk": {"/tables/access_acceptedrisk"},
    "alerts.0028_drop_acknowledgments": {
        f"/tables/alerts_alert/{name}" for name in ("acknowledged_ms", "acknowledged_by", "comment")
    },
    "health.0007_drop_expectation": {"/tables/alerts_silence", "/tables/health_expectation"},
    "letters.0052_drop_silenced": {"/tables/letters_failuregroup/silenced"},
    "problems.0014_drop_system_problem": {"/tables/problems_systemproblem", "/tables/problems_occurrence"},
    "auto_scans.0011_restore_constraints": {
        f"/tables/auto_scans_autoscanrule/{name}" for name in ("queue", "stored_selection")
    },
    "auto_scans.0012_protocols": {"/tables/auto_scans_collectedqueue/accepts_amqp10"},
    "health.0004_drop_newest_only": {"/tables/health_newestonly"},
    "jobs.0010_drop_claim_count": {"/tables/jobs_job/claim_count"},
    "letters.0045_drop_plain_content": {
        *(f"/tables/letters_inboxletter/{name}" for name in ("exchange", "routing_key", "properties", "body")),
        *(f"/tables/letters_tapslot/{name}" for name in ("vhost", "exchange", "ended_ms")),
        *(f"/tables/letters_tapslot/{name}" for name in ("release_requests", "released_exchange")),
        "/tables/letters_archivesettings/compaction",
    },
    # The samples have only an unfinished read, which no page showed. `test_archive_upgrade.py` converts real peeks.
    "letters.0048_move_into_one_store": {
        "/decrypted/scans",
        *(f"/tables/letters_scan{name}" for name in ("", "chunk", "group")),
    },
    "letters.0049_drop_other_stores": {"/tables/letters_replayedit"},
    "problems.0011_drop_check": {"/tables/problems_check"},
    "series.0004_drop_stale": {"/tables/series_span/stale"},
    "teams.0007_drop_stored_selections": {"/tables/teams_team/stored_selections"},
    "topology.0005_delete_dismissed_advice": {"/tables/topology_dismissedadvice"},
}
# A restore pauses jobs, stops collecting, discards overdue notifications and marks archived messages as possibly sent.
CHANGED_BY_RESTORE = frozenset(
    {
        *(f"/tables/jobs_job/{name}" for name in ("state", "asked", "claim", "claimed_until_ms", "sentence")),
        *(
            f"/tables/alerts_recipient/{name}"
            for name in ("due_ms", "sent_ms", "first_sent_ms", "notification_id", "incidents")
        ),
        "/tables/alerts_notification/outcome",
        "/tables/alerts_notification/next_try_ms",
        "/tables/auto_scans_collectedqueue",
        "/tables/letters_inboxletter/note",
        "/tables/letters_inboxletter/doubt",
    }
)
WITH_BACKUPS = [release for release in RELEASES if release != "d5c33e8"]  # which has no backup command
Install = Callable[[str, str], Installation]


@pytest.fixture
def install(request: pytest.FixtureRequest, tmp_path: Path) -> Install:
    """A function that creates an empty installation, given a name and an engine."""

    def create(name: str, engine: str) -> Installation:
        if engine == "sqlite":
            return Installation(tmp_path / name, "")
        assert find_binaries(), MISSING
        return Installation(tmp_path / name, request.getfixturevalue("postgres").create_database())

    return create


@pytest.fixture
def upgraded(install: Install, release: str, engine: str, files: dict[str, bytes]) -> Installation:
    """The release's installation after migrating. That is slow, so the workers of a run share the result."""
    installation = install("upgraded", engine)
    result = Path(os.environ[RUN_DIR]) / f"upgraded-{release}-{engine}"
    with file_lock(result.with_suffix(".lock")):
        if result.exists():
            installation.import_database(result.read_bytes())
        else:
            installation.import_database(files["database"])
            installation.call("upgrade_steps:migrate")
            result.write_bytes(installation.export_database())
    return installation


@pytest.fixture
def files(release: str, engine: str) -> dict[str, bytes]:
    return {Path(name).name: content for name, content in read_data(release).items() if name.startswith(engine)}


@pytest.fixture
def expected(release: str, files: dict[str, bytes]) -> dict[str, Any]:
    """The values that the release itself read back."""
    values = json.loads(files["expected.json"])
    assert len(values["long_history"]["raw"]["times"]) > 250
    assert len(values["short_history"]["production"]["polls"]) > 100
    assert all(values["decrypted"].values())
    assert all(column for table in values["tables"].values() for column in table.values())
    if release == "d5c33e8":
        # The last poll has no capacity. This release reads it as unknown, and the others reuse the previous value.
        previous = values["long_history"]["raw"]["capacity"][0][0][-2]
        for series in values["long_history"].values():
            for first_queue, _ in series["capacity"]:
                assert first_queue[-1] is None
                first_queue[-1] = previous
    if release in {"d5c33e8", "bebf8b8"}:
        remove_late_poll_gap(values["long_history"]["raw"])
    return values


def remove_late_poll_gap(series: dict[str, Any]) -> None:
    """Remove the empty point that the release inserted between two polls 56 s apart. A late poll is not a gap."""
    index = series["times"].index(1_700_611_047_959)
    del series["times"][index]
    for values in (series["sum"], *(queue for name in METRICS for part in series[name] for queue in part)):
        assert values.pop(index) is None


@pytest.fixture
def old(install: Install, engine: str, files: dict[str, bytes]) -> Installation:
    """The installation as the release left it."""
    installation = install("old", engine)
    installation.import_database(files["database"])
    return installation


@pytest.mark.parametrize("release", RELEASES)
def test_upgrade_keeps_data_and_credentials(upgraded, files, expected) -> None:
    actual, later, archive = upgraded.call("upgrade_steps:read_and_use", json.loads(files["credentials.json"]))
    assert_same_data(actual, expected)
    assert archive == list_archive_checksums(expected)

    # Days later, all raw polls and the hourly rollups are still there.
    before = expected["long_history"]
    assert later["raw"] == before["raw"]
    assert later["hour"]["top"] == before["hour"]["top"]
    assert later["hour"]["times"][:-1] == before["hour"]["times"][:-1]


@pytest.mark.parametrize("release", WITH_BACKUPS)
def test_backup_before_the_upgrade_equals_the_released_backup(old, files, tmp_path) -> None:
    (tmp_path / "released").write_bytes(files["backup"])
    old.manage("backup", str(tmp_path / "today"))
    assert read_backup(tmp_path / "today") == read_backup(tmp_path / "released")


def read_backup(path: Path) -> dict[str, Counter[Any]]:
    """Return the schema and the rows in any order, without the times at which the file was written."""
    queries = {name: f'SELECT * FROM "{name}"' for name in verify_backup(path).tables}
    queries["django_migrations"] = "SELECT app, name FROM django_migrations"
    # The text of an index's condition depends on Django's version.
    queries["sqlite_master"] = "SELECT name, iif(sql LIKE 'CREATE %INDEX % WHERE %', '', sql) FROM sqlite_master"
    with closing(sqlite3.connect(path)) as file:
        return {name: Counter(file.execute(query)) for name, query in queries.items()}


@pytest.mark.parametrize("release", RELEASES)
def test_backup_restores_over_newer_messages_and_into_both_engines(
    old, files, engine, expected, install, tmp_path
) -> None:
    backup, migrated = tmp_path / "backup", tmp_path / "migrated"
    if "backup" in files:
        backup.write_bytes(files["backup"])
    else:
        old.manage("backup", str(backup))
    result = install("newer", engine).call("upgrade_steps:restore_over_newer_messages", str(backup), str(migrated))
    assert result["newer"] == ["newer copy", "newer message", "newer undo"]
    assert result["restored"] == list_archive_checksums(expected)

    for target in ENGINES:
        actual = install(target, target).call("upgrade_steps:restore_and_read", str(migrated))
        assert_same_data(actual, expected, audited="backup.restore", changed=CHANGED_BY_RESTORE)


def list_archive_checksums(expected: dict[str, Any]) -> list[str]:
    rows = expected["tables"].get("letters_inboxletter", {})
    if "segment_id" not in rows:
        return rows.get("body", [])
    segments = expected["decrypted"]["stored_messages"]
    messages = (segments[str(pk)][str(slot)] for pk, slot in zip(rows["segment_id"], rows["slot"], strict=True))
    return [f"crc32:{zlib.crc32(base64.b64decode(message['body'])):08x}" for message in messages]


@pytest.mark.parametrize("release", RELEASES)
def test_upgraded_database_moves_to_postgresql(upgraded, expected, install) -> None:
    moved = install("moved", "postgresql")
    assert "registry_broker" in upgraded.manage("move-to", moved.database_url)
    assert_same_data(moved.call("sample.database:read_sample"), expected, audited="backup.move")


def remove_default_masking_rules(table: dict[str, list[Any]]) -> None:
    """Check that the upgrade added the default rules after the release's own, and leave only the latter."""
    added = len(DEFAULT_RULES)
    assert tuple(zip(table["kind"][-added:], table["pattern"][-added:], strict=True)) == DEFAULT_RULES
    for values in table.values():
        del values[-added:]


def assert_rows_moved(actual: dict[str, Any], expected: dict[str, Any]) -> None:
    """Check that each problem and silence is in the table that took over its own, with the same text."""
    moves = {
        ("problems_occurrence", "problems_occurrence"): ("key", "title", "detail", "started_ms", "ended_ms"),
        ("problems_systemproblem", "problems_occurrence"): ("id", "title", "error", "started_ms", "comment"),
        ("health_expectation", "alerts_silence"): ("broker_id", "vhost", "name", "reason", "up_to"),
        ("access_acceptedrisk", "alerts_silence"): ("broker_id", "vhost", "reason"),
    }
    for (old, new), columns in moves.items():
        if all(name in expected.get(old, ()) for name in columns):
            before, after = (set(zip(*map(table.get, columns), strict=True)) for table in (expected[old], actual[new]))
            assert before <= after, old


def remove_new_store_rows(tables: dict[str, Any]) -> None:
    """Leave out the segments of edits, and treat the keys of undo copies as the equal keys that they came from."""
    keys = [
        dict(zip(tables["letters_archivekey"], row, strict=True))
        for row in zip(*tables["letters_archivekey"].values(), strict=True)
    ]
    archive_keys = {key["sealed_key"]: key["id"] for key in keys if key["reason"] == "archived"}
    former = {key["id"]: archive_keys.get(key["sealed_key"]) for key in keys}
    segments = tables["letters_archivesegment"]
    segments["key_id"] = [former[pk] for pk in segments["key_id"]]
    is_old = {
        "letters_archivekey": [key["reason"] == "archived" for key in keys],
        "letters_archivesegment": segments["key_id"],
    }
    for name, kept in is_old.items():
        tables[name] = {column: list(compress(values, kept)) for column, values in tables[name].items()}


def assert_same_data(
    actual: dict[str, Any], expected: dict[str, Any], *, audited: str = "", changed: frozenset[str] = frozenset()
) -> None:
    """Compare all values except those in `changed`. `audited` is the action of the one new audit entry."""
    if audited:
        entry = {name: values.pop() for name, values in actual["tables"]["accounts_auditentry"].items()}
        assert entry["action"] == audited
    if "content.0007_default_masking_rules" not in expected["migrations"]:
        remove_default_masking_rules(actual["tables"]["content_maskingrule"])
    if "health.0007_drop_expectation" not in expected["migrations"]:
        assert_rows_moved(actual["tables"], expected["tables"])
    if "letters.0048_move_into_one_store" not in expected["migrations"]:
        remove_new_store_rows(actual["tables"])
    ignored = changed.union(*(paths for name, paths in MIGRATED.items() if name not in expected["migrations"]))
    differences = list(find_differences(expected, actual, ignored | {"/migrations"}))
    assert not differences, "\n".join(differences[:30])
