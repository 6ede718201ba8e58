"""Reads when a message failed, as recorded by RabbitMQ or by a client library."""

from __future__ import annotations

import datetime as dt
import re
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from brokers.libraries.symfony import read_envelope
from brokers.messages.death_history import DEATH, DEATHS
from brokers.rabbitmq.amqp.fields import CodecError, decode_value
from brokers.rabbitmq.amqp.properties import decode_properties, get_raw_headers
from brokers.rabbitmq.deaths import parse_deaths

_FAILURE_TIMES: Final = (
    b"MT-Fault-Timestamp",
    b"NServiceBus.TimeOfFailure",
    b"X-Message-Stamp-Symfony\\Component\\Messenger\\Stamp\\RedeliveryStamp",
    b"x-exception-timestamp",
    b"x-failed-at",
)
# Rebus and Spring record only when the message was sent.
_SEND_TIMES: Final = (b"rbs2-senttime", b"timestamp", b"amqp_timestamp", b"timestamp_in_ms")
_HEADERS: Final = frozenset((DEATH, DEATHS, *_FAILURE_TIMES, *_SEND_TIMES))
_DATE_TIME: Final = re.compile(r"(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:[.:]\d+)? ?([+-]\d\d:?\d\d)?", re.ASCII)
_LARGEST_CACHED: Final = 4096
# The year 5138 in seconds, and 1973 in milliseconds.
_MILLISECONDS_FROM: Final = 10**11


def read_failure_time(properties: bytes, body: bytes = b"") -> int | None:
    """Return when a message last failed, in Unix seconds.

    If no failure time was recorded, fall back to the time when the message was published. Return None if neither is
    known.
    """
    try:
        raw = get_raw_headers(properties, _HEADERS)
        # A message keeps the headers of earlier retries and replays, so the latest of these times counts.
        times = [_parse_timestamp_header(raw[name]) for name in _FAILURE_TIMES if name in raw]
        times += [_read_last_dead_letter_time(raw[name]) for name in (DEATH, DEATHS) if name in raw]
        times.append(_read_symfony_failure_time(body))
        if any(times):
            return max(filter(None, times))
        sent = (_parse_timestamp_header(raw[name]) for name in _SEND_TIMES if name in raw)
        return next(filter(None, sent), None) or _to_unix_seconds(decode_properties(properties).timestamp)
    except CodecError:
        return None


def _read_last_dead_letter_time(raw: bytes) -> int | None:
    return (
        _read_last_dead_letter_time_cached(raw)
        if len(raw) <= _LARGEST_CACHED
        else _read_last_dead_letter_time_cached.__wrapped__(raw)
    )


@lru_cache(maxsize=1024)
def _read_last_dead_letter_time_cached(raw: bytes) -> int | None:
    """Return the most recent timestamp in a raw x-death header.

    The result is cached, because messages that fail together often have identical headers.
    """
    times = (death.time for death in parse_deaths(((DEATH, decode_value(raw)),)))
    return max((time for time in times if time is not None and 0 < time < _MILLISECONDS_FROM), default=None)


def _parse_timestamp_header(raw: bytes) -> int | None:
    """Parse a header that holds Unix seconds, Unix milliseconds or an ISO 8601 time.

    If it holds several ISO 8601 times, the last one is used.
    """
    value = decode_value(raw).value
    if not isinstance(value, bytes):
        return _to_unix_seconds(value) if isinstance(value, int) and not isinstance(value, bool) else None
    if value.isdigit() and len(value) < 20:
        return _to_unix_seconds(int(value))
    found = _DATE_TIME.findall(value[-_LARGEST_CACHED:].decode(errors="replace"))
    return _parse_iso_time("{}T{}{}".format(*found[-1]), dt.UTC) if found else None


def _read_symfony_failure_time(body: bytes) -> int | None:
    envelope = read_envelope(body)
    if envelope is None or not envelope.failed_at:
        return None
    if envelope.time_zone[0] in "+-":
        return _parse_iso_time(envelope.failed_at + envelope.time_zone, dt.UTC)
    try:
        return _parse_iso_time(envelope.failed_at, ZoneInfo(envelope.time_zone))
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return None


def _parse_iso_time(text: str, default_zone: dt.tzinfo) -> int | None:
    try:
        time = dt.datetime.fromisoformat(text)
        seconds = int(time.replace(tzinfo=time.tzinfo or default_zone).timestamp())
    except (ValueError, OverflowError):
        return None
    return seconds if 0 < seconds < _MILLISECONDS_FROM else None


def _to_unix_seconds(number: int | None) -> int | None:
    if number is None or not 0 < number < _MILLISECONDS_FROM * 1000:
        return None
    return number // 1000 if number >= _MILLISECONDS_FROM else number
