"""Builds a page of messages from a peek."""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.content.reading import Content, load_content_reader
from brokers.messages.reading.peek.filtering import PeekFilter, Scan
from brokers.messages.reading.peek.report import PeekedMessage
from dashboard.messages.queries.distinguishing_fields import describe_distinguishing_fields
from dashboard.messages.queries.message_view import MessageEvent, MessageView, build_message_view

# The number of messages shown in full on one page.
SHOWN: Final = 100


@dataclass(frozen=True, slots=True)
class MessagesPage:
    """`read` is the number of messages that a peek read. `count` is the number that match the search."""

    count: int
    messages: tuple[MessageView, ...]
    archived: int = 0
    fewer: str = ""
    is_memory_limited: bool = False
    read: int = 0
    text: str = ""
    skipped: int = 0

    @property
    def messages_with_next_number(self) -> tuple[tuple[MessageView, int | None], ...]:
        """Each message on this page, paired with the position of the following message (None for the last)."""
        return tuple(zip(self.messages, (*(message.number for message in self.messages[1:]), None), strict=False))

    @property
    def end_offset(self) -> int:
        """The number of messages on this page and all earlier pages."""
        return self.skipped + len(self.messages)

    @property
    def previous_page_offset(self) -> int:
        return max(0, self.skipped - SHOWN)


def build_peek_page(scan: Scan, at: dt.datetime, which: PeekFilter, queue: str) -> MessagesPage:
    reader = load_content_reader(queue)
    contents = [reader.read(entry.raw) for entry in scan.messages]
    views = [
        build_message_view(
            entry.position, content, entry.digest, _build_history_event_for_peek(entry, at), archive_id=entry.archive_id
        )
        for entry, content in zip(scan.messages, contents, strict=True)
    ]
    peek = scan.peek
    return MessagesPage(
        count=scan.matching,
        messages=_add_previews_of_differing_fields(views, contents),
        archived=peek.archived,
        fewer=peek.warning,
        is_memory_limited=peek.memory_limit is not None,
        read=peek.count,
        text=which.text,
        skipped=which.skip,
    )


def _add_previews_of_differing_fields(
    messages: Sequence[MessageView], contents: Sequence[Content]
) -> tuple[MessageView, ...]:
    return tuple(
        replace(message, start=text or message.start)
        for message, text in zip(messages, describe_distinguishing_fields(contents), strict=True)
    )


def _build_history_event_for_peek(message: PeekedMessage, at: dt.datetime) -> MessageEvent:
    times = message.delivery_count
    count = f"delivery count {times}" if times is not None else "no delivery count"
    if message.offset is not None:
        return MessageEvent(at, "ok", "ok", "Read by", "Warren", f"at offset {message.offset:,} of the stream")
    if message.archive_id is not None:
        return MessageEvent(at, "warning", "warning", "Moved to", "the archive", f"reached its delivery limit; {count}")
    return MessageEvent(at, "ok", "ok", "Read and requeued by", "Warren", count)
