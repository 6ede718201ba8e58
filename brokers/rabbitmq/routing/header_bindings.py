"""Matches messages against the bindings of a headers exchange, as RabbitMQ 3.10 to 4.3 do.

RabbitMQ compares values rather than their AMQP types. For example, an int8 can equal an int64, and a string can equal a
byte array.

The management API only provides binding arguments as JSON, so message headers are converted to JSON for the comparison.
This loses some detail: nested numbers have no AMQP type, and a void argument can't be distinguished from the string
"undefined".
"""

from collections.abc import Mapping
from typing import Any, Final

from brokers.rabbitmq.amqp.fields import Decimal, Field, Table
from brokers.rabbitmq.amqp.json_fields import text_to_json

# How the management API shows a void argument, which only requires the header to be present.
_VOID: Final = "undefined"
_WITH_X: Final = frozenset({"all-with-x", "any-with-x"})
_ANY: Final = frozenset({"any", "any-with-x"})


def headers_to_api_json(headers: Table, *, old: bool) -> dict[str, Any]:
    """Convert a message's AMQP headers to JSON values that can be compared with binding arguments.

    Pass `old=True` for RabbitMQ 3.12 and earlier, which use a repeated header's first value instead of the last.
    """
    entries = reversed(headers) if old else headers
    return {
        name.decode(errors="replace"): _field_to_api_json(field, scale=1 if old else 1000) for name, field in entries
    }


def does_binding_match_headers(arguments: Mapping[str, Any], headers: Mapping[str, Any] | None, *, old: bool) -> bool:
    """Return whether a binding matches a message's headers or, if `headers` is None, can match any message."""
    named = get_arguments_to_match(arguments)
    every = must_match_all_headers(arguments)
    if headers is None:
        return every or bool(named)
    hits = (
        name in headers and does_header_match_argument(value, headers[name], old=old) for name, value in named.items()
    )
    return all(hits) if every else any(hits)


def must_match_all_headers(arguments: Mapping[str, Any]) -> bool:
    """Return whether a binding requires all of its arguments to match, rather than any one."""
    return arguments.get("x-match", "all") not in _ANY


def get_arguments_to_match(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the binding arguments that are compared with a message's headers."""
    with_x = arguments.get("x-match") in _WITH_X
    return {
        name: value for name, value in arguments.items() if name != "x-match" and (with_x or not name.startswith("x-"))
    }


def does_header_match_argument(bound: Any, sent: Any, *, old: bool) -> bool:
    return bound is None or bound == _VOID or _are_header_values_equal(bound, sent, old=old)


def _field_to_api_json(field: Field, scale: int) -> Any:
    value = field.value
    if field.tag == "T":
        return value * scale  # Since 3.13, a header's timestamp is compared in milliseconds and a binding's in seconds.
    if field.tag in {"S", "x"}:
        text = text_to_json(value)
        return text if isinstance(text, str) else f"Not UTF-8, base64 is: {text['base64']}"
    if field.tag == "A":
        return [_field_to_api_json(member, 1) for member in value]
    if field.tag == "F":
        return {name.decode(errors="replace"): _field_to_api_json(member, 1) for name, member in value}
    if isinstance(value, Decimal):
        return float(f"{value.scale}.{value.digits}")
    return _VOID if value is None else value


def _are_header_values_equal(bound: Any, sent: Any, *, old: bool) -> bool:
    if not bound and not sent and isinstance(bound, list | dict) and isinstance(sent, list | dict):
        return True  # an empty table equals an empty array
    if old and _is_number(bound) and _is_number(sent):
        return bool(bound == sent)
    if type(bound) is not type(sent):
        return False
    if isinstance(bound, dict):
        return bound.keys() == sent.keys() and all(
            _are_header_values_equal(bound[name], sent[name], old=old) for name in bound
        )
    if isinstance(bound, list):
        return len(bound) == len(sent) and all(
            _are_header_values_equal(*pair, old=old) for pair in zip(bound, sent, strict=True)
        )
    return bool(bound == sent)


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
