"""Builds a page of messages and failure groups, from a peek or from the archive."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from django.db.models import QuerySet

from brokers.messages import archive_storage
from brokers.messages.content import Content, load_content_reader
from brokers.messages.groups import Group
from brokers.messages.models import InboxLetter
from brokers.messages.peeking import PeekedMessage
from brokers.messages.scan import FailureGroupCounter, GroupStats, PeekFilter, Scan
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.cells import SparklinePaths
from dashboard.charts.sparkline import render_sparkline
from dashboard.queries.messages.distinguishing_fields import describe_distinguishing_fields
from dashboard.queries.messages.message_view import (
    MessageEvent,
    MessageView,
    build_message_view,
    parse_header_timestamp,
)

# The number of messages shown in full on one page.
SHOWN: Final = 100


@dataclass(frozen=True, slots=True)
class FailureGroupRow:
    """A group of archived messages with the same error.

    `share` is the group's size as a percentage of all messages.
    """

    key: str
    title: str
    detail: str
    count: int
    share: str
    first: dt.datetime | None
    last: dt.datetime | None
    died: SparklinePaths | None


@dataclass(frozen=True, slots=True)
class MessagesPage:
    """A page of messages from a peek or from the archive, with a summary of their errors.

    `read` is the total number of messages that were read. `count` is the number that match the search.
    """

    count: int
    grouped: int
    at: dt.datetime
    groups: tuple[FailureGroupRow, ...]
    letters: tuple[MessageView, ...]
    ungrouped: int = 0
    taken: int = 0
    fewer: str = ""
    is_memory_limited: bool = False
    of_inbox: bool = False
    read: int = 0
    text: str = ""
    skipped: int = 0

    @property
    def archive_query_suffix(self) -> str:
        """The text to append to a replay URL so that it selects archived messages.

        This is "" if the page doesn't show archived messages.
        """
        return "&inbox=1" if self.of_inbox else ""

    @property
    def messages_with_next_number(self) -> tuple[tuple[MessageView, int | None], ...]:
        """Each message on this page, paired with the position of the following message (None for the last)."""
        return tuple(zip(self.letters, (*(message.number for message in self.letters[1:]), None), strict=False))

    @property
    def end_offset(self) -> int:
        """The number of messages on this page and all earlier pages."""
        return self.skipped + len(self.letters)

    @property
    def previous_page_offset(self) -> int:
        """The number of messages to skip to show the previous page."""
        return max(0, self.skipped - SHOWN)


def build_peek_page(scan: Scan, at: dt.datetime, which: PeekFilter, queue: str) -> MessagesPage:
    """Return the messages that a peek found in a queue."""
    reader = load_content_reader(queue)
    contents = [reader.read(entry.letter) for entry in scan.letters]
    views = [
        build_message_view(
            entry.position, content, entry.digest, _build_history_event_for_peek(entry, at), inbox_id=entry.inbox_id
        )
        for entry, content in zip(scan.letters, contents, strict=True)
    ]
    looked = scan.looked
    return MessagesPage(
        count=scan.matching,
        grouped=scan.matching,
        at=at,
        groups=(),
        letters=_add_previews_of_differing_fields(views, contents),
        taken=looked.taken,
        fewer=looked.warning,
        is_memory_limited=looked.memory_limit is not None,
        read=looked.count,
        text=which.text,
        skipped=which.skip,
    )


def build_archive_page(messages: QuerySet[InboxLetter], at: dt.datetime, text: str = "") -> MessagesPage:
    """Return the first page of archived messages, with a summary of their errors."""
    tally, count = _count_archived_messages_by_error(messages)
    rows = archive_storage.load_message_batch(messages, SHOWN)
    reader = load_content_reader(rows[0].queue if rows else "")
    contents = [reader.read(convert_archive_row_to_raw_message(row)) for row in rows]
    views = [
        _build_archived_message_view(number, *pair) for number, pair in enumerate(zip(rows, contents, strict=True), 1)
    ]
    groups, drawn = _build_group_rows(tally.list_groups(), count), _add_previews_of_differing_fields(views, contents)
    return MessagesPage(count, count, at, groups, drawn, tally.ungrouped, of_inbox=True, read=count, text=text)


def _build_archived_message_view(number: int, row: InboxLetter, content: Content) -> MessageView:
    times = "no delivery count" if row.delivery_count is None else f"delivery count {row.delivery_count}"
    end = MessageEvent(
        parse_header_timestamp(row.taken_ms // 1000), "ok", "ok", "Archived by", row.taken_by or "Warren", times
    )
    return build_message_view(number, content, bytes(row.digest).hex(), end, inbox_id=row.pk, note=row.note)


def _count_archived_messages_by_error(messages: QuerySet[InboxLetter]) -> tuple[FailureGroupCounter, int]:
    """Group archived messages by error, and return the count per group and the total count.

    To save time, only one message body is loaded per group.
    """
    tally, count = FailureGroupCounter(), 0

    def load_group(pk: int) -> Group:
        row = InboxLetter.objects.get(pk=pk)
        group = load_content_reader(row.queue).read(convert_archive_row_to_raw_message(row)).failure_group
        # The archive is filtered by the stored key, which a schema that was added later doesn't change.
        return replace(group, key=row.group_key or group.key)

    rows = messages.values_list("pk", "group_key", "properties").iterator(chunk_size=1000)
    for count, (pk, key, properties) in enumerate(rows, 1):
        tally.add_to_group(key or load_group(pk).key, count, bytes(properties), partial(load_group, pk))
    return tally, count


def _add_previews_of_differing_fields(
    messages: Sequence[MessageView], contents: Sequence[Content]
) -> tuple[MessageView, ...]:
    """Set each message's preview to the fields that distinguish it from the others."""
    return tuple(
        replace(message, start=text or message.start)
        for message, text in zip(messages, describe_distinguishing_fields(contents), strict=True)
    )


def convert_archive_row_to_raw_message(row: InboxLetter) -> RawMessage:
    """Return an archived message as it was originally received."""
    return RawMessage(bytes(row.exchange), bytes(row.routing_key), bytes(row.properties), bytes(row.body))


def _build_group_rows(groups: Sequence[GroupStats], count: int) -> tuple[FailureGroupRow, ...]:
    return tuple(
        FailureGroupRow(
            key=failure.key,
            title=failure.title,
            detail=failure.detail,
            count=failure.count,
            share=f"{100 * failure.count / max(1, count):.1f}%",
            first=parse_header_timestamp(failure.first_s),
            last=parse_header_timestamp(failure.last_s),
            died=render_sparkline(failure.died) if failure.died else None,
        )
        for failure in groups
    )


def _build_history_event_for_peek(message: PeekedMessage, at: dt.datetime) -> MessageEvent:
    times = message.delivery_count
    count = f"delivery count {times}" if times is not None else "no delivery count"
    if message.offset is not None:
        return MessageEvent(at, "ok", "ok", "Read by", "Warren", f"at offset {message.offset:,} of the stream")
    if message.inbox_id is not None:
        return MessageEvent(at, "warning", "warning", "Moved to", "the archive", f"reached its delivery limit; {count}")
    return MessageEvent(at, "ok", "ok", "Read and requeued by", "Warren", count)
