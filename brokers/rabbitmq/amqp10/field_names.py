"""Lists the fields of a message that was read over AMQP 1.0, with that protocol's names and types."""

import datetime as dt
from typing import Final, NamedTuple

from brokers.rabbitmq.amqp import fields
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import decode_properties
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10 import sections as s
from brokers.rabbitmq.amqp10.values import to_text

_TYPES: Final = {
    "described": (0x00,),
    "null": (0x40,),
    "boolean": (0x41, 0x42, 0x56),
    "ubyte": (0x50,),
    "ushort": (0x60,),
    "uint": (0x43, 0x52, 0x70),
    "ulong": (0x44, 0x53, 0x80),
    "byte": (0x51,),
    "short": (0x61,),
    "int": (0x54, 0x71),
    "long": (0x55, 0x81),
    "float": (0x72,),
    "double": (0x82,),
    "decimal": (0x74, 0x84, 0x94),
    "char": (0x73,),
    "timestamp": (0x83,),
    "uuid": (0x98,),
    "binary": (0xA0, 0xB0),
    "string": (0xA1, 0xB1),
    "symbol": (0xA3, 0xB3),
    "list": (0x45, 0xC0, 0xD0),
    "map": (0xC1, 0xD1),
    "array": (0xE0, 0xF0),
}
_TYPE_NAMES: Final = {code: name for name, codes in _TYPES.items() for code in codes}


class NamedField(NamedTuple):
    """`section` is `header`, or one of `SECTION_NAMES`."""

    section: str
    name: str
    type: str
    value: Field


def list_named_fields(properties: bytes) -> list[NamedField]:
    """Raises CodecError."""
    decoded = decode_properties(properties)
    found = [NamedField("header", "durable", "boolean", Field("t", decoded.delivery_mode == 2))]
    if decoded.priority is not None:
        found.append(NamedField("header", "priority", "ubyte", Field("B", decoded.priority)))
    if decoded.expiration is not None:
        found.append(NamedField("header", "ttl", "uint", Field("S", decoded.expiration)))
    for code, key, value, _, field in s.list_entries(list(s.iter_sections(decoded.amqp10 or b""))):
        name = s.PROPERTY_LIST[key[0]].name if code == s.PROPERTIES else to_text(key)
        shown = _format_timestamp(codec.decode(value)) if value[0] == codec.TIMESTAMP else fields.decode_value(field)
        kind = _TYPE_NAMES.get(value[0], "unknown")
        found.append(NamedField(s.SECTION_NAMES[code].decode(), name.decode(errors="replace"), kind, shown))
    return found


def _format_timestamp(time_ms: int) -> Field:
    try:
        time = dt.datetime.fromtimestamp(0, dt.UTC) + dt.timedelta(milliseconds=time_ms)
    except OverflowError:
        return Field("l", int(time_ms))
    return Field("S", time.isoformat(timespec="milliseconds").encode())
