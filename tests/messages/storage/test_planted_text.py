"""Text in a message's body and headers appears in no database file and no backup."""

import secrets
import sqlite3
import subprocess
import zlib
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pika
import pytest
import zstandard
from django.db import connection

from brokers.messages.files import spool
from brokers.messages.index.store import find_latest_scan
from brokers.messages.index.upkeep import list_archives, update_archive_scan
from brokers.messages.ledger.attachment import Attachment, save_attachment
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, Edit
from brokers.messages.reading.peek.report import PeekedMessage
from brokers.messages.store import safety_copies, space
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.install.backup.backup_writer import write_backup_file
from tests.support.messages.archive import make_deliveries
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.messages.scans import scan_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def text() -> str:
    """Only lowercase letters, which group titles and search words keep as they are."""
    return "".join(secrets.choice("ghijklmnopqrstuvwxyz") for _ in range(16))


def is_in_database_files(text: str) -> bool:
    if connection.vendor == "sqlite":
        path = Path(connection.settings_dict["NAME"])
        # Closing the file in this process would release SQLite's locks.
        return text.encode() in subprocess.check_output(["/bin/cat", path, f"{path}-wal"])
    with connection.cursor() as cursor:
        cursor.execute("CHECKPOINT")
        cursor.execute(
            "SELECT 1 FROM pg_class WHERE position(%s IN pg_read_binary_file(pg_relation_filepath(oid))) > 0",
            [text.encode()],
        )
        return bool(cursor.fetchall())


def iter_backup_contents(path: Path) -> Iterator[bytes]:
    """Yield a new backup's file, and each value in it that can be decompressed."""
    write_backup_file(path)
    yield path.read_bytes()
    with closing(sqlite3.connect(path)) as backup:
        for (table,) in backup.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
            rows = backup.execute(f'SELECT * FROM "{table}"')
            for value in (value for row in rows for value in row if isinstance(value, bytes)):
                for decompress in (zstandard.decompress, zlib.decompress):
                    with suppress(zstandard.ZstdError, zlib.error):
                        yield decompress(value)


def test_scanning_archiving_replaying_and_undo_store_no_plain_text(any_broker, vhost, text, tmp_path):
    source = register_test_broker(any_broker)
    bodies = [f'{{"order": {number}, "customer": "{text}"}}'.encode() for number in range(8)]
    headers = {"tenant": text, "x-exception-message": f"No account for {text}"}
    with closing(Shop(any_broker, vhost, "quorum")) as shop:
        shop.dead_letter(bodies, lambda _: pika.BasicProperties(headers=headers, correlation_id=text))
        scan_queue(source, vhost)
        assert not is_in_database_files(text)

        assert replay(source, vhost, kind=ArchiveSpec, first=6).counts["to_inbox"] == 6
        update_archive_scan(*list_archives())
        assert find_latest_scan(source.pk, vhost, "dead", is_archive=True).count == 6
        safety_copies.store_safety_copies(source, vhost, "dead", [(*make_deliveries(bodies[:1]), "")], "")
        assert not is_in_database_files(text)

        replay(source, vhost, from_archive=True, first=2, keeps_undo=True)
        deletion = replay(source, vhost, kind=DeleteSpec, keeps_undo=True)
        assert space.measure_undo_space().messages == 4
        assert not is_in_database_files(text)

        replay(source, vhost, from_archive=True, undo_of=deletion.pk, keeps_undo=True)
        assert sorted(shop.bodies("work")) == bodies[:2] + bodies[6:]
    save_attachment(deletion, Attachment(edit=Edit(b"", bodies[0])))
    assert not is_in_database_files(text)
    assert not any(text.encode() in part for part in iter_backup_contents(tmp_path / "backup"))


def test_the_spool_file_is_encrypted(text):
    message = PeekedMessage(1, RawMessage(b"", b"", body=text.encode()), False, None)
    with spool.Spool() as buffer:
        buffer.add(message)
        assert list(buffer) == [message]
        buffer._file.seek(0)
        assert text.encode() not in buffer._file.read()
