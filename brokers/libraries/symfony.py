"""Reads failure details from Symfony Messenger's PHP-serialized envelopes.

The body is never deserialized. PHP prefixes each string with its length, so the few strings that describe the failure
can be found by their property names.
"""

from __future__ import annotations

import base64
import binascii
import re
from dataclasses import dataclass
from typing import Final

_LARGEST_BODY: Final = 4 << 20
_ENVELOPE: Final = rb"O:36:\"Symfony\\Component\\Messenger\\Envelope\""
# Symfony encodes the body if it isn't valid UTF-8.
_BASE64_ENVELOPE: Final = base64.b64encode(_ENVELOPE)[:40]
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
    data = _strip_slashes(body)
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


def _strip_slashes(text: bytes) -> bytes:
    """Undo PHP's `addslashes`."""
    parts = text.split(b"\\\\")
    return b"\\".join([part.replace(b"\\0", b"\0").replace(b"\\", b"") for part in parts])


def _read_string_after_marker(data: bytes, marker: bytes) -> str:
    start = data.find(marker)
    length = _STRING_LENGTH.match(data, start + len(marker)) if start >= 0 else None
    return data[length.end() : length.end() + int(length[1])].decode(errors="replace") if length else ""
