"""Groups failed messages by source queue, reason, message type and exception (version 1).

Variable parts of the exception text, such as IDs and dates, are ignored. Group keys are stored, so never change how
this module or `v1_causes` computes them. Add a new version instead.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from brokers.messages.groups import v1_causes as causes
from brokers.messages.groups.v1_causes import Cause
from brokers.rabbitmq.amqp.fields import CodecError, Field, decode_value
from brokers.rabbitmq.amqp.properties import decode_headers, get_raw_headers, get_text_property
from brokers.rabbitmq.deaths import find_message_origin

VERSION: Final = 1
# A body is read only if the headers give no cause, and only up to this size.
_LARGEST_BODY: Final = 65_536
_LONGEST: Final = 500
# The type tag and length that precede a raw header's text.
_PREFIX: Final = b"S\0\0\0\0"
_QUEUE, _REASON = b"x-first-death-queue", b"x-first-death-reason"
_FAILURES: Final = frozenset((*causes.EXCEPTION, *causes.MESSAGE, *causes.TRACE, *causes.DOCUMENT))
_WANTED: Final = _FAILURES | {*causes.MESSAGE_TYPE, *causes.SOURCE, _QUEUE, _REASON}
# Matches quoted values, but not an apostrophe inside a word.
_QUOTED: Final = re.compile(r""""[^"]*"|“[^”]*”|`[^`]*`|(?<!\w)'[^']*'(?!\w)""")
_BETWEEN: Final = re.compile(r"([\s()\[\]{},;=]+)")
# Words that vary between messages: anything with a digit (IDs, numbers, dates, hex), email addresses, URLs and paths.
_VARIABLE: Final = re.compile(r"\d|@\w|://|[\\/][^\\/]+[\\/]|^[\\/]\w")
_REPEATED: Final = re.compile(r"…(?:[\s,;=]*…)+")
_JSON_BEGINS: Final = frozenset(bytes((byte,)) for byte in b'{["-0123456789tfn \t\r\n')
_DIED: Final = {
    "rejected": "Rejected by a consumer",
    "expired": "Expired (TTL)",
    "maxlen": "Queue full (max length)",
    "delivery_limit": "Delivery limit reached",
}


@dataclass(frozen=True, slots=True)
class Group:
    """A group of messages that failed for the same reason.

    - `key` identifies the group. It is a hash of the cause, as 32 hex digits.
    - `title` and `detail` describe the group to users.
    - `exception` is the fully qualified exception type.
    - `evidence` names the headers or body fields in which the cause was found.
    """

    key: str
    title: str
    detail: str
    source_queue: str = ""
    reason: str = ""
    message_type: str = ""
    exception: str = ""
    evidence: tuple[str, ...] = ()


def compute_group(properties: bytes, body: bytes) -> Group:
    """Determine why a message failed, and return the group of messages with that cause.

    Unreadable data is ignored, so this never raises.
    """
    try:
        headers = get_raw_headers(properties, _WANTED)
        kind = get_text_property(properties, "type") or b""
    except CodecError:
        return build_failure_group("", "", "", "", "", ())
    queue, reason = headers.get(_QUEUE), headers.get(_REASON)
    if queue is None and b"x-death" in properties:
        origin = find_message_origin(decode_headers(properties))
        if origin is not None:
            queue, reason = _PREFIX + origin.queue.encode(), _PREFIX + origin.reason.encode()
    cause = None
    if headers.keys().isdisjoint(_FAILURES):
        cause = _read_cause_from_body(properties, body)
    short = tuple(
        (name, _truncate_header(name, value)) for name, value in headers.items() if name not in (_QUEUE, _REASON)
    )
    return _compute_group_cached(queue, reason, kind[:_LONGEST], short, cause)


def _read_cause_from_body(properties: bytes, body: bytes) -> Cause | None:
    if body[:1] == b"{":
        return causes.parse_body_cause(body) if len(body) <= _LARGEST_BODY else None
    if body[:1] in _JSON_BEGINS or b"json" not in (get_text_property(properties, "content_type") or b""):
        return None
    return None if get_text_property(properties, "content_encoding") else causes.build_invalid_json_cause(body)


def normalize_exception_text(message: str) -> str:
    """Replace the variable parts of an exception message, such as IDs, with `…`."""
    words = _BETWEEN.split(_QUOTED.sub("…", message[:_LONGEST]))
    text = "".join(["…" if _VARIABLE.search(word) else word for word in words])
    return _REPEATED.sub("…", text).strip()


