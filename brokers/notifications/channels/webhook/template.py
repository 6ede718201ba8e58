"""Renders a webhook's body from the default payload or a custom JSON template.

Variables are substituted after the template is parsed, so a value such as a queue name can't inject JSON. Templates
have no loops or conditions, so rendering is always fast.
"""

import datetime as dt
import json
import re
from collections.abc import Mapping
from typing import Any

import msgspec

from brokers.notifications.message import Message

type Value = str | int | float | dict[str, str]

FIELDS = (
    "title",
    "text",
    "status",
    "severity",
    "rule",
    "broker",
    "count",
    "note",
    "advice",
    "team",
    "runbook",
    "labels",
    "labels.NAME",
    "link",
    "at",
    "key",
)
_FIELD = re.compile(r"\{\{([^{}]{0,120})\}\}")
# The maximum body size. A template that repeats `text` a thousand times is a mistake.
_LONGEST = 256 * 1024
_DEEPEST = 30
_TOO_DEEP = f"The JSON is nested more than {_DEEPEST} levels deep."


def render_body(template: str, message: Message, key: str) -> bytes:
    """Return the JSON body for a message. Raises ValueError if the template is invalid."""
    if template:
        document = _render_value(_parse_template(template), _build_variables(message, key))
    else:
        document = build_default_payload(message, key)
    try:
        content = json.dumps(document, allow_nan=False).encode()
    except ValueError:
        raise ValueError("The template contains a number that is not valid in JSON.") from None
    if len(content) > _LONGEST:
        raise ValueError(f"The template produces a payload larger than {_LONGEST // 1024} kB.")
    return content


def build_default_payload(message: Message, key: str) -> dict[str, Any]:
    # Only Alertmanager needs the former names.
    current = [msgspec.structs.replace(one, first_rule="", first_broker="") for one in message.objects]
    objects = [_format_object_timestamps(fields) for fields in msgspec.to_builtins(current)]
    return {**_build_variables(message, key), "objects": objects}


def get_template_error(template: str) -> str:
    """Return an error message if the template is invalid, or an empty string."""
    try:
        render_body(template, Message("test", "Test", 0, ("x" * 2000,)), "")
    except ValueError as error:
        return str(error)
    return ""


def _parse_template(template: str) -> Any:
    try:
        return json.loads(template)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    except ValueError as error:
        where = f" at line {error.lineno}, column {error.colno}" if isinstance(error, json.JSONDecodeError) else ""
        raise ValueError(
            f'Invalid JSON{where}. Put quotation marks around variables, as in {{"text": "{{{{title}}}}"}}.'
        ) from None


def _build_variables(message: Message, key: str) -> dict[str, Value]:
    copied = {name: getattr(message, name) for name in FIELDS if hasattr(message, name)}
    return copied | {"at": _format_timestamp(message.at_ms), "key": key}


def _format_object_timestamps(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Convert an object's timestamps to ISO 8601 strings, as in Warren's API."""
    return {
        name.removesuffix("_ms"): _format_timestamp(value) if name.endswith("_ms") else value
        for name, value in fields.items()
    }


def _format_timestamp(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _render_value(value: Any, values: Mapping[str, Value], depth: int = 1) -> Any:
    if depth > _DEEPEST:
        raise ValueError(_TOO_DEEP)
    if isinstance(value, dict):
        return {_render_string(name, values): _render_value(item, values, depth + 1) for name, item in value.items()}
    if isinstance(value, list):
        return [_render_value(item, values, depth + 1) for item in value]
    if not isinstance(value, str):
        return value
    alone = _FIELD.fullmatch(value)
    # A variable that is the whole string keeps its type, so "{{count}}" becomes a number.
    return _look_up_variable(alone, values) if alone else _render_string(value, values)


def _render_string(text: str, values: Mapping[str, Value]) -> str:
    return _FIELD.sub(lambda match: _format_value(_look_up_variable(match, values)), text)


def _format_value(value: Value) -> str:
    return ", ".join(f"{name}={text}" for name, text in value.items()) if isinstance(value, dict) else str(value)


def _look_up_variable(match: re.Match[str], values: Mapping[str, Value]) -> Value:
    name = match[1].strip()
    group, _, label = name.partition(".")
    if label and isinstance(labels := values.get(group), dict):
        return labels.get(label, "")
    if name not in values:
        raise ValueError(f"Unknown variable {{{{{name}}}}}. Use one of: {', '.join(FIELDS)}.")
    return values[name]
