"""Symfony Messenger (PHP) records a failure in stamps: in the PHP-serialized body by default, or else in headers.

The body is never deserialized. PHP prefixes each string with its length, so the few strings that describe the failure
can be found by their property names.

A replay removes the stamps that the failure added. If a message with a `SentToFailureTransportStamp` fails, Symfony 5.4
discards it. `HandledStamp` stays, so that handlers that succeeded don't run again, as with `messenger:failed:retry`.
"""

import base64
import binascii
import datetime as dt
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.dead_letters.deaths import FIRST_KEY, Origin
from brokers.rabbitmq.libraries import php
from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed, escape_name
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    get_text,
    parse_json,
)
from brokers.rabbitmq.libraries.times import parse_iso_time

_LARGEST_BODY: Final = 4 << 20
_ENVELOPE: Final = rb"O:36:\"Symfony\\Component\\Messenger\\Envelope\""
# Symfony encodes the body if it isn't valid UTF-8.
_BASE64_ENVELOPE: Final = base64.b64encode(_ENVELOPE)[:40]
_STAMPS: Final = tuple(
    rb"Symfony\Component\Messenger\Stamp\%bStamp" % name
    for name in (b"ErrorDetails", b"Redelivery", b"SentToFailureTransport", b"Delay")
)
_HEADERS: Final = tuple(b"X-Message-Stamp-" + stamp for stamp in _STAMPS)
_ERROR_HEADER, _REDELIVERY_HEADER, _FAILED_HEADER = _HEADERS[:3]
# Any change would invalidate a signed message.
_SIGNATURE: Final = b"Body-Sign"
_STRING_LENGTH: Final = re.compile(rb'([0-9]{1,9}):"')
_REDELIVERED_AT: Final = re.compile(
    rb'redeliveredAt";O:[0-9]+:"DateTime(?:Immutable)?":3:\{s:4:"date";s:[0-9]+:"([^"]{19,26})";'
    rb's:13:"timezone_type";i:[0-9];s:8:"timezone";s:[0-9]+:"([^"]{1,64})"'
)


@dataclass(frozen=True, slots=True)
class Envelope:
    """The details of a message's last failure, read from its Symfony Messenger envelope.

    `transport` is the name of the Symfony transport that the message was consumed from. `failed_at` is the time of the
    failure in the time zone `time_zone`.
    """

    message_type: str
    exception: str
    message: str
    trace: str
    transport: str
    failed_at: str
    time_zone: str


def read_envelope(body: bytes) -> Envelope | None:
    """Parse a message body as a Symfony Messenger envelope, or return None if it isn't one."""
    if len(body) > _LARGEST_BODY:
        return None
    if body.startswith(_BASE64_ENVELOPE):
        try:
            body = base64.b64decode(body)
        except binascii.Error:
            return None
    if not body.startswith(_ENVELOPE):
        return None
    data = php.strip_slashes(body)
    redeliveries = _REDELIVERED_AT.findall(data)
    failed_at, time_zone = (part.decode(errors="replace") for part in (redeliveries or [(b"", b"")])[-1])
    # The stamps are in chronological order, and the first trace after the last stamp's message is its own.
    last_error = data[max(0, data.rfind(b"ErrorDetailsStamp\0exceptionClass")) :]
    return Envelope(
        message_type=_read_string_after_marker(data, b'Envelope\0message";O:'),
        exception=_read_string_after_marker(last_error, b'exceptionClass";s:'),
        message=_read_string_after_marker(last_error, b'exceptionMessage";s:'),
        trace=_read_string_after_marker(last_error, b'traceAsString";s:'),
        transport=_read_string_after_marker(data, b'originalReceiverName";s:'),
        failed_at=failed_at,
        time_zone=time_zone,
    )


def _read_string_after_marker(data: bytes, marker: bytes) -> str:
    start = data.find(marker)
    length = _STRING_LENGTH.match(data, start + len(marker)) if start >= 0 else None
    return data[length.end() : length.end() + int(length[1])].decode(errors="replace") if length else ""


