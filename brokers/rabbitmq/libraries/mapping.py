"""Reads a failure from the headers and body fields that a user has named, for an application's own conventions."""

import re
from dataclasses import replace
from typing import Any, Final, NamedTuple

from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import Failure, build_queue_origin
from brokers.rabbitmq.libraries.generic import parse_error_value
from brokers.rabbitmq.libraries.traces import LONGEST, complete_failure

FIELD_PATH: Final = re.compile(r"(header|body)\.[^\s.](.*[^\s.])?")


class FieldPaths(NamedTuple):
    """Where an application records a failure, such as `header.x-reason` or `body.meta.queue`. Empty if not mapped."""

    error: str = ""
    trace: str = ""
    source_queue: str = ""
    group_by: str = ""


class MappedValues(NamedTuple):
    """What one message has at the mapped paths. These values override what Warren finds by itself."""

    failure: Failure = Failure()
    source_queue: str = ""
    group_by: str = ""

    def apply_to_failure(self, found: Failure) -> Failure:
        if not self.failure.evidence:
            return found
        own = complete_failure(self.failure._replace(trace=self.failure.trace or found.trace))
        if not (self.failure.exception or self.failure.message):
            own = own._replace(message=found.message or own.message)
        return found._replace(
            exception=own.exception or found.exception, message=own.message, trace=own.trace, evidence=own.evidence
        )

    def apply_to_origin(self, found: Origin | None, routing_key: bytes) -> Origin | None:
        if not self.source_queue:
            return found
        own = build_queue_origin(self.source_queue, found.routing_key if found else routing_key)
        return replace(found, queue=own.queue) if own and found and found.died else own or found


NOT_MAPPED: Final = MappedValues()


def read_mapped_values(paths: FieldPaths, properties: bytes, decoded_body: object) -> MappedValues:
    """Return a message's values at the mapped paths. A missing or unreadable value is empty."""
    try:
        headers = _convert_field(Field("F", decode_headers(properties) or ()))
    except CodecError:
        headers = {}
    error, trace, queue, group_by = (_find_value({"header": headers, "body": decoded_body}, path) for path in paths)
    kind, text = parse_error_value(error if isinstance(error, dict) else _format_value(error))
    trace = _format_value(trace)
    evidence = tuple(path for path, value in ((paths.error, kind or text), (paths.trace, trace)) if value)
    return MappedValues(Failure(kind, text, trace, evidence), _format_value(queue), _format_value(group_by)[:LONGEST])


def _convert_field(field: Field) -> Any:
    if field.tag == "F":
        return {name.decode(errors="replace"): _convert_field(value) for name, value in reversed(field.value)}
    if field.tag == "A":
        return [_convert_field(member) for member in field.value]
    return field.value.decode(errors="replace") if isinstance(field.value, bytes) else field.value


def _find_value(value: Any, path: str) -> Any:
    """Follow a dotted path through objects and arrays. A name can itself contain dots."""
    if isinstance(value, list):
        value = {str(index): member for index, member in enumerate(value)}
    if not isinstance(value, dict):
        return None
    if path in value:
        return value[path]
    name = max((name for name in value if path.startswith(f"{name}.")), key=len, default=None)
    return None if name is None else _find_value(value[name], path[len(name) + 1 :])


def _format_value(value: Any) -> str:
    if isinstance(value, list):
        return "\n".join(line for line in value if isinstance(line, str))
    return "" if value is None or isinstance(value, dict) else str(value)
