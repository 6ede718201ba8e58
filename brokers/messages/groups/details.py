"""Extracts the exception and stack trace from a failed message, without masking personal data."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import msgspec

from brokers.libraries.symfony import read_envelope
from brokers.messages.groups import v1_causes as causes
from brokers.messages.groups.v2 import encode_error_fields
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import get_raw_headers

_TRACES: Final = (*causes.TRACE, b"MT-Fault-StackTrace", b"NServiceBus.ExceptionInfo.StackTrace")
_HEADERS: Final = frozenset((*causes.EXCEPTION, *causes.MESSAGE, *_TRACES, *causes.DOCUMENT))
_LARGEST_BODY: Final = 1 << 20


class FailureDetails(NamedTuple):
    """An exception's type, message and stack trace. Each is empty if the message doesn't have it."""

    exception: str = ""
    message: str = ""
    trace: str = ""


def extract_failure_details(properties: bytes, body: bytes, decoded: object = None) -> FailureDetails:
    """Return the exception details recorded in a failed message.

    If the body is in a format other than JSON, pass its decoded value as `decoded`.
    """
    details = _read_details_from_headers(properties)
    if any(details):
        return details
    if envelope := read_envelope(body):
        return FailureDetails(envelope.exception, envelope.message, envelope.trace)
    fields = encode_error_fields(_parse_json(body) if decoded is None else decoded)
    cause = causes.parse_body_cause(fields) if fields else None
    if cause is None:
        return details
    values = msgspec.json.decode(fields)
    traces = (values.get("Exception"), _get_nested_value(values, "options", "traceback"), values.get("traceback"))
    return FailureDetails(cause.exception, cause.message, next((text for text in traces if isinstance(text, str)), ""))


def _read_details_from_headers(properties: bytes) -> FailureDetails:
    try:
        raw = get_raw_headers(properties, _HEADERS)
    except CodecError:
        return FailureDetails()

    def read_first_header(names: tuple[bytes, ...]) -> str:
        # A raw string starts with a type tag and a 4-byte length.
        texts = (raw[name][5:] for name in names if name in raw and raw[name][:1] in (b"S", b"x"))
        return next(filter(None, texts), b"").decode(errors="replace")

    exception, message, trace = (
        read_first_header(causes.EXCEPTION),
        read_first_header(causes.MESSAGE),
        read_first_header(_TRACES),
    )
    if document := read_first_header(causes.DOCUMENT):
        stamps = _parse_json(document.encode())
        stamp = stamps[-1] if isinstance(stamps, list) and stamps else stamps
        kind, text = causes.parse_json_header(msgspec.json.encode(stamp))
        stamp_trace = _get_nested_value(stamp, "flattenException", "trace_as_string")
        exception, message = exception or kind, message or text
        trace = trace or (stamp_trace if isinstance(stamp_trace, str) else "")
    if not exception and trace:
        exception, text = causes.parse_exception_line(
            causes.find_root_cause_line(trace.encode()).decode(errors="replace")
        )
        message = message or text
    elif not exception and message:
        exception, message = causes.parse_exception_line(message)
    return FailureDetails(exception, message, trace)


def _parse_json(text: bytes) -> Any:
    try:
        return msgspec.json.decode(text) if len(text) <= _LARGEST_BODY else None
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError):
        return None


def _get_nested_value(value: Any, *path: str) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value
