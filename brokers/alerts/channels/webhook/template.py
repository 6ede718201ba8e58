"""The body of a webhook: everything that is known, or a person's own JSON with fields in its texts.

Fields are put into texts that are JSON already, so that no name of a queue can change the body's form; and nothing is
computed, so that no template can run for long.
"""

from __future__ import annotations

import datetime as dt
import json
import re
from collections.abc import Mapping
from typing import Any, TypeAlias

import msgspec

from brokers.alerts.message import Message

Value: TypeAlias = str | int | float

FIELDS = ("title", "text", "status", "severity", "rule", "broker", "count", "note", "link", "at", "key")
_FIELD = re.compile(r"\{\{([^{}]{0,60})\}\}")
# How much longer than the template a body may be: a template that names `text` a thousand times is a mistake.
_LONGEST = 256 * 1024
_DEEPEST = 30


def body(template: str, message: Message, key: str) -> bytes:
    """Return the body for a message. Raises ValueError with a sentence."""
    values = _values(message, key)
    if template:
        document = _filled(_read(template), values)
    else:
        document = {**values, "objects": [_object(fields) for fields in msgspec.to_builtins(message.objects)]}
    try:
        content = json.dumps(document, allow_nan=False).encode()
    except ValueError:
        raise ValueError("The template contains a number that is not valid in JSON.") from None
    if len(content) > _LONGEST:
        raise ValueError(f"The template produces a payload larger than {_LONGEST // 1024} kB.")
    return content


def template_problem(template: str) -> str:
    """Say why a template can't be used; empty where it can."""
    try:
        body(template, Message("test", "Test", 0, ("x" * 2000,)), "")
    except ValueError as error:
        return str(error)
    return ""


def _read(template: str) -> Any:
    try:
        read = json.loads(template)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    except ValueError as error:
        where = f" at line {error.lineno}, column {error.colno}" if isinstance(error, json.JSONDecodeError) else ""
        raise ValueError(
            f'Invalid JSON{where}. Put quotation marks around variables, as in {{"text": "{{{{title}}}}"}}.'
        ) from None
    if _depth(read) > _DEEPEST:
        raise ValueError(_TOO_DEEP)
    return read


_TOO_DEEP = f"The JSON is nested more than {_DEEPEST} levels deep."


def _values(message: Message, key: str) -> dict[str, Value]:
    return {
        "title": message.title,
        "text": message.text,
        "status": message.status,
        "severity": message.severity,
        "rule": message.rule,
        "broker": message.broker,
        "count": message.count,
        "note": message.note,
        "link": message.link,
        "at": _time(message.at_ms),
        "key": key,
    }


def _object(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Times as text, as everywhere in our API."""
    return {name.removesuffix("_ms"): _time(value) if name.endswith("_ms") else value for name, value in fields.items()}


def _time(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _filled(value: Any, values: Mapping[str, Value]) -> Any:
    if isinstance(value, dict):
        return {_text(name, values): _filled(item, values) for name, item in value.items()}
    if isinstance(value, list):
        return [_filled(item, values) for item in value]
    if not isinstance(value, str):
        return value
    alone = _FIELD.fullmatch(value)
    # A field that stands alone keeps its type: "{{count}}" is a number.
    return _field(alone, values) if alone else _text(value, values)


def _text(text: str, values: Mapping[str, Value]) -> str:
    return _FIELD.sub(lambda match: str(_field(match, values)), text)


def _field(match: re.Match[str], values: Mapping[str, Value]) -> Value:
    name = match[1].strip()
    if name not in values:
        raise ValueError(f"Unknown variable {{{{{name}}}}}. Use one of: {', '.join(FIELDS)}.")
    return values[name]


def _depth(value: Any) -> int:
    deepest, level = 0, [value]
    while level and deepest <= _DEEPEST:
        deepest += 1
        level = [
            item
            for parent in level
            if isinstance(parent, dict | list)
            for item in (parent.values() if isinstance(parent, dict) else parent)
        ]
    return deepest
