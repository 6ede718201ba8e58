"""Converts header fields to and from JSON, such as `{"type": "int32", "value": 3}`, without loss."""

import base64
import binascii
import math
import re
import struct
from collections.abc import Mapping, Sequence
from typing import Any, Final

from brokers.rabbitmq.amqp.fields import DEEPEST, Decimal, Field, Table

# The JSON name of each type. RabbitMQ reads `L` as `l` and writes both as `l`, so `L` is rare and has no longer name.
TYPES: Final = {
    "t": "bool",
    "b": "int8",
    "B": "uint8",
    "s": "int16",
    "u": "uint16",
    "I": "int32",
    "i": "uint32",
    "l": "int64",
    "L": "L",
    "f": "float",
    "d": "double",
    "D": "decimal",
    "S": "string",
    "A": "array",
    "T": "timestamp",
    "F": "table",
    "V": "void",
    "x": "bytes",
}
# Aliases accepted on input: the type names in RabbitMQ's source and management UI. Type codes are accepted too.
_ALSO: Final = {
    "boolean": "t",
    "byte": "b",
    "unsignedbyte": "B",
    "short": "s",
    "unsignedshort": "u",
    "signedint": "I",
    "unsignedint": "i",
    "long": "l",
    "uint64": "l",  # RabbitMQ has no uint64, so use its signed type
    "longstr": "S",
    "binary": "x",
}
_TAGS: Final = {name: tag for tag, name in TYPES.items()} | _ALSO | {tag: tag for tag in TYPES}
_INTEGERS: Final = {
    "b": (-(2**7), 2**7 - 1),
    "B": (0, 2**8 - 1),
    "s": (-(2**15), 2**15 - 1),
    "u": (0, 2**16 - 1),
    "I": (-(2**31), 2**31 - 1),
    "i": (0, 2**32 - 1),
    "l": (-(2**63), 2**63 - 1),
    "L": (-(2**63), 2**63 - 1),
    "T": (0, 2**64 - 1),
}
_DECIMAL: Final = re.compile(r"([0-9]{1,200})(?:\.([0-9]{1,255}))?", re.ASCII)
_FLOAT: Final = struct.Struct(">f")


class InvalidMessageError(ValueError):
    """A JSON value is not a valid message. The error message names the invalid field."""


def text_to_json(value: bytes) -> str | dict[str, str]:
    """Return the bytes as a string, or as `{"base64": …}` if they are not valid UTF-8."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def text_from_json(value: object, where: str) -> bytes:
    """Convert a string or `{"base64": …}` to bytes. Raises `InvalidMessageError`, which names the field `where`."""
    if isinstance(value, str):
        try:
            return value.encode()
        except UnicodeEncodeError as error:
            raise InvalidMessageError(f"{where} contains an incomplete character (a lone surrogate).") from error
    if isinstance(value, Mapping) and value.keys() == {"base64"} and isinstance(value["base64"], str):
        try:
            return base64.b64decode(value["base64"], validate=True)
        except (binascii.Error, ValueError) as error:
            raise InvalidMessageError(f"{where} is not valid base64.") from error
    raise InvalidMessageError(f'{where} must be text, or {{"base64": "…"}} for bytes that are not UTF-8.')


def table_to_json(table: Table) -> dict[str, Any] | list[dict[str, Any]]:
    """Convert a field table to a JSON object keyed by field name.

    If a name is repeated or isn't valid UTF-8, the result is a list of objects with name, type and value instead.
    """
    by_name: dict[str, Any] = {}
    for name, field in table:
        try:
            by_name[name.decode()] = field_to_json(field)
        except UnicodeDecodeError:
            break
    if len(by_name) == len(table):
        return by_name
    return [{"name": text_to_json(name), **field_to_json(field)} for name, field in table]


def field_to_json(field: Field) -> dict[str, Any]:
    """Convert a field to `{"type": …, "value": …}`."""
    return {"type": TYPES[field.tag], "value": _value_to_json(field.tag, field.value)}


def table_from_json(value: object, where: str, depth: int = 1) -> Table:
    """Convert a JSON object or list to a field table. Raises `InvalidMessageError`."""
    if depth > DEEPEST:
        raise InvalidMessageError(f"{where:.80} is nested deeper than {DEEPEST} levels.")
    if isinstance(value, Mapping):
        pairs = [(text_from_json(name, where), member, f"{where}.{name}") for name, member in value.items()]
    elif isinstance(value, list):
        pairs = [_parse_named_entry(member, f"{where}[{place}]") for place, member in enumerate(value)]
    else:
        raise InvalidMessageError(f"{where} must be a JSON object, or a list of objects with name, type and value.")
    return tuple(
        (name, _check_name_length(name, field_from_json(member, place, depth), place)) for name, member, place in pairs
    )


def field_from_json(value: object, where: str, depth: int = 1) -> Field:
    """Convert `{"type": …, "value": …}` or a plain JSON value to a field. Raises `InvalidMessageError`.

    The type of a plain value is inferred. Integers become int32 or int64, other numbers become double, null becomes
    void, lists become arrays, and objects become tables. An object is typed only if its `type` names an AMQP type.
    """
    if not isinstance(value, Mapping) or (tag := _find_declared_tag(value)) is None:
        return _infer_field_from_json(value, where, depth)
    return Field(tag, _value_from_json(tag, value.get("value"), where, depth))


def _find_declared_tag(value: Mapping[str, object]) -> str | None:
    """Return the type code of `{"type": …, "value": …}`, or None if the object is an application's own table."""
    name = value.get("type")
    tag = _TAGS.get(name) if isinstance(name, str) else None
    is_void = tag == "V" and len(value) == 1
    return tag if is_void or value.keys() == {"type", "value"} else None


