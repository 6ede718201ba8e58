"""Tests for converting messages to and from JSON, including handwritten JSON."""

import json
import struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.amqp.fields import Decimal, Field
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.properties import NONE, Properties, decode_properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json, message_to_json
from tests.brokers.messages.strategies import finite_properties, seeded
from tests.support.cases import all_cases

short = st.binary(max_size=20) | st.text(max_size=10).map(str.encode)


@pytest.mark.slow
@seeded
@given(
    st.builds(
        RawMessage,
        short,
        short,
        finite_properties.map(encode_properties),
        st.binary(max_size=50) | st.text().map(str.encode),
    )
)
def test_any_message_round_trips(message: RawMessage) -> None:
    line = json.dumps(message_to_json(message), allow_nan=False)
    assert message_from_json(json.loads(line)) == message


def test_json_includes_header_types() -> None:
    headers = ((b"x-try", Field("I", 3)), (b"price", Field("D", Decimal(2, 120))), (b"rate", Field("f", _float32(0.1))))
    message = RawMessage(
        b"orders",
        "größe".encode(),
        encode_properties(Properties(delivery_mode=2, type=b"\xff", headers=headers)),
        b"{}",
    )
    assert message_to_json(message) == {
        "exchange": "orders",
        "routing_key": "größe",
        "properties": {"delivery_mode": 2, "type": {"base64": "/w=="}},
        "headers": {
            "x-try": {"type": "int32", "value": 3},
            "price": {"type": "decimal", "value": "1.20"},
            "rate": {"type": "float", "value": 0.1},
        },
        "body": "{}",
        "body_encoding": "utf-8",
    }


def test_duplicate_header_names_are_written_as_a_list() -> None:
    headers = ((b"a", Field("V", None)), (b"a", Field("t", True)))
    written = message_to_json(RawMessage(b"", b"", encode_properties(Properties(headers=headers))))
    assert written["headers"] == [
        {"name": "a", "type": "void", "value": None},
        {"name": "a", "type": "bool", "value": True},
    ]


def test_missing_and_empty_headers_are_written_as_an_object() -> None:
    for data in (NONE, encode_properties(Properties(headers=()))):
        written = message_to_json(RawMessage(b"", b"", data))
        assert written["headers"] == {}
        assert message_from_json(written).properties == data


def test_types_are_inferred_for_plain_values() -> None:
    plain = {"s": "text", "i": 3, "l": 2**40, "b": True, "d": 1.5, "v": None, "a": [1, "x"], "t": {"k": "v"}}
    table = decode_properties(message_from_json({"headers": plain}).properties).headers
    assert dict(table or ()) == {
        b"s": Field("S", b"text"),
        b"i": Field("I", 3),
        b"l": Field("l", 2**40),
        b"b": Field("t", True),
        b"d": Field("d", 1.5),
        b"v": Field("V", None),
        b"a": Field("A", (Field("I", 1), Field("S", b"x"))),
        b"t": Field("F", ((b"k", Field("S", b"v")),)),
    }


@all_cases("name", ["int32", "signedint", "I"])
def test_type_name_aliases_are_accepted(name: str) -> None:
    message = message_from_json({"headers": {"n": {"type": name, "value": 3}}})
    assert decode_properties(message.properties).headers == ((b"n", Field("I", 3)),)


@all_cases(
    ("header", "members"),
    [
        ({"type": "order", "value": "x"}, {b"type": Field("S", b"order"), b"value": Field("S", b"x")}),
        ({"type": 7, "value": "x"}, {b"type": Field("I", 7), b"value": Field("S", b"x")}),
        ({"type": "order"}, {b"type": Field("S", b"order")}),
        ({"type": "string"}, {b"type": Field("S", b"string")}),
        (
            {"type": "table", "value": {"type": "string", "value": "x"}},
            {b"type": Field("S", b"string"), b"value": Field("S", b"x")},
        ),
    ],
)
def test_a_table_can_have_a_member_named_type(header: dict[str, Any], members: dict[bytes, Field]) -> None:
    message = message_from_json({"headers": {"tv": header}})
    assert decode_properties(message.properties).headers == ((b"tv", Field("F", tuple(members.items()))),)
    assert message_from_json(message_to_json(message)) == message


