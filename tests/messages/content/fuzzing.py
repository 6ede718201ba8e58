"""Hostile and randomly damaged messages, for tests/soak/test_decoder_fuzz.py."""

import base64
import datetime as dt
import gzip
import json
import random
from collections.abc import Iterator
from decimal import Decimal

import cbor2
import msgspec
import zstandard

from brokers.messages.content.decoding.values import MAX_BYTES, MAX_VALUES
from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json
from dashboard.messages.queries.message_view import MessageEvent, build_message_view
from tests.messages.content.samples import (
    PRESET_RULES,
    build_content_reader,
    build_sample_message,
    encode_avro_invoice,
    encode_protobuf_order,
)

PROTOBUF, RAW = {"type": "shop.Order"}, {"content_type": "application/x-protobuf"}
AVRO, CONTAINER = {"type": "billing.Invoice"}, {"content_type": "avro/binary"}
MSGPACK, CBOR = {"content_type": "application/msgpack"}, {"content_type": "application/cbor"}
_SPECIAL = (
    b"\xff" * 9,
    b"\xfe\xff\xff\xff\x0f",
    b"\x00",
    b"\x7f",
    b"\xdd\xff\xff\xff\xff",
    b"\x9f",
    b"\xc4\x82",
    b'"',
    b"\\",
)


def build_readers() -> tuple[ContentReader, ContentReader]:
    return build_content_reader(), build_content_reader(
        *PRESET_RULES, ("path", "customer.name"), ("regex", r"CUST-\d+")
    )


def read_completely(reader: ContentReader, message: RawMessage) -> str:
    """Do everything that Warren does with a message's content, and return the body's form."""
    content = reader.read(message)
    build_message_view(1, content, "", MessageEvent(None, "", "", "", "", ""))
    msgspec.json.encode(message_to_json(content.export()))
    content.contains_text("absent")
    for _ in content.iter_body_fields():
        pass
    return content.body.form


def encode_varint(number: int) -> bytes:
    groups = [number >> shift & 0x7F for shift in range(0, max(1, number.bit_length()), 7)]
    return bytes([group | 0x80 for group in groups[:-1]] + groups[-1:])


def _build_avro_container(schema: object, count: int, block: bytes, codec: bytes = b"null", blocks: int = 1) -> bytes:
    def prefix_length(data: bytes) -> bytes:
        return encode_varint(2 * len(data)) + data

    entries = (b"avro.schema", json.dumps(schema).encode(), b"avro.codec", codec)
    header = b"Obj\x01\x04" + b"".join(map(prefix_length, entries)) + bytes(17)
    return header + (encode_varint(2 * count) + prefix_length(block) + bytes(16)) * blocks


def _nest_protobuf(tag: bytes, depth: int, core: bytes = b"") -> bytes:
    for _ in range(depth):
        core = tag + encode_varint(len(core)) + core
    return core


def _build_doubling_schema() -> object:
    schema: object = {"type": "record", "name": "r0", "fields": []}
    for level in range(1, 40):
        fields = [{"name": "a", "type": schema}, {"name": "b", "type": f"r{level - 1}"}]
        schema = {"type": "record", "name": f"r{level}", "fields": fields}
    return schema


