"""Finds text in everything that the database has, whether it is encrypted or not."""

import msgspec
from django.db import connection

from brokers.messages.index.store import decrypt_value
from brokers.messages.models import ArchiveSegment, ScanChunk, ScanGroup
from brokers.messages.store.segments import read_segment


def list_stored_bodies():
    segments = ArchiveSegment.objects.values_list("pk", flat=True)
    return [message.body for pk in segments for message in read_segment(pk).values()]


def read_all_tables():
    """Return the rows of every table, and the decrypted store and indexes, in lowercase."""
    parts = list_stored_bodies()
    for row in (*ScanChunk.objects.select_related("scan"), *ScanGroup.objects.select_related("scan")):
        parts.append(bytes(decrypt_value(row.scan, row.sealed, msgspec.Raw)))
    with connection.cursor() as cursor:
        for table in connection.introspection.table_names():
            cursor.execute(f'SELECT * FROM "{table}"')
            values = (value for row in cursor.fetchall() for value in row)
            parts += [
                bytes(value) if isinstance(value, bytes | memoryview) else str(value).encode() for value in values
            ]
    return b"\n".join(parts).lower()
