"""Splits an AMQP 1.0 message into its sections, and names each field as a 0-9-1 property or header."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.values import encode_sized, to_field, to_text
from brokers.rabbitmq.dead_letters.deaths import DEATH_HEADERS

HEADER, DELIVERY_ANNOTATIONS, ANNOTATIONS, PROPERTIES, APPLICATION, DATA, SEQUENCE, VALUE, FOOTER = range(0x70, 0x79)
BODIES: Final = frozenset({DATA, SEQUENCE, VALUE})
SECTION_NAMES: Final = {
    ANNOTATIONS: b"message-annotations",
    PROPERTIES: b"properties",
    APPLICATION: b"application-properties",
    FOOTER: b"footer",
}
_SYMBOLS: Final = (
    *("header:list", "delivery-annotations:map", "message-annotations:map", "properties:list"),
    *("application-properties:map", "data:binary", "amqp-sequence:list", "amqp-value:*", "footer:map"),
)
_CODES_BY_DESCRIPTOR: Final[dict[str, int]] = {
    descriptor: code for code, name in enumerate(_SYMBOLS, HEADER) for descriptor in (str(code), f"amqp:{name}")
}
# Where RabbitMQ puts the `type` of a 0-9-1 message.
_TYPE: Final = ANNOTATIONS, b"x-basic-type"
_PREFIXES: Final = tuple(name + b"." for name in SECTION_NAMES.values())
_ADDED_BY_BROKER: Final = DEATH_HEADERS | {b"x-opt-deaths", b"x-stream-offset", b"x-cc", b"CC", b"BCC"}


class Property(NamedTuple):
    """A field of the properties section. `counterpart` is the 0-9-1 property that shows it, if the value fits."""

    name: bytes
    code: int
    counterpart: str = ""


PROPERTY_LIST: Final = (
    Property(b"message-id", codec.STRING, "message_id"),
    Property(b"user-id", codec.BINARY, "user_id"),
    Property(b"to", codec.STRING),
    Property(b"subject", codec.STRING),
    Property(b"reply-to", codec.STRING, "reply_to"),
    Property(b"correlation-id", codec.STRING, "correlation_id"),
    Property(b"content-type", codec.SYMBOL, "content_type"),
    Property(b"content-encoding", codec.SYMBOL, "content_encoding"),
    Property(b"absolute-expiry-time", codec.TIMESTAMP),
    Property(b"creation-time", codec.TIMESTAMP, "timestamp"),
    Property(b"group-id", codec.STRING),
    Property(b"group-sequence", 0x70),
    Property(b"reply-to-group-id", codec.STRING),
)


class Section(NamedTuple):
    code: int
    descriptor: bytes
    value: bytes


# Stands in for a body that stays encoded. Any other body leaves its section among the opaque bytes, empty.
ENCODED_PLACEHOLDER: Final = Section(SEQUENCE, b"\x00\x53\x76", b"\x45")


class Entry(NamedTuple):
    """One field, encoded in both protocols.

    `key` is a map key, or a property's index as one byte. `name` is a str for a 0-9-1 property, and bytes for a header.
    """

    section: int
    key: bytes
    value: bytes
    name: str | bytes
    field: bytes


def iter_sections(payload: bytes) -> Iterator[Section]:
    """Raises CodecError."""
    at = 0
    while at < len(payload):
        if payload[at]:
            raise CodecError("An AMQP 1.0 section has no descriptor.")
        is_short = payload[at + 1 : at + 2] == b"\x53"
        middle = at + 3 if is_short else codec.find_end(payload, at + 1)
        end = codec.find_end(payload, middle)
        code = payload[at + 2] if is_short else _CODES_BY_DESCRIPTOR.get(str(codec.decode(payload[at + 1 : middle])), 0)
        if not HEADER <= code <= FOOTER:
            raise CodecError("The AMQP 1.0 message has an unknown section.")
        yield Section(code, payload[at:middle], payload[middle:end])
        at = end


def describe(code: int, value: bytes) -> bytes:
    """Encode a section."""
    return b"\x00\x53%c%b" % (code, value)


@lru_cache(maxsize=1024)
def is_transient(name: bytes) -> bool:
    """Return whether RabbitMQ or Warren adds this annotation, so that it is no part of the publisher's message."""
    return name in _ADDED_BY_BROKER or name.startswith(b"x-warren-")


def list_entries(sections: list[Section]) -> list[Entry]:
    """Return the fields of all sections but the header and the body. Raises CodecError."""
    entries: list[Entry] = []
    annotated = set()
    for code, _, value in sections:
        if code == PROPERTIES:
            items = enumerate(codec.list_items(value)[: len(PROPERTY_LIST)])
            entries += [_name_property(index, item) for index, item in items if item != codec.NULL]
        elif code in SECTION_NAMES:
            for key, item in iter_pairs(value):
                name = to_text(key)
                if (code, name) == _TYPE and item[0] == codec.STRING and ENCODED_PLACEHOLDER not in sections:
                    entries.append(Entry(code, key, item, "type", to_field(item)))
                    continue
                if code == ANNOTATIONS:
                    annotated.add(name)
                    is_plain = name.startswith(b"x-")
                else:
                    is_plain = code == APPLICATION and name not in annotated and not _is_reserved(name)
                name = name if is_plain else b"%b.%b" % (SECTION_NAMES[code], name)
                entries.append(Entry(code, key, item, name[:255], _show_value(item)))
    return entries


def iter_pairs(encoded_map: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Raises CodecError."""
    if encoded_map[0] in codec.LISTS:
        raise CodecError("An AMQP 1.0 section is no map.")
    items = codec.list_items(encoded_map)
    return zip(items[::2], items[1::2], strict=True)


def locate(name: str | bytes) -> tuple[int, bytes, int] | None:
    """Return the section, key and format code for a new 0-9-1 property or header. None if it has no counterpart."""
    for index, one in enumerate(PROPERTY_LIST):
        if name in (one.counterpart, b"properties." + one.name):
            return PROPERTIES, bytes([index]), one.code
    if isinstance(name, str):
        return None
    code = ANNOTATIONS if name.startswith(b"x-") else APPLICATION
    for section in (APPLICATION, FOOTER):
        if name.startswith(prefix := SECTION_NAMES[section] + b"."):
            code = section
            name = name.removeprefix(prefix)
            break
    return code, codec.encode_bytes(codec.STRING if code == APPLICATION else codec.SYMBOL, name), codec.STRING


def _is_reserved(name: bytes) -> bool:
    return is_transient(name) or name.startswith(_PREFIXES)


def _name_property(index: int, value: bytes) -> Entry:
    name, _, counterpart = PROPERTY_LIST[index]
    key = bytes([index])
    if counterpart not in {"", "timestamp"} and len(text := to_text(value)) <= 255:
        return Entry(PROPERTIES, key, value, counterpart, encode_sized(b"S", text))
    field = _show_value(value)
    is_time = counterpart == "timestamp" and field.startswith(b"T")
    return Entry(PROPERTIES, key, value, counterpart if is_time else b"properties." + name, field)


def _show_value(value: bytes) -> bytes:
    try:
        return to_field(value)
    except CodecError:
        return encode_sized(b"x", value)
