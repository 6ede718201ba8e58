"""Replacing a database loses no archived message, and offers none as unsent that may have been sent."""

import io
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command

from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.notes import Doubt
from brokers.messages.store.storage import get_stored_messages, insert_messages
from brokers.registry.models import Broker
from dashboard.install.backup.backup_writer import write_backup_file
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.restore import move_to_postgresql, restore_backup_from_file
from tests.install.backup.conftest import use_database
from tests.support.messages.archive import make_deliveries, read_body
from tests.support.servers.postgres import Postgres

pytestmark = pytest.mark.slow


def archive(broker: Broker, *bodies: str) -> None:
    deliveries = make_deliveries(body.encode() for body in bodies)
    insert_messages(broker, "shop", "dead", deliveries, "ann")


def list_archived() -> list[tuple[Any, ...]]:
    """Return each waiting message's broker, body, and whether it is marked."""
    return [
        (row.broker.name, read_body(row).decode(), row.doubt == Doubt.RESTORED)
        for row in get_stored_messages().order_by("pk")
    ]


def test_restoring_keeps_newer_archived_messages(empty: str, tmp_path: Path) -> None:
    backup, output = tmp_path / "backup", io.StringIO()
    with use_database(empty):
        broker = Broker.objects.create(name="prod", management_url="http://a")
        archive(broker, "sent", "untouched", "twin", "twin")
        write_backup_file(backup)
        erase_messages(ArchivedMessage.objects.filter(pk__in=[1, 3]), Place.REPLAYED)
        archive(broker, "newer", "being sent")
        ArchivedMessage.objects.filter(pk=6).update(place=Place.LEAVING)
        Broker.objects.update(name="renamed")
        archive(Broker.objects.create(name="prod", management_url="http://b"), "of a newer broker")
        with pytest.raises(BackupError, match=r"Archived messages \(5 now\) are kept"):
            restore_backup_from_file(backup, replace=False)

        call_command("restore", str(backup), "--replace", stdout=output)

        expected = [
            ("prod", "sent", True),
            ("prod", "untouched", False),
            ("prod", "twin", False),
            ("prod", "twin", True),
            ("prod", "newer", False),
            ("prod", "being sent", True),
            ("prod (2)", "of a newer broker", False),
        ]
        assert list_archived() == expected
        assert "Kept 3 archived messages" in output.getvalue()
        assert "Marked 2 archived messages as possibly already sent" in output.getvalue()
        assert Broker.objects.get(paused=True).management_url == "http://b"
        # Restoring again neither doubles a message nor clears a mark.
        restore_backup_from_file(backup, replace=True)
        assert list_archived() == expected


def test_safety_copies_survive_a_restore(empty: str, tmp_path: Path) -> None:
    with use_database(empty):
        broker = Broker.objects.create(name="prod")
        archive(broker, "older")
        ArchivedMessage.objects.update(place=Place.COPY)
        write_backup_file(tmp_path / "backup")
        archive(Broker.objects.create(name="other"), "newer")
        ArchivedMessage.objects.update(place=Place.COPY)
        restore_backup_from_file(tmp_path / "backup", replace=True)
        restored = [(read_body(row), row.place) for row in ArchivedMessage.objects.order_by("pk")]
        assert restored == [(b"older", Place.COPY), (b"newer", Place.COPY)]


def test_restored_messages_are_marked_as_possibly_sent(filled: str, empty: str, tmp_path: Path) -> None:
    columns = [field.attname for field in ArchivedMessage._meta.concrete_fields if field.name not in {"note", "doubt"}]
    with use_database(filled):
        before = list(ArchivedMessage.objects.order_by("pk").values_list(*columns))
        notes = list(ArchivedMessage.objects.order_by("pk").values_list("note", flat=True))
        write_backup_file(tmp_path / "backup")
    with use_database(empty):
        assert restore_backup_from_file(tmp_path / "backup", replace=False).replacement.possibly_sent == 3
        assert list(ArchivedMessage.objects.order_by("pk").values_list(*columns)) == before
        assert [row.note for row in get_stored_messages().order_by("pk")] == [
            f"{note} {Doubt.RESTORED.label}".strip() for note in notes
        ]


def test_moving_the_database_keeps_archived_messages(empty: str, postgres: Postgres) -> None:
    url = postgres.create_database()
    with use_database(empty):
        archive(Broker.objects.create(name="prod"), "both", "sent here")
        move_to_postgresql(url, replace=False)
        erase_messages(ArchivedMessage.objects.filter(pk=2), Place.REPLAYED)
        archive(Broker.objects.get(), "only here")
    with use_database(url):
        archive(Broker.objects.get(), "only there")
        archive(Broker.objects.create(name="other"), "other broker")
    with use_database(empty):
        assert move_to_postgresql(url, replace=True).kept.count == 2
    with use_database(url):
        assert list_archived() == [
            ("prod", "both", False),
            ("prod", "only here", False),
            ("prod", "only there", False),
            ("other", "other broker", False),
        ]
