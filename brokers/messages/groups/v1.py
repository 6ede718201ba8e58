"""Failure groups, version 1: the fingerprint of a letter is where it died, why, its type and the exception. Pure.

Ids, numbers, dates, quoted values and paths in an exception's text are left out, so that they don't split a group.
Never change here or in `v1_causes` what a key is made of: keys are stored. Make a new version beside this one.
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
from brokers.rabbitmq.amqp.properties import headers_of, raw_headers, raw_text
from brokers.rabbitmq.deaths import came_from

VERSION: Final = 1
# Bodies are read only where the headers tell no cause, and only up to this size.
_LARGEST_BODY: Final = 65_536
_LONGEST: Final = 500
# Type letter and length, in front of a raw header's text.
_PREFIX: Final = b"S\0\0\0\0"
_QUEUE, _REASON = b"x-first-death-queue", b"x-first-death-reason"
_FAILURES: Final = frozenset((*causes.EXCEPTION, *causes.MESSAGE, *causes.TRACE, *causes.DOCUMENT))
_WANTED: Final = _FAILURES | {*causes.MESSAGE_TYPE, *causes.SOURCE, _QUEUE, _REASON}
# Quoted values; an apostrophe within a word is none.
_QUOTED: Final = re.compile(r""""[^"]*"|“[^”]*”|`[^`]*`|(?<!\w)'[^']*'(?!\w)""")
_BETWEEN: Final = re.compile(r"([\s()\[\]{},;=]+)")
# Words that differ from letter to letter: with a digit (ids, numbers, dates, UUIDs, hex), addresses, paths.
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
    """A failure group. `key` is the same for all of its letters, 32 hexadecimal digits.

    `title` and `detail` are for people. `exception` is the full name of its type, `evidence` says which headers (or
    which part of the body) told the cause.
    """

    key: str
    title: str
    detail: str
    source_queue: str = ""
    reason: str = ""
    message_type: str = ""
    exception: str = ""
    evidence: tuple[str, ...] = ()


def group(properties: bytes, body: bytes) -> Group:
    """Return the group of a letter, from its properties (see `brokers.rabbitmq.amqp.properties`) and its body.

    Never raises: what can't be read tells nothing.
    """
    try:
        headers = raw_headers(properties, _WANTED)
        kind = raw_text(properties, "type") or b""
    except CodecError:
        return _group("", "", "", "", "", ())
    queue, reason = headers.get(_QUEUE), headers.get(_REASON)
    if queue is None and b"x-death" in properties:
        origin = came_from(headers_of(properties))
        if origin is not None:
            queue, reason = _PREFIX + origin.queue.encode(), _PREFIX + origin.reason.encode()
    cause = None
    if headers.keys().isdisjoint(_FAILURES):
        cause = _from_body(properties, body)
    short = tuple((name, _bounded(name, value)) for name, value in headers.items() if name not in (_QUEUE, _REASON))
    return _of(queue, reason, kind[:_LONGEST], short, cause)


def _from_body(properties: bytes, body: bytes) -> Cause | None:
    if body[:1] == b"{":
        return causes.from_body(body) if len(body) <= _LARGEST_BODY else None
    if body[:1] in _JSON_BEGINS or b"json" not in (raw_text(properties, "content_type") or b""):
        return None
    return None if raw_text(properties, "content_encoding") else causes.not_json(body)


def normalised(message: str) -> str:
    """Return an exception's text with `…` for what differs from letter to letter."""
    words = _BETWEEN.split(_QUOTED.sub("…", message[:_LONGEST]))
    text = "".join(["…" if _VARIABLE.search(word) else word for word in words])
    return _REPEATED.sub("…", text).strip()


def _bounded(name: bytes, value: bytes) -> bytes:
    """Return as much of a raw header as tells the cause: stack traces are long, and are kept in the cache."""
    if value[:1] == b"S" and len(value) > _LONGEST and name in causes.TRACE:
        return _PREFIX + causes.headline(value[5:])
    return value[: 4 * _LONGEST]


@lru_cache(maxsize=4096)
def _of(
    queue: bytes | None,
    reason: bytes | None,
    kind: bytes,
    headers: tuple[tuple[bytes, bytes], ...],
    cause: Cause | None,
) -> Group:
    texts = {name: _text(value) for name, value in headers}
    cause = cause or _from_headers(texts)
    source = _text(queue) or cause.source_queue or _source(texts)
    message_type = _type_name(
        _first(texts, causes.MESSAGE_TYPE)[1] or kind.decode(errors="replace") or cause.message_type
    )
    return _group(source, _text(reason), message_type, cause.exception, normalised(cause.message), cause.evidence)


def _from_headers(texts: dict[bytes, str]) -> Cause:
    exception_name, exception = _first(texts, causes.EXCEPTION)
    message_name, message = _first(texts, causes.MESSAGE)
    trace_name, trace = _first(texts, causes.TRACE)
    evidence = [name for name in (exception_name, message_name) if name]
    if not exception:
        document_name, document = _first(texts, causes.DOCUMENT)
        if document:
            exception, text = causes.from_document(document.encode())
            evidence.append(document_name)
            message = message or text
        elif trace:
            exception, text = causes.raised(causes.headline(trace.encode()).decode(errors="replace"))
            evidence.append(trace_name)
            message = message or text
        elif message:
            exception, message = causes.raised(message)
    return Cause(exception, message, tuple(evidence))


def _first(texts: dict[bytes, str], names: tuple[bytes, ...]) -> tuple[str, str]:
    """Return the first header that has a value, and the value."""
    for name in names:
        text = texts.get(name)
        if text:
            return name.decode(), text
    return "", ""


def _source(texts: dict[bytes, str]) -> str:
    """Return the queue as a client library names it: `orders@machine`, `rabbitmq://host/orders?durable=true`."""
    text = _first(texts, causes.SOURCE)[1]
    if "://" in text:
        text = text.split("?", 1)[0].rsplit("/", 1)[-1]
    return text.split("@", 1)[0]


def _type_name(text: str) -> str:
    """Return a type without its assembly: `Shop.OrderPlaced, Shop.Messages, Version=1.0.0.0` is `Shop.OrderPlaced`."""
    return text.removeprefix("urn:message:").split(",", 1)[0].split(";", 1)[0].strip()


@lru_cache(maxsize=4096)
def _group(
    source_queue: str, reason: str, message_type: str, exception: str, message: str, evidence: tuple[str, ...]
) -> Group:
    fingerprint = "\0".join((str(VERSION), source_queue, reason, message_type, exception, message))
    short = re.split(r"[.\\+]", exception)[-1]
    title = ": ".join(part for part in (short, message) if part)
    died = _DIED.get(reason, "Published by a client")
    detail = " · ".join(part for part in (source_queue, message_type, died[0].lower() + died[1:]) if part)
    key = blake2b(fingerprint.encode(errors="replace"), digest_size=16).hexdigest()
    return Group(key, title or died, detail, source_queue, reason, message_type, exception, evidence)


def _text(raw: bytes | None) -> str:
    """Return a raw header's text; numbers and other values as they are written."""
    if raw is None:
        return ""
    if raw[:1] == b"S":
        return raw[5:].decode(errors="replace")
    try:
        field: Field = decode_value(raw)
    except CodecError:
        return ""
    return str(field.value) if field.tag in "bBsuIilLtD" else ""
