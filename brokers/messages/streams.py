"""Reading messages of a stream from an offset or a time on. Nothing changes in the stream by it."""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Literal

from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import Field, find
from brokers.rabbitmq.amqp.properties import headers_of

# Where to begin; None is the first message that there is.
Start = int | dt.datetime | Literal["first", "last"] | None

_WINDOW = 200
# The first message may take a while (a replica is opened), further ones don't; seconds.
_FIRST_S, _NEXT_S = 2.0, 0.5
_OFFSET = b"x-stream-offset"


class BadStartError(ValueError):
    """A text that names no place in a stream."""


def start_of(text: str) -> Start:
    """Return where to begin as a person writes it: first, last, an offset, or a time. Raises BadStartError."""
    if text in {"", "first"}:
        return None
    if text == "last":
        return "last"
    if text.isascii() and text.isdecimal() and len(text) < 19:
        return int(text)
    try:
        return dt.datetime.fromisoformat(text).astimezone()
    except (ValueError, OverflowError) as error:
        raise BadStartError("The offset must be first, last, a number, or a time such as 2026-11-23T02:31Z.") from error


def read_stream(
    connection: Connection, stream: bytes, max_count: int, start: Start, most_bytes: int | None, at_most_s: float | None
) -> Iterator[tuple[int | None, Delivery]]:
    """Return messages with their offsets, until there are no more, or one of the bounds is reached.

    A time leads to the chunk of messages that it falls into, so that some may be older. Without `at_most_s` it ends at
    the message that is the last one now, however many are published meanwhile. Raises BrokerError.
    """
    end = _last_offset(connection, stream) if at_most_s is None else None
    channel = connection.channel()
    began = time.monotonic()
    came = size = 0
    with closing(_messages(channel, stream, start, min(_WINDOW, max_count))) as messages:
        for at, letter in messages:
            if isinstance(start, int) and at is not None and at < start:
                continue
            came += 1
            size += letter.size
            yield at, letter
            late = at_most_s is not None and time.monotonic() - began > at_most_s
            full = most_bytes is not None and size > most_bytes
            if came >= max_count or late or full or (end is not None and at is not None and at >= end):
                return


def _messages(
    channel: Channel, stream: bytes, start: Start, window: int
) -> Generator[tuple[int | None, Delivery], None, None]:
    """Return messages as they come, until the stream is silent."""
    channel.prefetch(window)
    consumer = channel.consume(stream, ((_OFFSET, _spec(start)),))
    heard_at, silence_s = time.monotonic(), _FIRST_S
    try:
        while time.monotonic() - heard_at < silence_s and not channel.cancelled:
            if not channel.deliveries:
                if channel.error is not None:
                    raise channel.error
                channel.connection.pump(0.05)
                continue
            heard_at, silence_s = time.monotonic(), _NEXT_S
            letter = channel.deliveries.popleft()
            channel.ack(letter.tag)  # asks for the next one, no more
            offset = find(headers_of(letter.properties), _OFFSET)
            yield offset.value if offset is not None and isinstance(offset.value, int) else None, letter
    finally:
        if channel.error is None and channel.connection.error is None and not channel.cancelled:
            channel.cancel(consumer)


def _last_offset(connection: Connection, stream: bytes) -> int | None:
    """Return the offset of the last message that there is now; None where there is none."""
    return max(
        (at for at, _ in _messages(connection.channel(), stream, "last", _WINDOW) if at is not None), default=None
    )


def _spec(start: Start) -> Field:
    if isinstance(start, dt.datetime):
        return Field("T", int(start.timestamp()))
    if isinstance(start, int):
        return Field("l", start)
    return Field("S", (start or "first").encode())
