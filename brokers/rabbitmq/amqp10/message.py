"""Gives an AMQP 1.0 message the shape of a 0-9-1 message, so that the rest of Warren needs no second code path.

Each field becomes a property or a header. The publisher's sections are also kept as opaque bytes, in the
property `amqp10`. Publishing sends those bytes, and rebuilds only a section whose fields were changed or masked.
"""

import re
from collections import defaultdict, deque
from functools import lru_cache
from typing import Final

from brokers.rabbitmq.amqp import fields
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field, encode_header_name
from brokers.rabbitmq.amqp.properties import get_original, join_properties, replace_original, split_properties
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10 import sections as s
from brokers.rabbitmq.amqp10.sections import Section
from brokers.rabbitmq.amqp10.values import encode_sized, from_field, to_field, to_text
from brokers.rabbitmq.dead_letters.deaths import DEATH

# The `type` of a message whose body consists of encoded sections. RabbitMQ's own conversion uses it too.
ENCODED_BODY: Final = b"amqp-1.0"
_PLAIN_BODIES: Final = frozenset({codec.BINARY, codec.STRING, codec.BINARY + codec.WIDE, codec.STRING + codec.WIDE})
_ROUTE: Final = (b"x-exchange", b"x-routing-key")
_EMPTY: Final = codec.encode("")
_DEATH_TIME: Final = re.compile(rb"(?<=st-time\x83).{8}", re.DOTALL)


def read_payload(tag: int, payload: bytes) -> Delivery:
    """Convert a delivery. Sections that Warren can't read become the body, so nothing is lost."""
    message = Delivery(tag, False, b"", b"")
    values: dict[str, bytes] = {}
    headers = b""
    kept: list[Section] = []
    start = 0
    try:
        bare: list[Section] = []
        for section in s.iter_sections(payload):
            if bare or section.code > s.ANNOTATIONS:
                bare.append(section)
                continue
            if section.code == s.HEADER:
                message.redelivered, header_values = _read_header(section.value)
                values |= header_values
            elif section.code == s.ANNOTATIONS:
                # Without the milliseconds, which x-death lacks too, most dead letters have the same annotations.
                rounded = _DEATH_TIME.sub(_round_down_to_second, section.value)
                message.exchange, message.routing_key, headers, has_own = _read_annotations(rounded)
                kept = [_list_own_annotations(section.value)] if has_own else []
            start += len(section.descriptor) + len(section.value)
        bare, message.body = _cut_out_body(bare)
        entries = s.list_entries(kept + bare)
    except CodecError:
        bare = [s.ENCODED_PLACEHOLDER]
        message.body = payload[start:]
        entries = s.list_entries(kept)
    if s.ENCODED_PLACEHOLDER in bare:
        values["type"] = ENCODED_BODY
    table = []
    for _, _, _, name, field in entries:
        if isinstance(name, str):
            values[name] = field[1:] if name == "timestamp" else field[5:]
        else:
            table.append(b"%c%b%b" % (len(name), name, field))
    original = b"".join([section.descriptor + section.value for section in kept + bare])
    message.properties = join_properties(values, b"".join(table) + headers, original)
    return message


@lru_cache(maxsize=64)
def _read_header(encoded: bytes) -> tuple[bool, dict[str, bytes]]:
    """Return whether the message may have been delivered before, which is true for every dead letter."""
    durable, priority, ttl_ms, is_first = [*map(codec.decode, codec.list_items(encoded)), *[None] * 4][:4]
    values = {"delivery_mode": b"\x02" if durable else b"\x01"}
    if isinstance(priority, int) and 0 <= priority < 256:
        values["priority"] = bytes([priority])
    if isinstance(ttl_ms, int):
        values["expiration"] = b"%d" % ttl_ms
    return not is_first, values


@lru_cache(maxsize=64)
def _read_annotations(encoded: bytes) -> tuple[bytes, bytes, bytes, bool]:
    """Return the exchange, the routing key, the transient annotations as headers, and whether there are others."""
    annotations = {to_text(key): value for key, value in s.iter_pairs(encoded)}
    exchange, routing_key = (to_text(annotations.pop(name, _EMPTY))[:255] for name in _ROUTE)
    transient = {name: value for name, value in annotations.items() if s.is_transient(name)}
    has_own = len(transient) < len(annotations)
    headers = []
    if deaths := transient.pop(b"x-opt-deaths", None):
        # A message that was put back has its earlier history in an annotation of this name.
        transient.pop(DEATH, None)
        headers.append(_convert_deaths(deaths))
    # RabbitMQ's order changes with the delivery counts, and the digest must not.
    headers += [_convert_annotation(*pair) for pair in sorted(transient.items())]
    return exchange, routing_key, b"".join(headers), has_own


def _list_own_annotations(encoded: bytes) -> Section:
    own: list[bytes] = []
    for key, value in s.iter_pairs(encoded):
        name = to_text(key)
        if name not in _ROUTE and not s.is_transient(name):
            own += (key, value)
    return Section(s.ANNOTATIONS, s.describe(s.ANNOTATIONS, b""), codec.join_map(own))


