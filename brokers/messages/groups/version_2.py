"""Computes the key that grouping versions 1 and 2 (up to Warren 1.0) gave a message.

This reproduces those versions' misreadings on purpose.
"""

from __future__ import annotations

from typing import Final

from brokers.messages.groups.grouping import (
    build_failure_group,
    clean_type_name,
    find_invalid_json,
    normalize_exception_text,
)
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import decode_headers, get_text_property
from brokers.rabbitmq.dead_letters.deaths import find_message_origin
from brokers.rabbitmq.libraries import Failure, catalog, generic, symfony
from brokers.rabbitmq.libraries.base import Message, get_text, parse_json
from brokers.rabbitmq.libraries.traces import LONGEST, parse_exception_line

_TRACES: Final = (
    b"x-exception-stacktrace",
    b"rbs2-error-details",
    b"exception-stack",
    b"traceback",
    b"x-traceback",
    b"stacktrace",
)
_DOCUMENTS: Final = (rb"X-Message-Stamp-Symfony\Component\Messenger\Stamp\ErrorDetailsStamp", b"retry_info")
_SOURCES: Final = (b"NServiceBus.FailedQ", b"rbs2-source-queue", b"MT-Fault-InputAddress")
_LONGEST_HEADER: Final = 1995
_LARGEST_BODY: Final = 65_536


def compute_key(properties: bytes, body: bytes, decoded: object = None) -> str:
    """Return a message's group key under version 2. Never raises."""
    message = catalog.read_message(properties, body, decoded)
    failure = _read_headers(message) or find_invalid_json(message) or _read_body(message)
    queue, reason = _read_first_death(message)
    address = message.find_text(_SOURCES)[1]
    if "://" in address:
        address = address.split("?", 1)[0].rsplit("/", 1)[-1]
    kind = message.find_text(catalog.TYPE_HEADERS)[1] or (get_text_property(message.properties, "type") or b"").decode(
        errors="replace"
    )
    source, text = (
        queue or failure.source or address.split("@", 1)[0],
        normalize_exception_text(failure.message[:LONGEST]),
    )
    return build_failure_group(
        source, reason, clean_type_name(kind or failure.message_type), failure.exception, text, ()
    ).key


def _read_first_death(message: Message) -> tuple[str, str]:
    if queue := message.get_text(b"x-first-death-queue"):
        return queue, message.get_text(b"x-first-death-reason")
    try:
        origin = find_message_origin(decode_headers(message.properties)) if b"x-death" in message.headers else None
    except CodecError:
        return "", ""
    return (origin.queue, origin.reason) if origin else ("", "")


def _read_headers(message: Message) -> Failure | None:
    exception, text, trace, document = (
        message.find_text(names)[1]
        for names in (catalog.EXCEPTION_HEADERS, catalog.MESSAGE_HEADERS, _TRACES, _DOCUMENTS)
    )
    if exception:
        return Failure(exception, text)
    if document:
        fields = parse_json(document.encode()[:_LONGEST_HEADER].strip().removeprefix(b"[").removesuffix(b"]"))
        return Failure(
            get_text(fields, "exceptionClass") or get_text(fields, "error_class"),
            text or get_text(fields, "exceptionMessage") or get_text(fields, "error_message"),
        )
    if trace:
        exception, line = _parse_trace(trace)
        return Failure(exception, text or line)
    return Failure(*parse_exception_line(text[:_LONGEST_HEADER])) if text else None


def _read_body(message: Message) -> Failure:
    if (envelope := symfony.read_envelope(message.body)) and envelope.exception:
        return Failure(envelope.exception, envelope.message, "", (), envelope.message_type, envelope.transport)
    is_read = message.decoded is not None or len(message.body) <= _LARGEST_BODY
    failure = generic.read_body_failure(message) if is_read else None
    if failure is None or not failure.trace:
        return failure or Failure()
    fields = message.document
    kind = get_text(fields, "BasicProperties", "Type") or get_text(fields, "actor_name")
    return Failure(*_parse_trace(failure.trace), "", (), kind, get_text(fields, "Queue"))


def _parse_trace(trace: str) -> tuple[str, str]:
    return parse_exception_line(_find_root_cause_line(trace.encode(errors="replace")).decode(errors="replace"))


def _find_root_cause_line(trace: bytes) -> bytes:
    """Return the line of a stack trace that names the root cause, truncated if it is long."""
    if trace.startswith(b"Traceback") or b"\nTraceback" in trace[:2000]:
        lines = trace.rstrip().rsplit(b"\n", 30)
        start = next((place for place in range(len(lines) - 1, 0, -1) if lines[place - 1][:1] in (b" ", b"\t")), 0)
        return lines[start][:LONGEST]
    for mark in (b"Caused by: ", b"---> "):
        at = trace.rfind(mark)
        if at >= 0:
            return trace[at + len(mark) : at + len(mark) + LONGEST].split(b"\n", 1)[0]
    # Rebus writes a count, a time and an extra line before the exception.
    return trace[:LONGEST]