def _truncate_header(name: bytes, value: bytes) -> bytes:
    """Truncate a header value to the part that identifies the cause of failure.

    Header values are used as cache keys, so this keeps the cache small.
    """
    if value[:1] == b"S" and len(value) > _LONGEST and name in causes.TRACE:
        return _PREFIX + causes.find_root_cause_line(value[5:])
    return value[: 4 * _LONGEST]


@lru_cache(maxsize=4096)
def _compute_group_cached(
    queue: bytes | None,
    reason: bytes | None,
    kind: bytes,
    headers: tuple[tuple[bytes, bytes], ...],
    cause: Cause | None,
) -> Group:
    texts = {name: _decode_header_text(value) for name, value in headers}
    cause = cause or _read_cause_from_headers(texts)
    source = _decode_header_text(queue) or cause.source_queue or _parse_source_queue(texts)
    message_type = _clean_type_name(
        _find_first_header(texts, causes.MESSAGE_TYPE)[1] or kind.decode(errors="replace") or cause.message_type
    )
    return build_failure_group(
        source,
        _decode_header_text(reason),
        message_type,
        cause.exception,
        normalize_exception_text(cause.message),
        cause.evidence,
    )


def _read_cause_from_headers(texts: dict[bytes, str]) -> Cause:
    exception_name, exception = _find_first_header(texts, causes.EXCEPTION)
    message_name, message = _find_first_header(texts, causes.MESSAGE)
    trace_name, trace = _find_first_header(texts, causes.TRACE)
    evidence = [name for name in (exception_name, message_name) if name]
    if not exception:
        document_name, document = _find_first_header(texts, causes.DOCUMENT)
        if document:
            exception, text = causes.parse_json_header(document.encode())
            evidence.append(document_name)
            message = message or text
        elif trace:
            exception, text = causes.parse_exception_line(
                causes.find_root_cause_line(trace.encode()).decode(errors="replace")
            )
            evidence.append(trace_name)
            message = message or text
        elif message:
            exception, message = causes.parse_exception_line(message)
    return Cause(exception, message, tuple(evidence))


def _find_first_header(texts: dict[bytes, str], names: tuple[bytes, ...]) -> tuple[str, str]:
    """Return the name and value of the first non-empty header in `names`."""
    for name in names:
        text = texts.get(name)
        if text:
            return name.decode(), text
    return "", ""


def _parse_source_queue(texts: dict[bytes, str]) -> str:
    """Extract the queue name from a header such as `orders@machine` or `rabbitmq://host/orders`."""
    text = _find_first_header(texts, causes.SOURCE)[1]
    if "://" in text:
        text = text.split("?", 1)[0].rsplit("/", 1)[-1]
    return text.split("@", 1)[0]


def _clean_type_name(text: str) -> str:
    """Remove the assembly name from a .NET type name.

    For example, `Shop.OrderPlaced, Shop.Messages` becomes `Shop.OrderPlaced`.
    """
    return text.removeprefix("urn:message:").split(",", 1)[0].split(";", 1)[0].strip()


@lru_cache(maxsize=4096)
def build_failure_group(
    source_queue: str, reason: str, message_type: str, exception: str, message: str, evidence: tuple[str, ...]
) -> Group:
    """Return the group for messages that failed with this cause.

    `message` is the exception text, which must already be normalized with `normalize_exception_text`.
    """
    fingerprint = "\0".join((str(VERSION), source_queue, reason, message_type, exception, message))
    short = re.split(r"[.\\+]", exception)[-1]
    title = ": ".join(part for part in (short, message) if part)
    died = _DIED.get(reason, "Published by a client")
    detail = " · ".join(part for part in (source_queue, message_type, died[0].lower() + died[1:]) if part)
    key = blake2b(fingerprint.encode(errors="replace"), digest_size=16).hexdigest()
    return Group(key, title or died, detail, source_queue, reason, message_type, exception, evidence)


def _decode_header_text(raw: bytes | None) -> str:
    """Return a raw string or numeric header as text, or an empty string for other types."""
    if raw is None:
        return ""
    if raw[:1] == b"S":
        return raw[5:].decode(errors="replace")
    try:
        field: Field = decode_value(raw)
    except CodecError:
        return ""
    return str(field.value) if field.tag in "bBsuIilLtD" else ""