def _round_down_to_second(time_ms: re.Match[bytes]) -> bytes:
    return (int.from_bytes(time_ms[0]) // 1000 * 1000).to_bytes(8)


@lru_cache(maxsize=256)
def _convert_annotation(name: bytes, value: bytes) -> bytes:
    return encode_header_name(b"CC" if name == b"x-cc" else name) + to_field(value)


@lru_cache(maxsize=256)
def _convert_deaths(encoded: bytes) -> bytes:
    """Return the `x-death` header that RabbitMQ would give a 0-9-1 consumer."""
    deaths = []
    for item in codec.list_items(encoded):
        table = {}
        for key, value in s.iter_pairs(item):
            name = to_text(key)
            if name == b"ttl":
                table[b"original-expiration"] = Field("S", to_text(value))
            elif name != b"last-time":
                table[b"time" if name == b"first-time" else name] = fields.decode_value(to_field(value))
        deaths.append(Field("F", tuple(sorted(table.items()))))
    return encode_header_name(DEATH) + fields.encode_value(Field("A", tuple(deaths)))


def _cut_out_body(bare: list[Section]) -> tuple[list[Section], bytes]:
    """Return the sections with a placeholder for the body, and the body. Raises CodecError."""
    places = [place for place, section in enumerate(bare) if section.code in s.BODIES]
    if not places or len(places) != places[-1] + 1 - places[0]:
        raise CodecError("The AMQP 1.0 message has no single body.")
    body = bare[places[0] : places[-1] + 1]
    code, descriptor, value = body[0]
    if len(body) == 1 and code != s.SEQUENCE and value[0] in _PLAIN_BODIES:
        placeholder = Section(code, descriptor, codec.encode_bytes(value[0], b""))
        content = codec.get_bytes(value)
    else:
        placeholder = s.ENCODED_PLACEHOLDER
        content = b"".join([section.descriptor + section.value for section in body])
    return [*bare[: places[0]], placeholder, *bare[places[-1] + 1 :]], content


def build_payload(properties: bytes, body: bytes) -> bytes:
    """Return the sections to publish. Raises CodecError."""
    values, _ = split_properties(properties)
    expiration = values.get("expiration", b"")
    header = [
        b"\x41" if values.get("delivery_mode") == b"\x02" else b"\x42",
        b"\x50" + values["priority"] if "priority" in values else codec.NULL,
        codec.encode(min(int(expiration), 2**32 - 1)) if expiration.isdigit() else codec.NULL,
    ]
    parts = [s.describe(s.HEADER, codec.join_list(header))]
    for section in _apply_changes(properties):
        if section.code not in s.BODIES:
            parts += section[1:]
        elif values.get("type") == ENCODED_BODY:
            parts.append(body)
        elif section.value[0] in _PLAIN_BODIES:
            parts += (section.descriptor, codec.encode_bytes(section.value[0], body))
        else:
            parts.append(s.describe(s.DATA, codec.encode_bytes(codec.BINARY, body)))
    return b"".join(parts)


def update_original(properties: bytes) -> bytes:
    """Apply changed or masked fields to the opaque bytes, so that these keep no old value. Raises CodecError."""
    if not get_original(properties):
        return properties
    sections = _apply_changes(properties, with_transient=False)
    return replace_original(properties, b"".join([section.descriptor + section.value for section in sections]))


def move_transient_headers(delivered: bytes, onto: bytes) -> bytes:
    """Give a 1.0 form the headers that RabbitMQ and Warren have added to a 0-9-1 form. Raises CodecError."""
    values, own = split_properties(onto)
    added = [(name, field) for name, field in split_properties(delivered)[1] if s.is_transient(name)]
    added.sort(key=lambda header: (header[0] != DEATH, header[0]))
    table = b"".join([encode_header_name(name) + field for name, field in (*own, *added)])
    return join_properties(values, table, get_original(onto))


def _apply_changes(properties: bytes, *, with_transient: bool = True) -> list[Section]:
    """Return the opaque sections, with those rebuilt whose fields differ from the properties and headers."""
    sections = list(s.iter_sections(get_original(properties)))
    if not any(section.code in s.BODIES for section in sections):
        raise CodecError("The AMQP 1.0 sections have no place for the body.")
    current = _list_current_fields(properties)
    pairs: defaultdict[int, list[tuple[bytes, bytes]]] = defaultdict(list)
    changed = set()
    for code, key, value, name, field in s.list_entries(sections):
        now = current[name].popleft() if current[name] else None
        if now != field:
            changed.add(code)
        if now is not None:
            pairs[code].append((key, value if now == field else from_field(now, value[0])))
    for name, added in current.items():
        if not added or name == b"BCC" or (not with_transient and isinstance(name, bytes) and s.is_transient(name)):
            continue
        if place := _locate(b"x-cc" if name == b"CC" else name):
            changed.add(place[0])
            pairs[place[0]].append((place[1], _convert_field(added[0], place[2])))
    rebuilt = [_build_section(code, pairs[code]) for code in changed if pairs[code]]
    if not changed:
        return sections
    # The sort is stable, and the body's sections come before the footer.
    return sorted([section for section in sections if section.code not in changed] + rebuilt, key=lambda one: one.code)


_locate = lru_cache(maxsize=256)(s.locate)
_convert_field = lru_cache(maxsize=256)(from_field)


def _list_current_fields(properties: bytes) -> defaultdict[str | bytes, deque[bytes]]:
    values, headers = split_properties(properties)
    current: defaultdict[str | bytes, deque[bytes]] = defaultdict(deque)
    for name, value in values.items():
        current[name].append(b"T" + value if name == "timestamp" else encode_sized(b"S", value))
    for header, field in headers:
        current[header].append(field)
    return current


def _build_section(code: int, pairs: list[tuple[bytes, bytes]]) -> Section:
    if code == s.PROPERTIES:
        by_index = {key[0]: value for key, value in pairs}
        value = codec.join_list([by_index.get(index, codec.NULL) for index in range(max(by_index) + 1)])
    else:
        value = codec.join_map([part for pair in pairs for part in pair])
    return Section(code, s.describe(code, b""), value)
