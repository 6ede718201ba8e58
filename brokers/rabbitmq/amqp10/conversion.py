"""What RabbitMQ can convert between the two protocols, as measured on 4.0 and 4.3.

If it can't convert a message for a consumer, it closes that consumer's connection.
"""

import math
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.properties import decode_headers, get_original
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10 import sections as s
from brokers.rabbitmq.errors import BrokerError

_INTERNAL_ERROR: Final = 541
# Described values, decimals, characters and UUIDs.
_FOREIGN_TYPES: Final = frozenset({0x00, 0x74, 0x84, 0x94, 0x73, codec.UUID_CODE})
_FLOATS: Final = frozenset({0x72, 0x82})
# These have such a name if they don't fit in their 0-9-1 property.
_TOO_LONG: Final = frozenset({b"properties.content-type", b"properties.content-encoding"})
_ONLY_AMQP10: Final = frozenset(
    b"properties." + name
    for name in (b"to", b"subject", b"absolute-expiry-time", b"group-sequence", b"reply-to-group-id")
)


def is_conversion_error(error: BrokerError) -> bool:
    """RabbitMQ reports any crash of a channel in this way, so this is only a suspicion."""
    return error.status == _INTERNAL_ERROR


def is_unconvertible(properties: bytes) -> bool:
    """Return whether the other protocol may be unable to carry a message."""
    try:
        if original := get_original(properties):
            entries = s.list_entries(list(s.iter_sections(original)))
            return any(
                entry.name in _TOO_LONG if entry.section == s.PROPERTIES else _has_foreign_type(entry.value)
                for entry in entries
            )
        headers = decode_headers(properties) or ()
    except CodecError:
        return True
    return any(_has_decimal(field) or (field.tag == "V" and name.startswith(b"x-")) for name, field in headers)


def was_published_over_amqp10(properties: bytes) -> bool:
    """Return whether a 1.0 form has something that no conversion produces. Such a form is exact for every handler."""
    sections = list(s.iter_sections(get_original(properties)))
    if any(section.code in {s.SEQUENCE, s.VALUE, s.FOOTER} for section in sections):
        return True
    return any(entry.name in _ONLY_AMQP10 for entry in s.list_entries(sections)) or is_unconvertible(properties)


def _has_foreign_type(value: bytes, depth: int = 0) -> bool:
    code = value[0]
    if code in _FLOATS:
        return not math.isfinite(codec.decode(value))
    if code not in codec.LISTS and code not in codec.MAPS:
        return code in _FOREIGN_TYPES
    codec.check_depth(depth)
    items = codec.list_items(value)
    has_foreign_key = code in codec.MAPS and any(key[0] not in codec.TEXTS for key in items[::2])
    return has_foreign_key or any(_has_foreign_type(item, depth + 1) for item in items)


def _has_decimal(field: Field) -> bool:
    if field.tag == "F":
        return any(_has_decimal(member) for _, member in field.value)
    if field.tag == "A":
        return any(map(_has_decimal, field.value))
    return field.tag == "D"