def generate_hostile_messages() -> Iterator[tuple[str, RawMessage]]:
    """Yield messages built to exhaust time, memory or the stack, and the largest ones that are still decoded."""
    big, many = MAX_BYTES - 100, MAX_VALUES - 100
    invoice = b"\x02\x00\x02\x01\x00\x00\x00"
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 10**9, "scale": 10**8}
    long_names = {"type": "record", "name": "r", "fields": [{"name": "n" * 100_000, "type": "null"}]}
    endless = {"type": "record", "name": "r", "fields": [{"name": "a", "type": "r"}]}
    wide = {"type": "record", "name": "r", "fields": [{"name": f"f{n}", "type": "null"} for n in range(3500)]}
    bodies = {
        "Avro array of a billion nulls": (invoice + encode_varint(2 * 10**9) + b"\0\0", AVRO),
        "Avro linked list": ((invoice + b"\0\x02") * 200_000, AVRO),
        "Avro at the value limit": (invoice + encode_varint(2 * many) + b"\0\0", AVRO),
        "Avro billion empty records": (_build_avro_container("null", 10**9, b""), CONTAINER),
        "Avro doubling schema": (_build_avro_container(_build_doubling_schema(), 1, b""), CONTAINER),
        "Avro endless record": (_build_avro_container(endless, 1, b""), CONTAINER),
        "Avro long field names": (_build_avro_container(long_names, many, b""), CONTAINER),
        "Avro wide schema in many blocks": (_build_avro_container(wide, 0, b"", blocks=100_000), CONTAINER),
        "Avro surrogate in a name": (
            _build_avro_container({**wide, "fields": [{"name": "\ud800", "type": "null"}]}, 1, b""),
            {},
        ),
        "Avro long decimal": (
            _build_avro_container(decimal, 1, encode_varint(2_000_000) + b"\x7f" * 1_000_000),
            CONTAINER,
        ),
        "Avro decimal scale": (_build_avro_container(decimal, 1, b"\x02\x01"), CONTAINER),
        "Avro zstd bomb": (
            _build_avro_container("int", 1, zstandard.compress(bytes(20 << 20)), b"zstandard"),
            CONTAINER,
        ),
        "Protobuf empty messages": (b"\x4a\x00" * (big // 2), PROTOBUF),
        "Protobuf at the value limit": (b"\x4a\x00" * many, PROTOBUF),
        "Protobuf packed numbers": (_nest_protobuf(b"\x1a", 1, b"\x01" * big), PROTOBUF),
        "Protobuf deep": (_nest_protobuf(b"\x4a", 3000), PROTOBUF),
        "Protobuf raw fields": (b"\x0a\x02\x08\x01" * many, RAW),
        "Protobuf raw deep and large": (_nest_protobuf(b"\x0a", 60, b"\x01" * (big - 400)), RAW),
        "Protobuf groups": (b"\x0b" * big, RAW),
        "MessagePack deep": (b"\x91" * big, MSGPACK),
        "MessagePack false lengths": (b"\xdd\x00\x0f\xff\xff" * (big // 5), MSGPACK),
        "MessagePack empty maps": (b"\xdd" + big.to_bytes(4) + b"\x80" * big, MSGPACK),
        "MessagePack at the value limit": (msgspec.msgpack.encode({f"k{n}": f"v{n}" for n in range(many)}), MSGPACK),
        "CBOR deep": (b"\x9f" * big, CBOR),
        "CBOR cycle": (b"\xd8\x1c\x81\xd8\x1d\x00", CBOR),
        "CBOR regular expression": (cbor2.dumps(cbor2.CBORTag(35, "(a{999}){999}" * 50_000)), CBOR),
        "CBOR huge fraction": (cbor2.dumps(cbor2.CBORTag(30, [7**200_000, 3**300_000])), CBOR),
        "CBOR huge exponent": (cbor2.dumps(cbor2.CBORTag(4, [2**63, 1])), CBOR),
        "CBOR many tags": (cbor2.dumps([cbor2.CBORTag(2000 + n, n) for n in range(many // 2)]), CBOR),
        "gzip bomb": (gzip.compress(b"a=1," * (5 << 20), 1), {}),
        "JSON deep": (b"[" * big, {}),
        "JSON empty objects": (b"[" + b"{}," * (big // 3) + b"{}]", {}),
        "JSON deep and wide": (b"[" * 60 + b"1," * (many - 100) + b"1" + b"]" * 60, {}),
        "JSON long number": (b"[" + b"9" * big + b"]", {}),
        "JSON many secrets": (json.dumps([{"email": f"u{n}@a.io", "n": f"u{n}@"} for n in range(many // 4)]), {}),
        "JSON open string": (b'["' + b'\\"' * (big // 2), {}),
        "JSON of Base64 bombs": (json.dumps([base64.b64encode(gzip.compress(b"a" * big)).decode()] * 500), {}),
        "JSON of Base64 objects": (json.dumps([base64.b64encode(b'{"pwd":%d}' % n).decode() for n in range(many)]), {}),
        "JSON of sensitive names": (json.dumps({f"my_token_{n}_type": 1 for n in range(many)}), {}),
        "JSON of masked names": (json.dumps({f"my_token_{n}_a": 1 for n in range(many)}), {}),
        "JSON of escapes": (json.dumps({"pwd": "a b c", "text": "%20" * (big // 3)}), {}),
        "JSON of ellipses": (json.dumps({"pwd": "." * 999 + "a", "text": "." * (big - 1000)}), {}),
        "MessagePack invalid strings": (b"\xdd" + many.to_bytes(4) + b"\xa1\xff" * many, MSGPACK),
        "CBOR invalid dates": (cbor2.dumps([cbor2.CBORTag(0, "x")] * (many // 2)), CBOR),
        "text of pairs": (b"name=a value=" * (big // 13), {}),
        "text of secrets": (b"".join(b"pwd=%d%%20a," % n for n in range(big // 16)), {}),
        "text of names": (b"token=" * (big // 6), {}),
        "text of addresses": (b"a@b.io " * (big // 7), {}),
        "text of digits": (b"4111 " * (big // 5), {}),
        "text of at signs": (b"a@" * (big // 2), {}),
        "text of open elements": (b"x<email>" * (big // 8), {}),
        "text of URLs": (b"://a:" * (big // 5), {}),
        "text of quoted words": ((b'"' + b"a " * 45) * (big // 91) + b":", {}),
        "gzip empty members": (gzip.compress(b"") * (big // 20), {"content_encoding": "gzip"}),
        "text of spaces": (b"token=(" + b" : " * (big // 3), {}),
    }
    for name, (body, properties) in bodies.items():
        yield name, build_sample_message(body, **properties)


def generate_damaged_messages(seed: int, count: int) -> Iterator[RawMessage]:
    """Yield valid bodies with random damage, sometimes labeled as another format."""
    rng = random.Random(seed)
    customer = {"name": "Ada", "pin": "1234"}
    order = encode_protobuf_order(
        id=7,
        customer=customer,
        changes=[1, -2],
        prices={"a": 1.5},
        placed_at="2026-03-01T00:00:00Z",
        payer={"@type": "type.googleapis.com/shop.Customer", **customer},
        extra={"a": [1, None, {"b": True}]},
        parts=[{"error": "TimeoutError: slow"}],
    )
    value = {"customer": customer, "n": [1.5, None, -7, 2**40], "email": "a@b.io", "error": {"type": "E"}}
    rich = {**value, "at": dt.datetime(2026, 3, 1, tzinfo=dt.UTC), "raw": b"\0\xff", 3: Decimal("1.5")}
    seeds = [
        *((order, properties) for properties in (PROTOBUF, RAW, {})),
        (encode_avro_invoice(), AVRO),
        *((encode_avro_invoice(codec=codec), CONTAINER) for codec in ("null", "deflate")),
        (msgspec.msgpack.encode(rich), MSGPACK),
        (cbor2.dumps({**rich, "set": {1}, "big": 2**80}), CBOR),
        (json.dumps(value).encode(), {"content_type": "application/json"}),
        (gzip.compress(json.dumps(value).encode(), mtime=0), {"content_encoding": "gzip"}),
        ('<a><email x="1">é</email>token="b"</a>'.encode("utf-16"), {"content_type": "text/xml; charset=utf-16"}),
    ]
    for _ in range(count):
        original, properties = rng.choice(seeds)
        body = bytearray(original)
        for _ in range(rng.choice((1, 1, 1, 2, 4))):
            at = rng.randrange(len(body) + 1)
            if rng.random() < 0.6:
                body[at : at + 1] = rng.randbytes(1)
            else:
                repeated = bytes(body[at : at + rng.randint(1, 20)]) * rng.randint(2, 50)
                body[at : at + rng.randint(0, 8)] = rng.choice((*_SPECIAL, b"", repeated))
        labels = rng.choice(seeds)[1] if rng.random() < 0.1 else properties
        yield build_sample_message(bytes(body), rng.choice((None, {"error": "No Ada, token=abcd"})), **labels)
