"""Reads the archive in tests."""

from __future__ import annotations

from django.db.models import QuerySet

from brokers.messages.archive.contents import load_contents, read_content
from brokers.messages.models import ArchivedMessage
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions.put_back import put_back_and_wait


def read_body(row: ArchivedMessage) -> bytes:
    """Return whatever body the row still has."""
    return read_content(row).body if load_contents([row]) else bytes(row.plain_body)


def find_ids(body: bytes) -> list[int]:
    return [row.pk for row in load_contents(ArchivedMessage.objects.all()) if read_content(row).body == body]


def put_back(broker: Broker, vhost: str, queue: str, messages: QuerySet[ArchivedMessage]) -> int:
    return put_back_and_wait(get_command_line_actor(), broker, vhost, queue, messages)
