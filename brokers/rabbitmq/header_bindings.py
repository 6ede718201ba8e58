"""Which messages a binding of a headers exchange lets in. Pure; measured with every field type on 3.10, 4.0 and 4.3.

RabbitMQ compares values, not their types: an int8 equals an int64, a string equals bytes. The management API tells a
binding's arguments as JSON, so `told` brings a message's headers into the same form. What that JSON doesn't tell stays
unknown: the types of numbers within a table or array, and whether "undefined" is a text or an argument without a value.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.amqp.fields import Decimal, Field, Table
from brokers.rabbitmq.amqp.json_fields import text_to_json

# The management API's word for an argument without a value: the header only has to be there.
_VOID: Final = "undefined"
_WITH_X: Final = frozenset({"all-with-x", "any-with-x"})
_ANY: Final = frozenset({"any", "any-with-x"})


def as_api_json(headers: Table, *, old: bool) -> dict[str, Any]:
    """Return headers as the management API would tell them. `old`: up to 3.12, where the first of a name counts."""
    entries = reversed(headers) if old else headers
    return {name.decode(errors="replace"): _as_api_json(field, scale=1 if old else 1000) for name, field in entries}


def lets_in(arguments: Mapping[str, Any], headers: Mapping[str, Any] | None, *, old: bool) -> bool:
    """Tell whether a binding lets a message in; with unknown headers (None), whether it can let one in."""
    named = compared(arguments)
    every = requires_all(arguments)
    if headers is None:
        return every or bool(named)
    hits = (name in headers and same(value, headers[name], old=old) for name, value in named.items())
    return all(hits) if every else any(hits)


def requires_all(arguments: Mapping[str, Any]) -> bool:
    """Tell whether all of the arguments have to match, or one is enough."""
    return arguments.get("x-match", "all") not in _ANY


def compared(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments that are compared with headers."""
    with_x = arguments.get("x-match") in _WITH_X
    return {
        name: value for name, value in arguments.items() if name != "x-match" and (with_x or not name.startswith("x-"))
    }


def same(bound: Any, sent: Any, *, old: bool) -> bool:
    """Tell whether a header has the value that a binding asks for."""
    return bound is None or bound == _VOID or _equal(bound, sent, old=old)


def _as_api_json(field: Field, scale: int) -> Any:
    value = field.value
    if field.tag == "T":
        return value * scale  # since 3.13 a header's timestamp counts in milliseconds, a binding's in seconds
    if field.tag in {"S", "x"}:
        text = text_to_json(value)
        return text if isinstance(text, str) else f"Not UTF-8, base64 is: {text['base64']}"
    if field.tag == "A":
        return [_as_api_json(member, 1) for member in value]
    if field.tag == "F":
        return {name.decode(errors="replace"): _as_api_json(member, 1) for name, member in value}
    if isinstance(value, Decimal):
        return float(f"{value.scale}.{value.digits}")
    return _VOID if value is None else value


def _equal(bound: Any, sent: Any, *, old: bool) -> bool:
    if not bound and not sent and isinstance(bound, list | dict) and isinstance(sent, list | dict):
        return True  # an empty table is an empty array
    if old and _number(bound) and _number(sent):
        return bool(bound == sent)
    if type(bound) is not type(sent):
        return False
    if isinstance(bound, dict):
        return bound.keys() == sent.keys() and all(_equal(bound[name], sent[name], old=old) for name in bound)
    if isinstance(bound, list):
        return len(bound) == len(sent) and all(_equal(*pair, old=old) for pair in zip(bound, sent, strict=True))
    return bool(bound == sent)


def _number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
