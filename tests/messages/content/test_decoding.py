"""Decoding bodies that the real libraries wrote."""

import gzip
import io
import json
import pickle
from pathlib import Path
from typing import Any
from unittest.mock import patch

import cbor2
import fastavro
import msgspec
import pytest

from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.decoding.values import SchemaError
from brokers.messages.content.uploads import read_uploaded_schema
from brokers.rabbitmq.amqp.raw_message import RawMessage
from tests.messages.content.samples import (
    AVRO_CUSTOMER,
    AVRO_FILES,
    PROTO_FILES,
    build_content_reader,
    build_sample_message,
    encode_avro_invoice,
    encode_protobuf_order,
)
from tests.support.cases import all_cases

INVOICE = {
    "id": 7,
    "customer": {"name": "Ada"},
    "total": 19.90,
    "due": "2026-03-01",
    "state": "PAID",
    "tags": {"vat": 0.19},
    "gaps": [None],
    "previous": None,
}


def decode_body(message: RawMessage) -> tuple[str, Any]:
    body = build_content_reader().read(message).body
    assert body.form is BodyForm.DECODED, body.remark
    return body.format, json.loads(body.data)


def test_protobuf_is_decoded_with_its_schema() -> None:
    order = {
        "id": 2**60,
        "customer": {"name": "Ada", "photo": "AP8="},
        "changes": [-3, 4],
        "status": "PAID",
        "prices": {"tea": 1.1},
        "placed_at": "2026-03-01T09:00:00Z",
        "payer": {"@type": "shop.Customer", "name": "Bob"},
        "extra": {"gift": [True, None, {"wrap": "red"}]},
    }
    body = encode_protobuf_order(**order)
    assert decode_body(build_sample_message(body, type="shop.Order")) == ("Protobuf (shop.Order)", order)
    assert (
        decode_body(build_sample_message(body, content_type="application/x-protobuf; messageType=shop.Order"))[1]
        == order
    )
    assert (
        decode_body(build_sample_message(gzip.compress(body), {"__TypeId__": "shop.Order"}, content_encoding="gzip"))[1]
        == order
    )


def test_protobuf_fields_without_a_name_are_shown_by_number() -> None:
    body = encode_protobuf_order(id=7, customer={"name": "Ada"}, parts=[{"id": 1}, {"id": 2}])
    raw = {"#1": 7, "#2": {"#1": "Ada"}, "#9": [{"#1": 1}, {"#1": 2}]}
    assert decode_body(build_sample_message(body, content_type="application/protobuf")) == ("Protobuf (no schema)", raw)
    assert decode_body(build_sample_message(body))[1] == raw
    assert decode_body(build_sample_message(encode_protobuf_order(id=7) + b"\xa0\x06\x05", type="shop.Order"))[1] == {
        "id": 7,
        "#100": 5,
    }


@all_cases("prefix", [b"", b"\x00\x00\x00\x00\x2a", b"\xc3\x01" + bytes(range(8))])
def test_avro_is_decoded_with_or_without_a_schema_id(prefix: bytes) -> None:
    assert decode_body(build_sample_message(prefix + encode_avro_invoice(), type="billing.Invoice")) == (
        "Avro (billing.Invoice)",
        INVOICE,
    )


@all_cases("codec", ["null", "deflate"])
def test_avro_container_needs_no_schema(codec: str) -> None:
    assert decode_body(build_sample_message(encode_avro_invoice(codec=codec))) == ("Avro", INVOICE)


def test_messagepack_and_cbor_need_no_schema() -> None:
    value = {"id": 2**40, "items": [1.5, None, "é" * 40], 3: b"\xff"}
    shown = {"id": 2**40, "items": [1.5, None, "é" * 40], "3": "/w=="}
    assert decode_body(build_sample_message(msgspec.msgpack.encode(value))) == ("MessagePack", shown)
    assert decode_body(build_sample_message(cbor2.dumps(value), content_type="application/cbor")) == ("CBOR", shown)
    assert build_content_reader().read(build_sample_message(cbor2.dumps(value))).body.format != "CBOR"
    # From RFC 8949, appendix A: indefinite lengths, a bignum and a date.
    vectors = bytes.fromhex(
        "9f bf61610161629f0203ffff c249010000000000000000 c11a514b67b0 7f657374726561646d696e67ff ff"
    )
    expected = [{"a": 1, "b": [2, 3]}, 2**64, "2013-03-21T20:04:00+00:00", "streaming"]
    assert decode_body(build_sample_message(vectors, content_type="application/cbor"))[1] == expected


