"""Reads a stream's messages from a given offset or time, without changing the stream."""

import datetime as dt
import re
from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Literal

from brokers.core import clock
from brokers.core.units.counts import parse_whole_count
from brokers.core.units.numbers import NotANumberError
from brokers.core.units.times import parse_time
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import Field, find_field
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.amqp10.switching import Protocol, open_channel

# The starting point. None means the first available message.
Start = int | dt.datetime | Literal["first", "last"] | None

_WINDOW = 200
# Timeouts for the first message, which may need a replica to be opened, and for later ones.
_FIRST_S, _NEXT_S = 2.0, 0.5
_OFFSET = b"x-stream-offset"


class InvalidOffsetError(ValueError):
    """The text is not a valid stream offset."""


def parse_stream_offset(text: str, zone: dt.tzinfo = dt.UTC) -> Start:
    """Parse "first", "last", an offset, or a time that is in `zone` by default. Raises InvalidOffsetError."""
    text = text.strip()
    if text in {"", "first"}:
        return None
    if text == "last":
        return "last"
    expected = "The offset must be first, last, a number, or a time such as 2026-11-23T02:31Z."
    try:
        start = parse_whole_count(text) if re.fullmatch(r"[+-]?[0-9.,_\s]+[kKmMG]?", text) else parse_time(text, zone)
    except ValueError as error:
        raise InvalidOffsetError(expected if isinstance(error, NotANumberError) else f"{expected} {error}") from error
    if isinstance(start, int) and not 0 <= start < 10**18:
        raise InvalidOffsetError(expected)
    return start


def read_stream(
    connection: Connection,
    protocol: Protocol,
    stream: bytes,
    max_count: int,
    start: Start,
    most_bytes: int | None,
    at_most_s: float | None,
) -> Iterator[tuple[int | None, Delivery]]:
    """Yield (offset, message) pairs from a stream, beginning at `start`.

    Reading stops after `max_count` messages, `most_bytes` bytes or `at_most_s` seconds. Without a time limit, it also
    stops at the message that was last in the stream when the read began.

    If `start` is a time, some older messages may be included, because RabbitMQ delivers whole chunks. Raises
    BrokerError.
    """
    end = _fetch_last_offset(open_channel(connection, protocol), stream) if at_most_s is None else None
    channel = open_channel(connection, protocol)
    began = clock.monotonic()
    came = size = 0
    with closing(_consume_stream(channel, stream, start, min(_WINDOW, max_count))) as messages:
        for at, message in messages:
            if isinstance(start, int) and at is not None and at < start:
                continue
            came += 1
            size += message.size
            yield at, message
            late = at_most_s is not None and clock.monotonic() - began > at_most_s
            full = most_bytes is not None and size > most_bytes
            if came >= max_count or late or full or (end is not None and at is not None and at >= end):
                return


def _consume_stream(
    channel: Channel | Receiver, stream: bytes, start: Start, window: int
) -> Generator[tuple[int | None, Delivery]]:
    """Yield (offset, message) pairs until the stream stops delivering."""
    unread = DeliveryBuffer()
    channel.on_delivery = unread.append
    channel.set_prefetch(window)
    consumer = channel.consume(stream, ((_OFFSET, _encode_offset(start)),))
    heard_at, silence_s = clock.monotonic(), _FIRST_S
    try:
        while clock.monotonic() - heard_at < silence_s and not channel.cancelled:
            if not unread:
                if channel.error is not None:
                    raise channel.error
                channel.connection.process_events(0.05)
                continue
            batch = unread.pop_batch()
            channel.ack(batch[-1].tag, multiple=True)  # only grants credit for the next messages
            for message in batch:
                offset = find_field(decode_headers(message.properties), _OFFSET)
                yield offset.value if offset is not None and isinstance(offset.value, int) else None, message
            heard_at, silence_s = clock.monotonic(), _NEXT_S
    finally:
        if channel.error is None and channel.connection.error is None and not channel.cancelled:
            channel.cancel_consumer(consumer)


def _fetch_last_offset(channel: Channel | Receiver, stream: bytes) -> int | None:
    """Return the offset of the stream's last message, or None if the stream is empty."""
    return max((at for at, _ in _consume_stream(channel, stream, "last", _WINDOW) if at is not None), default=None)


def _encode_offset(start: Start) -> Field:
    if isinstance(start, dt.datetime):
        return Field("T", int(start.timestamp()))
    if isinstance(start, int):
        return Field("l", start)
    return Field("S", (start or "first").encode())