def test_void_needs_no_value() -> None:
    message = message_from_json({"headers": {"v": {"type": "void"}}})
    assert decode_properties(message.properties).headers == ((b"v", Field("V", None)),)


def test_missing_fields_are_empty() -> None:
    assert message_from_json({}) == RawMessage(b"", b"", NONE, b"")
    assert message_from_json({"headers": {}, "properties": None, "body": "x"}) == RawMessage(b"", b"", NONE, b"x")


def test_an_expiration_can_be_a_number() -> None:
    assert decode_properties(message_from_json({"properties": {"expiration": 60000}}).properties).expiration == b"60000"


WRONG: list[tuple[Any, str]] = [
    ([], "must be a JSON object"),
    ({"routingkey": "a"}, "Unknown field 'routingkey'"),
    ({"exchange": 3}, "exchange must be text"),
    ({"routing_key": "é" * 128}, "routing_key has 256 bytes"),
    ({"properties": {"content-type": "a"}}, "no property 'content-type'"),
    ({"properties": {"priority": "7"}}, "properties.priority must be a whole number"),
    ({"properties": {"priority": 256}}, "priority must be between 0 and 255, not 256"),
    ({"headers": "x"}, "headers must be a JSON object"),
    ({"headers": 0}, "headers must be a JSON object"),
    ({"headers": {"x": {"type": "int8", "value": 300}}}, "headers.x is 300, but int8 must be between -128 and 127"),
    ({"headers": [{"name": "x", "type": "int", "value": 3}]}, "has the unknown type 'int'"),
    ({"headers": [{"name": "x", "type": ["int8"], "value": 3}]}, "has the unknown type"),
    ({"headers": [{"name": "x", "type": "string"}]}, "must be text"),
    ({"headers": {"x": {"type": "string", "value": 3}}}, "headers.x must be text"),
    ({"headers": {"x": {"type": "bool", "value": "yes"}}}, "headers.x must be true or false"),
    ({"headers": {"x": {"type": "void", "value": 1}}}, "can't have a value"),
    ({"headers": {"x": {"type": "float", "value": 1e39}}}, "headers.x is too large"),
    ({"headers": {"x": {"type": "double", "value": 10**400}}}, "headers.x is too large"),
    ({"headers": {"x": {"type": "double", "value": "NaN"}}}, "headers.x must be a number"),
    ({"headers": {"x": float("nan")}}, "headers.x is nan, but RabbitMQ does not accept"),
    ({"headers": {"x": {"type": "decimal", "value": "-1"}}}, "headers.x must be a non-negative decimal"),
    ({"headers": {"x": {"type": "array", "value": [1, {"type": "B", "value": -1}]}}}, r"headers.x\[1\] is -1"),
    ({"headers": {"x": 2**63}}, "headers.x is 9223372036854775808, but int64"),
    ({"headers": {"x": {"base64": "="}}}, "headers.x is not valid base64"),
    ({"headers": {"n" * 256: 1}}, "name of 256 bytes"),
    ({"headers": [{"type": "bool", "value": True}]}, r"headers\[0\] must be an object with name"),
    ({"headers": {"a": 1}, "properties": {"headers": {"a": 1}}}, "given twice"),
    ({"headers": {"x": "\ud800"}}, "incomplete character"),
    ({"body": {"a": 1}}, "body must be text"),
    ({"body": "=", "body_encoding": "base64"}, "body is not valid base64"),
    ({"body": "", "body_encoding": "latin-1"}, "body_encoding must be utf-8 or base64"),
]


@all_cases(("value", "detail"), WRONG)
def test_validation_error_names_the_field(value: object, detail: str) -> None:
    with pytest.raises(InvalidMessageError, match=detail):
        message_from_json(value)


def test_headers_nested_too_deep_are_refused() -> None:
    deep: object = 1
    for _ in range(200):
        deep = [deep]
    with pytest.raises(InvalidMessageError, match="nested deeper than 64 levels"):
        message_from_json({"headers": {"x": deep}})


def test_unknown_json_keys_can_be_explicitly_ignored() -> None:
    assert message_from_json({"body": "x", "redelivered": True}, ignore={"redelivered"}).body == b"x"


def _float32(value: float) -> float:
    return float(struct.unpack(">f", struct.pack(">f", value))[0])
