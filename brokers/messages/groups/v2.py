"""Groups failed messages by cause (version 2).

This version adds support for Symfony envelopes and binary bodies. If version 1 can find a message's cause, both
versions give the message the same group key.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec

from brokers.libraries.symfony import read_envelope
from brokers.messages.groups import grouping, v1_causes
from brokers.messages.groups.grouping import Group
from brokers.messages.groups.v1_causes import Cause

VERSION: Final = 2
_LONGEST: Final = 500
# The top-level fields in which `v1_causes.parse_body_cause` looks for a cause.
_CAUSE_FIELDS: Final = (
    *("Exception", "Queue", "BasicProperties", "options", "actor_name", "traceback", "exception", "error"),
    *("error_class", "error_message", "exceptionClass", "exceptionMessage"),
)


def compute_group(properties: bytes, body: bytes, decoded: object = None) -> Group:
    """Determine why a message failed, and return the group of messages with that cause.

    If the body is in a format other than JSON, pass its decoded value as `decoded`.
    """
    found = grouping.compute_group(properties, body)
    cause = (
        None if found.evidence else _read_cause_from_symfony_envelope(body) or _read_cause_from_decoded_body(decoded)
    )
    if cause is None:
        return _mark_as_republished(found) if found.evidence and not found.reason else found
    found = grouping.build_failure_group(
        found.source_queue or cause.source_queue[:_LONGEST],
        found.reason,
        found.message_type or cause.message_type[:_LONGEST],
        cause.exception[:_LONGEST],
        grouping.normalize_exception_text(cause.message),
        cause.evidence,
    )
    return found if found.reason else _mark_as_republished(found)


def encode_error_fields(decoded: object) -> bytes:
    """Return a decoded body's failure-related fields as JSON, or empty bytes if it has none."""
    if not isinstance(decoded, dict):
        return b""
    fields = {name: decoded[name] for name in _CAUSE_FIELDS if name in decoded}
    try:
        return msgspec.json.encode(fields, enc_hook=str) if fields else b""
    except (TypeError, ValueError, OverflowError, RecursionError):  # keys or text that JSON can't represent
        return b""


def _read_cause_from_symfony_envelope(body: bytes) -> Cause | None:
    envelope = read_envelope(body)
    if envelope is None or not envelope.exception:
        return None
    evidence = ("body: ErrorDetailsStamp",)
    return Cause(envelope.exception, envelope.message, evidence, envelope.transport, envelope.message_type)


def _read_cause_from_decoded_body(decoded: object) -> Cause | None:
    fields = encode_error_fields(decoded)
    return v1_causes.parse_body_cause(fields) if fields else None


def _mark_as_republished(found: Group) -> Group:
    """Return the group with "republished by its consumer" in its description."""
    parts = (found.source_queue, found.message_type, "republished by its consumer")
    return replace(found, detail=" · ".join(filter(None, parts)))
