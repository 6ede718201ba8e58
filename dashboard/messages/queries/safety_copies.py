"""Prepares safety copies for display."""

from collections.abc import Iterator

from django.db.models import QuerySet

from brokers.messages.content.reading import ContentReader
from brokers.messages.models import ArchivedMessage
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import iter_loaded_messages
from dashboard.messages.queries.message_view import MessageEvent, MessageView, build_message_view
from dashboard.messages.queries.scan_status import datetime_from_ms


def iter_copy_views(rows: QuerySet[ArchivedMessage], first_number: int, reader: ContentReader) -> Iterator[MessageView]:
    for number, row in enumerate(iter_loaded_messages(rows.values_list("pk", flat=True)), first_number):
        content = reader.read(read_content(row))
        kept = MessageEvent(datetime_from_ms(row.archived_ms), "ok", "ok", "Archived by", "Warren", "")
        yield build_message_view(number, content, bytes(row.digest).hex(), kept, archive_id=row.pk, note=row.note)
