"""What `test_upgrade.py` runs with today's code. Each function gets its own process."""

import sqlite3
import zlib
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

from django.db import connection, connections
from django.db.models import QuerySet

from brokers.messages.models import ArchivedMessage, ArchiveSegment
from brokers.registry.models import Broker
from dashboard.install.backup import contents, restore
from dashboard.install.backup.replacement import replace_all_rows
from tests.install.backup.commands import run
from tests.install.backup.stored import read_stored, store_each_kind
from tests.releases.sample.credentials import check_credentials
from tests.releases.sample.database import read_sample
from tests.releases.sample.history import extend_long_history
from tests.support.messages.archive import read_body


def migrate() -> None:
    run("migrate")


def read_and_use(credentials: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any], list[str]]:
    """Return all data, the long history after more days of polls, and the archive's checksums."""
    sample = read_sample()
    check_credentials(credentials)
    if connection.vendor == "sqlite":
        assert "segment_damage" in ArchiveSegment.objects.filter(is_damaged=True).values("count").explain()
    return sample, extend_long_history(), _list_checksums(ArchivedMessage.objects.all())


def restore_and_read(backup: str) -> dict[str, Any]:
    assert "Restored:" in run("restore", backup)
    return read_sample()


def restore_over_newer_messages(backup: str, migrated: str) -> dict[str, list[str]]:
    """Restore, and return the newer bodies, and the checksums of the backup's."""
    migrate()
    store_each_kind(Broker.objects.create(name="newer"), "newer")
    _restore_and_save_migrated_copy(Path(backup), Path(migrated))
    return {
        "newer": sorted(body for broker, _, body in read_stored() if broker == "newer"),
        "restored": _list_checksums(ArchivedMessage.objects.exclude(broker__name="newer")),
    }


def _list_checksums(rows: QuerySet[ArchivedMessage]) -> list[str]:
    return [f"crc32:{zlib.crc32(read_body(row)):08x}" for row in rows.order_by("pk")]


def _restore_and_save_migrated_copy(backup: Path, migrated: Path) -> None:
    """A restore spends most of its time migrating a temporary copy. Save that copy as a backup, for more restores."""

    def save_and_replace(alias: str, **options: Any) -> Any:
        with closing(sqlite3.connect(migrated)) as file:
            connections[alias].connection.backup(file)
            file.execute("DROP TABLE warren_backup")
        return replace_all_rows(alias, **options)

    with patch.object(restore, "replace_all_rows", save_and_replace):
        assert "Restored:" in run("restore", backup, "--replace")
    contents.finalize_backup(migrated, contents.verify_backup(backup).keys)