def test_search_and_grouping_use_decoded_fields() -> None:
    first, second, other = (
        build_content_reader().read(
            build_sample_message(encode_protobuf_order(id=123456, status="PAID", error=error), type="shop.Order")
        )
        for error in ("TimeoutError: 5 s", "TimeoutError: 9 s", "KeyError: sku")
    )
    assert first.contains_text('"id": 123456')
    assert ("status", "PAID") in first.iter_body_fields()
    assert first.failure_group.title == "TimeoutError: … s"
    assert first.group_key == second.group_key != other.group_key


def test_decoding_error_includes_the_format_and_reason() -> None:
    def get_decoding_remark(body: bytes, **properties: str) -> str:
        return build_content_reader().read(build_sample_message(body, **properties)).body.remark

    assert get_decoding_remark(encode_avro_invoice()[:4], type="billing.Invoice") == (
        "Decoding as Avro (billing.Invoice) failed. The value at byte 2 has an invalid length or is truncated."
    )
    assert "No schema matches" in get_decoding_remark(encode_avro_invoice(), content_type="avro/binary")
    assert "more than 50,000 values" in get_decoding_remark(
        b"\x02\0\x02\x01\0\0\0\x80\xb4\x89\x13\0\0", type="billing.Invoice"
    )
    assert "64 levels deep" in get_decoding_remark(b"\x91" * 5000, content_type="application/msgpack")


def test_pickle_is_never_loaded(tmp_path: Path) -> None:
    class Payload:
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.touch, (tmp_path / "executed",)

    message = build_sample_message(pickle.dumps(Payload()), content_type="application/x-python-serialize")
    assert "does not decode Python pickle" in build_content_reader().read(message).body.remark
    assert not list(tmp_path.iterdir())


@all_cases(
    "files, error",
    [
        ({"order.proto": PROTO_FILES["order.proto"]}, "shop/common/customer.proto: File not found"),
        ({"../order.proto": b""}, "not a valid file name"),
        ({"--plugin=x.proto": b""}, "not a valid file name"),
        ({"invoice.avsc": AVRO_FILES["invoice.avsc"]}, "'billing.Customer' is not defined"),
        ({"a.avsc": b'{"type":\n'}, "invalid JSON at line 2"),
        ({"a.avsc": b'{"type": "record"}'}, "Avro schema is invalid"),
        ({"a.avsc": b'"string"'}, "define no"),
        ({"a.avsc": b'/* a\nb */ {"type": }'}, "line 2, column 15"),
        ({"a.avsc": b'{"name": "A"}'}, "attribute 'type' is missing"),
        ({"a.json": b'{"schema": "{"}'}, "The schema in a.json: invalid JSON"),
        ({"a.json": b'{"schemaType": "JSON", "schema": "{}"}'}, "is a JSON Schema"),
        ({"a.pb": b"not a descriptor set"}, "not a Protobuf descriptor set"),
        ({"a.pb": b"", "a.avsc": b""}, "one kind of file"),
    ],
)
def test_invalid_upload_is_explained(files: dict[str, bytes], error: str) -> None:
    with pytest.raises(SchemaError, match=error):
        read_uploaded_schema(files)


def test_compiling_a_schema_has_a_time_limit(monkeypatch):
    monkeypatch.setattr("brokers.messages.content.uploads._COMPILE_TIMEOUT_S", 0.001)
    with pytest.raises(SchemaError, match="Compiling took over"):
        read_uploaded_schema({"a.proto": b'syntax = "proto3"; message A {}'})


