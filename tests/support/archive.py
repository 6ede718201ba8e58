"""Reads the archive in tests."""

from __future__ import annotations

from brokers.messages.archive.contents import load_contents, read_content
from brokers.messages.models import ArchivedMessage


def read_body(row: ArchivedMessage) -> bytes:
    """Return whatever body the row still has."""
    return read_content(row).body if load_contents([row]) else bytes(row.plain_body)


def find_ids(body: bytes) -> list[int]:
    return [row.pk for row in load_contents(ArchivedMessage.objects.all()) if read_content(row).body == body]
