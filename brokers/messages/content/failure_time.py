"""Reads when a message failed, as recorded by RabbitMQ or by a client library."""

from functools import lru_cache
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError, decode_value
from brokers.rabbitmq.amqp.properties import split_properties
from brokers.rabbitmq.dead_letters.deaths import DEATH, DEATHS, parse_deaths
from brokers.rabbitmq.libraries.catalog import FAILURE_TIME_HEADERS, SEND_TIME_HEADERS, read_message
from brokers.rabbitmq.libraries.times import parse_time, to_unix_seconds

_LARGEST_CACHED: Final = 4096


def read_failure_time(properties: bytes, body: bytes = b"") -> int | None:
    """Return when a message last failed, or else when it was published, in Unix seconds. None if neither is known."""
    message = read_message(properties, body)
    raw = message.headers
    try:
        # A message keeps the headers of earlier retries and replays, so the latest of these times counts.
        times = [_TIME_READERS[name](raw[name]) for name in raw if name in _TIME_READERS]
        times += [library.read_failure_time(message) for library in message.libraries if library.read_failure_time]
        if any(times):
            return max(filter(None, times))
        for name in SEND_TIME_HEADERS:
            if name in raw and (sent := _parse_timestamp_header(raw[name])):
                return sent
        timestamp = split_properties(properties)[0].get("timestamp")
        return to_unix_seconds(int.from_bytes(timestamp)) if timestamp else None
    except CodecError:
        return None


def _read_last_dead_letter_time(raw: bytes) -> int | None:
    if len(raw) <= _LARGEST_CACHED:
        return _read_last_dead_letter_time_cached(raw)
    return _read_last_dead_letter_time_cached.__wrapped__(raw)


@lru_cache(maxsize=1024)
def _read_last_dead_letter_time_cached(raw: bytes) -> int | None:
    """Return the latest time in a raw x-death header. Messages that fail together often have identical headers."""
    times = (death.time for death in parse_deaths(((DEATH, decode_value(raw)),)))
    return max((time for time in times if time and to_unix_seconds(time) == time), default=None)


def _parse_timestamp_header(raw: bytes) -> int | None:
    value = decode_value(raw).value
    if isinstance(value, bytes):
        return parse_time(value.decode(errors="replace"))
    return to_unix_seconds(value) if isinstance(value, int) and not isinstance(value, bool) else None


_TIME_READERS: Final = {
    **dict.fromkeys(FAILURE_TIME_HEADERS, _parse_timestamp_header),
    **dict.fromkeys((DEATH, DEATHS), _read_last_dead_letter_time),
}