@all_cases(
    "text",
    [
        json.dumps({"subject": "customer-value", "id": 7, "schema": json.dumps(AVRO_CUSTOMER)}),
        json.dumps({"DataFormat": "AVRO", "SchemaDefinition": json.dumps(AVRO_CUSTOMER)}),
        '\ufeff/* The "License\n */\n' + json.dumps(AVRO_CUSTOMER | {"doc": "https://example.com/*"}) + " // end",
        json.dumps({"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; package billing; message Customer {}'}),
    ],
)
def test_schema_may_have_a_registry_wrapper_or_comments(text: str) -> None:
    assert read_uploaded_schema({"customer.json": text.encode()}).types == ["billing.Customer"]


@all_cases(
    "payload, properties, expected",
    [
        (b"\0\x08\x07", {"type": "shop.Order"}, {"id": 7}),
        (b"\x04\x02\0\x08\x07", {"type": "shop.Order"}, {"id": 7}),
        (b"\0\x08\x07", {}, {"#1": 7}),
        (b'{"id": 7}', {}, {"id": 7}),
        (b'{"id": 7}'.ljust(200), {"content_type": "application/json"}, {"id": 7}),
        (msgspec.msgpack.encode({"id": 7}), {}, {"id": 7}),
        (cbor2.dumps({"id": 7}), {"content_type": "application/cbor"}, {"id": 7}),
    ],
)
def test_confluent_framing_is_skipped(payload: bytes, properties: dict[str, str], expected: object) -> None:
    assert decode_body(build_sample_message(b"\0\0\0\0\x07" + payload, **properties))[1] == expected


@all_cases(
    "kind, logical_type, value",
    [
        ("long", "timestamp-millis", 1767225600000000),
        ("long", "timestamp-millis", 2**63 - 1),
        ("int", "date", -(2**31)),
        ("int", "time-millis", 10**8),
        ("string", "uuid", ""),
        ("boolean", "unknown", True),
        ("float", "unknown", -1.5),
    ],
)
def test_invalid_avro_value_keeps_its_underlying_type(kind: str, logical_type: str, value: object) -> None:
    fields = [
        {"name": "bad", "type": {"type": kind, "logicalType": logical_type}},
        {"name": "good", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    ]
    stream = io.BytesIO()
    # Otherwise, fastavro refuses to write an invalid UUID.
    with patch.dict(fastavro.write.LOGICAL_WRITERS, clear=True):
        fastavro.writer(stream, {"type": "record", "name": "R", "fields": fields}, [{"bad": value, "good": 0}])
    assert decode_body(build_sample_message(stream.getvalue()))[1] == {
        "bad": value,
        "good": "1970-01-01T00:00:00+00:00",
    }


def test_one_invalid_value_leaves_the_other_fields_readable() -> None:
    def decode(body: bytes, **properties: str) -> Any:
        return decode_body(build_sample_message(body.replace(b"Ada", b"Ad\xe1"), **properties))[1]

    document, shown = {"id": 7, "customer": {"name": "Ada"}}, {"id": 7, "customer": {"name": "QWTh"}}
    assert decode(encode_protobuf_order(**document), type="shop.Order") == shown
    assert decode(msgspec.msgpack.encode(document)) == shown
    invoice = encode_avro_invoice().replace(b"\x02\x02\x06vat", b"\x12\x02\x06vat")
    assert decode(invoice, type="billing.Invoice") == INVOICE | shown | {"state": 9}
    assert decode(msgspec.msgpack.encode([7, msgspec.msgpack.Ext(-1, b"\xff" * 8)])) == [7, "/" * 12]
    tagged = ["Ada", cbor2.CBORTag(0, "soon"), cbor2.CBORTag(1, 2**62), cbor2.CBORTag(37, b"")]
    assert decode(cbor2.dumps(tagged), content_type="application/cbor") == ["Ad\ufffd", "soon", 2**62, ""]
    order = encode_protobuf_order(id=7, payer={"@type": "x/shop.Customer", "name": "Bob"})
    assert decode(order.replace(b"\x03Bob", b"\x09Bob"), type="shop.Order")["id"] == 7


def test_protobuf_float_keeps_its_value() -> None:
    order = {"prices": {"a": 123456.78, "b": 0.1, "c": 16777216.0}}
    assert decode_body(build_sample_message(encode_protobuf_order(**order), type="shop.Order"))[1] == order