def _infer_field_from_json(value: object, where: str, depth: int) -> Field:
    if value is None:
        return Field("V", None)
    if isinstance(value, bool):
        return Field("t", value)
    if isinstance(value, int):
        tag = "I" if -(2**31) <= value < 2**31 else "l"
        return Field(tag, _parse_integer(tag, value, where))
    if isinstance(value, float):
        return Field("d", _parse_float("d", value, where))
    if isinstance(value, list):
        return Field("A", _parse_array(value, where, depth))
    if isinstance(value, Mapping) and value.keys() != {"base64"}:
        return Field("F", table_from_json(value, where, depth + 1))
    return Field("S", text_from_json(value, where))


def _value_to_json(tag: str, value: Any) -> Any:
    if tag in ("S", "x"):
        return text_to_json(value)
    if tag in ("f", "d"):
        return _float_to_json(tag, value)
    if tag == "D":
        return str(value)
    if tag == "A":
        return [field_to_json(member) for member in value]
    if tag == "F":
        return table_to_json(value)
    return value


def _value_from_json(tag: str, value: Any, where: str, depth: int) -> Any:
    if tag in ("S", "x"):
        return text_from_json(value, where)
    if tag in _INTEGERS:
        return _parse_integer(tag, value, where)
    if tag in ("f", "d"):
        return _parse_float(tag, value, where)
    if tag == "A":
        return _parse_array(value, where, depth)
    if tag == "F":
        return table_from_json(value, where, depth + 1)
    if tag == "D":
        return _parse_decimal(value, where)
    if tag == "V":
        if value is not None:
            raise InvalidMessageError(f"{where} has the type void, so it can't have a value.")
        return None
    if isinstance(value, bool) or (isinstance(value, int) and 2 <= value < 256):
        return value
    raise InvalidMessageError(f"{where} must be true or false.")


def _parse_integer(tag: str, value: object, where: str) -> int:
    least, most = _INTEGERS[tag]
    if isinstance(value, bool) or not isinstance(value, int):
        raise InvalidMessageError(f"{where} must be a whole number.")
    if not least <= value <= most:
        raise InvalidMessageError(f"{where} is {str(value)[:40]}, but {TYPES[tag]} must be between {least} and {most}.")
    return value


def _float_to_json(tag: str, value: float) -> float | str:
    """Return the fewest digits that preserve the exact value. NaN and infinity are strings, as JSON lacks them."""
    if math.isfinite(value):
        return _round_float32_to_fewest_digits(value) if tag == "f" else value
    return str(value)


def _round_float32_to_fewest_digits(value: float) -> float:
    packed = _FLOAT.pack(value)
    for digits in range(6, 9):
        short = float(f"{value:.{digits}g}")
        if abs(short) < 3.4e38 and _FLOAT.pack(short) == packed:
            return short
    return value


def _parse_float(tag: str, value: object, where: str) -> float:
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise InvalidMessageError(f"{where} must be a number.")
    try:
        number = float(value)
        if not math.isfinite(number):
            raise InvalidMessageError(f"{where} is {number}, but RabbitMQ does not accept NaN or infinity.")
        return float(_FLOAT.unpack(_FLOAT.pack(number))[0]) if tag == "f" else number
    except OverflowError as error:
        raise InvalidMessageError(f"{where} is too large for the type {TYPES[tag]}.") from error


def _parse_decimal(value: object, where: str) -> Decimal:
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        value = str(value)
    match = _DECIMAL.fullmatch(value) if isinstance(value, str) else None
    if match:
        fraction = match[2] or ""
        digits = int(match[1] + fraction)
        if digits < 2**32:
            return Decimal(len(fraction), digits)
    raise InvalidMessageError(
        f'{where} must be a non-negative decimal such as "1.20". Without the decimal point, it must be below '
        "4294967296."
    )


def _parse_array(value: object, where: str, depth: int) -> tuple[Field, ...]:
    if depth >= DEEPEST:
        raise InvalidMessageError(f"{where:.80} is nested deeper than {DEEPEST} levels.")
    if isinstance(value, str) or not isinstance(value, Sequence):
        raise InvalidMessageError(f"{where} must be a list.")
    return tuple(field_from_json(member, f"{where}[{place}]", depth + 1) for place, member in enumerate(value))


def _parse_named_entry(value: object, where: str) -> tuple[bytes, object, str]:
    if not isinstance(value, Mapping) or "name" not in value or not value.keys() <= {"name", "type", "value"}:
        raise InvalidMessageError(f"{where} must be an object with name, type and value.")
    name = text_from_json(value["name"], f"{where}.name")
    rest = {key: member for key, member in value.items() if key != "name"}
    if "type" not in rest:
        return name, rest.get("value"), where
    typed = {"value": None} | rest
    if _find_declared_tag(typed) is None:
        types = ", ".join(known for known in TYPES.values() if len(known) > 1)
        raise InvalidMessageError(f"{where} has the unknown type {rest['type']!r:.40}. Known types: {types}.")
    return name, typed, where


def _check_name_length(name: bytes, field: Field, where: str) -> Field:
    if len(name) > 255:
        raise InvalidMessageError(f"{where:.80} has a name of {len(name)} bytes; AMQP allows 255.")
    return field
