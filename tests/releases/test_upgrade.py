"""What a release stored opens in full: after an upgrade, a restore and a move to PostgreSQL."""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.brokers.metrics.series.histories import METRICS
from tests.releases.catalog import ENGINES, RELEASES, read_data
from tests.releases.differences import find_differences
from tests.releases.installation import Installation
from tests.support.servers.postgres import MISSING, find_binaries

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("engine", ENGINES)]

# Values that a migration drops or rewrites on purpose, by migration.
MIGRATED = {
    "collect.0004_pace": {"/tables/collect_pollstate/rates_ms"},
    "letters.0011_group_notes_to_history": {"/tables/letters_failuregroup/title", "/tables/letters_failuregroup/note"},
    "letters.0012_remove_group_note_and_count": {"/tables/letters_failuregroup/count"},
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


@pytest.fixture(scope="module")
def migrate() -> Callable[[Installation, bytes], Installation]:
    """A function that imports a database and migrates it. Migrating is slow, so each result is reused."""
    results: dict[tuple[bool, bytes], bytes] = {}

    def run(installation: Installation, database: bytes) -> Installation:
        key = bool(installation.database_url), database
        installation.import_database(results.get(key, database))
        if key not in results:
            installation.manage("migrate", "--skip-checks")
            results[key] = installation.export_database()
        return installation

    return run


@pytest.fixture
def create_target(install: Install, migrate) -> Callable[[str], Installation]:
    """A function that creates an installation with empty tables, given an engine."""
    return lambda engine: migrate(install("target", engine), b"")


@pytest.fixture
def upgraded(install: Install, migrate, engine: str, files: dict[str, bytes]) -> Installation:
    return migrate(install("upgraded", engine), files["database"])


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
    assert_same_data(upgraded, expected)
    upgraded.call("sample.credentials:check_credentials", json.loads(files["credentials.json"]))

    # Days later, all raw polls and the hourly rollups are still there.
    before, later = expected["long_history"], upgraded.call("sample.history:extend_long_history")
    assert later["raw"] == before["raw"]
    assert later["hour"]["top"] == before["hour"]["top"]
    assert later["hour"]["times"][:-1] == before["hour"]["times"][:-1]


@pytest.mark.parametrize("release", RELEASES)
def test_backup_before_the_upgrade_restores_into_the_other_engine(
    old, engine, expected, create_target, tmp_path
) -> None:
    old.manage("backup", str(tmp_path / "backup"))
    assert_restores(create_target("postgresql" if engine == "sqlite" else "sqlite"), tmp_path / "backup", expected)


@pytest.mark.parametrize("release", WITH_BACKUPS)
def test_released_backup_restores(files, engine, expected, create_target, tmp_path) -> None:
    (tmp_path / "backup").write_bytes(files["backup"])
    assert_restores(create_target(engine), tmp_path / "backup", expected)


@pytest.mark.parametrize("release", RELEASES)
def test_old_backup_keeps_newer_encrypted_messages(old, files, engine, expected, create_target, tmp_path) -> None:
    backup = tmp_path / "backup"
    if "backup" in files:
        backup.write_bytes(files["backup"])
    else:
        old.manage("backup", str(backup))
    result = create_target(engine).call("archive_steps:restore_over_newer_messages", str(backup))
    assert result["newer"] == ["newer copy", "newer message", "newer undo"]
    assert result["restored"] == list_archive_checksums(expected)


def list_archive_checksums(expected: dict[str, Any]) -> list[str]:
    rows = expected["tables"].get("letters_inboxletter", {})
    if "segment_id" not in rows:
        return rows.get("body", [])
    segments = expected["decrypted"]["stored_messages"]
    messages = (segments[str(pk)][str(slot)] for pk, slot in zip(rows["segment_id"], rows["slot"], strict=True))
    return [f"crc32:{zlib.crc32(base64.b64decode(message['body'])):08x}" for message in messages]


@pytest.mark.parametrize("release", RELEASES)
def test_upgraded_database_moves_to_postgresql(upgraded, expected, create_target) -> None:
    moved = create_target("postgresql")
    assert "registry_broker" in upgraded.manage("move-to", moved.database_url)
    assert_same_data(moved, expected, audited="backup.move")


def assert_restores(installation: Installation, backup: Path, expected: dict[str, Any]) -> None:
    assert "Restored:" in installation.manage("restore", str(backup))
    assert_same_data(installation, expected, audited="backup.restore", changed=CHANGED_BY_RESTORE)


def assert_same_data(
    installation: Installation, expected: dict[str, Any], *, audited: str = "", changed: frozenset[str] = frozenset()
) -> None:
    """Compare all values except those in `changed`. `audited` is the action of the one new audit entry."""
    actual = installation.call("sample.database:read_sample")
    if audited:
        entry = {name: values.pop() for name, values in actual["tables"]["accounts_auditentry"].items()}
        assert entry["action"] == audited
    ignored = changed.union(*(paths for name, paths in MIGRATED.items() if name not in expected["migrations"]))
    differences = list(find_differences(expected, actual, ignored | {"/migrations"}))
    assert not differences, "\n".join(differences[:30])