def _read_last_stamp(message: Message, header: bytes) -> object:
    stamps = parse_json(message.get_bytes(header))
    return stamps[-1] if isinstance(stamps, list) and stamps else stamps


def _read_failure(message: Message) -> Failure | None:
    if stamp := _read_last_stamp(message, _ERROR_HEADER):
        trace = get_text(stamp, "flattenException", "trace_as_string")
        return Failure(
            get_text(stamp, "exceptionClass"), get_text(stamp, "exceptionMessage"), trace, (_ERROR_HEADER.decode(),)
        )
    found = read_envelope(message.body)
    if found is None or not found.exception:
        return None
    return Failure(
        found.exception, found.message, found.trace, ("body: ErrorDetailsStamp",), found.message_type, found.transport
    )


def _read_failure_time(message: Message) -> int | None:
    envelope = read_envelope(message.body)
    if envelope is None or not envelope.failed_at:
        return None
    if envelope.time_zone[0] in "+-":
        return parse_iso_time(envelope.failed_at + envelope.time_zone, dt.UTC)
    try:
        return parse_iso_time(envelope.failed_at, ZoneInfo(envelope.time_zone))
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None


def _read_origin(message: Message) -> Origin | None:
    """Return the probable source queue as a routing key, which the topology has to confirm.

    Symfony publishes to the failure transport with the queue's name as the routing key.
    """
    envelope = read_envelope(message.body)
    transport = (
        envelope.transport if envelope else get_text(_read_last_stamp(message, _FAILED_HEADER), "originalReceiverName")
    )
    key_before_move = b"" if message.exchange else message.get_bytes(FIRST_KEY)
    key = key_before_move or message.routing_key or transport.encode()
    return Origin(b"", (key,), "", "", certain=False) if transport and len(key) < 256 else None


def _remove_failure_stamps(message: Message) -> Payload | None:
    if _SIGNATURE in message.headers:
        return None
    if not message.body.startswith((_ENVELOPE, _BASE64_ENVELOPE)):
        return Payload(edit_properties(message.properties, drop_headers=_HEADERS), message.body)
    is_encoded = message.body.startswith(_BASE64_ENVELOPE)
    data = php.strip_slashes(base64.b64decode(message.body) if is_encoded else message.body)
    if not any(stamp in data for stamp in _STAMPS[:3]):
        return None
    body = php.add_slashes(php.remove_entries(data, _STAMPS))
    return Payload(message.properties, base64.b64encode(body) if is_encoded else body)


def find_retried_queue(name: str, arguments: Mapping[str, object]) -> str:
    """Return the work queue that a retry queue feeds, or an empty string. Symfony's workers poll it with basic.get."""
    is_retry_queue = name.startswith("delay_") and name.endswith("_retry")
    return str(arguments.get("x-dead-letter-routing-key", "")) if is_retry_queue else ""


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    # PHP's AMQP extension connects under the name of its C library.
    if "rabbitmq-c" not in client.products:
        return
    yield LibraryNeed("delays", "delayed retries")
    for exchange in sorted(client.exchanges - {"delays"}) or [""]:
        yield LibraryNeed(f"delay_{escape_name(exchange)}_.*", "delayed retries")
    if client.consumed:
        yield LibraryNeed("failed", "the failure transport")


LIBRARY: Final = Library(
    "Symfony Messenger",
    marker_headers=(_ERROR_HEADER, _REDELIVERY_HEADER, _FAILED_HEADER),
    body_prefixes=(_ENVELOPE, _BASE64_ENVELOPE),
    type_headers=(b"type",),
    failure_time_headers=(_REDELIVERY_HEADER,),
    other_headers=(_SIGNATURE,),
    read_failure=_read_failure,
    read_failure_time=_read_failure_time,
    read_origin=_read_origin,
    marks_retries=True,
    restore=_remove_failure_stamps,
    retry_queues=r"delay_.*_{queue}_\d+_retry",
    delay_queues=r"delay_.*_\d+_delay",
    helper_queues=("delay_*_retry", "delay_*_delay"),
    list_needs=_list_needs,
)
