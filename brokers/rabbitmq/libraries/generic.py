"""Common names in applications' own error handling. A replay keeps these headers and fields."""

from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    build_queue_origin,
    get_text,
)
from brokers.rabbitmq.libraries.traces import LONGEST, parse_exception_line

_QUEUE: Final = b"x-original-queue"
_LARGEST_BODY: Final = 1 << 20


def read_body_failure(message: Message) -> Failure | None:
    """Return the failure that the body's top-level fields describe, if any."""
    body = message.body
    if message.decoded is None and (
        len(body) > _LARGEST_BODY or not (b'"error' in body or b"xception" in body or b'"traceback' in body)
    ):
        return None
    fields = message.document
    for path in (("Exception",), ("options", "traceback"), ("traceback",)):
        if trace := get_text(fields, *path):
            return Failure(trace=trace, evidence=(f"body: {'.'.join(path)}",))
    kind = get_text(fields, "error_class") or get_text(fields, "exceptionClass")
    text = get_text(fields, "error_message") or get_text(fields, "exceptionMessage")
    if kind or text:
        return Failure(kind, text, evidence=("body: error_class, error_message",))
    for name in ("exception", "error"):
        kind, text = parse_error_value(fields.get(name))
        if kind or text:
            return Failure(kind, text, evidence=(f"body: {name}",))
    return None


def parse_error_value(value: object) -> tuple[str, str]:
    """Return the exception type and message from an error, which may be a string or an object."""
    if isinstance(value, dict):
        kind = next((get_text(value, name) for name in ("type", "class", "name", "code") if value.get(name)), "")
        return kind, get_text(value, "message" if "message" in value else "detail")
    return parse_exception_line(value[:LONGEST]) if isinstance(value, str) else ("", "")


def _read_origin(message: Message) -> Origin | None:
    return build_queue_origin(message.get_text(_QUEUE), message.routing_key)


LIBRARY: Final = Library(
    "Common names",
    marker_headers=(_QUEUE,),
    exception_headers=(
        *(b"x-exception-type", b"x-exception-fqcn", b"x-exception-class", b"exception_type", b"exception-class"),
        *(b"exception_class", b"error-type", b"error_type", b"RejectionReason"),
    ),
    message_headers=(
        *(b"exception_message", b"error-message", b"error_message", b"RejectionMessage", b"x-exception"),
        *(b"exception", b"x-error", b"error", b"x-failure-reason", b"failure-reason"),
    ),
    trace_headers=(b"traceback", b"x-traceback", b"stacktrace", b"x-error-stack"),
    failure_time_headers=(b"x-exception-timestamp", b"x-failed-at"),
    send_time_headers=(b"timestamp_in_ms",),
    read_origin=_read_origin,
    error_queue_suffixes=("_dlq", "-dlq", ".failed", ".dead"),
)
