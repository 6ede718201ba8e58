"""Fills and reads the archive in tests."""

from collections.abc import Iterable
from typing import Any

from django.db.models import QuerySet

from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place
from brokers.messages.store.contents import load_contents, read_content
from brokers.messages.store.segments import read_segment
from brokers.messages.store.storage import insert_messages
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import NONE
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions.put_back import put_back_and_wait


def read_body(row: ArchivedMessage) -> bytes:
    return read_content(row).body if load_contents([row]) else b""


def find_ids(body: bytes) -> list[int]:
    return [row.pk for row in load_contents(ArchivedMessage.objects.all()) if read_content(row).body == body]


def put_back(broker: Broker, vhost: str, queue: str, messages: QuerySet[ArchivedMessage]) -> int:
    return put_back_and_wait(get_command_line_actor(), broker, vhost, queue, messages)


def make_deliveries(bodies: Iterable[bytes]) -> list[Delivery]:
    return [Delivery(0, False, b"orders", b"order.created", NONE, body) for body in bodies]


def archive_bodies(broker: Broker, bodies: Iterable[bytes], **options: Any) -> list[int]:
    """Archive messages from the queue `dead` in the default vhost."""
    ids = insert_messages(broker, "/", "dead", make_deliveries(bodies), "ada", **options)
    ArchivedMessage.objects.filter(pk__in=ids).update(acknowledged=True)
    return ids


def list_segment_bodies() -> list[bytes]:
    """Return every body that can be decrypted, whether or not a row points to it."""
    ids = ArchiveSegment.objects.values_list("pk", flat=True)
    return sorted(message.body for pk in ids for message in read_segment(pk).values())


def get_visible_rows():
    """Return the archive's rows, without the hidden copies of messages that were requeued."""
    return ArchivedMessage.objects.exclude(place=Place.COPY, expires_ms__isnull=False)
