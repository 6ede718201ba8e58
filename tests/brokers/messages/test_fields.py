"""Tests that decoding and encoding AMQP field tables preserves every byte."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.amqp.fields import CodecError, Decimal, Field, decode_table, encode_table, find_field
from tests.brokers.messages.strategies import seeded, tables
from tests.support.cases import all_cases

# The type code and value as sent on the wire, and the decoded field.
WIRE = [
    (b"t\x01", Field("t", True)),
    (b"t\x00", Field("t", False)),
    (b"t\x07", Field("t", 7)),
    (b"b\xff", Field("b", -1)),
    (b"B\xff", Field("B", 255)),
    (b"s\xff\xfe", Field("s", -2)),
    (b"u\xff\xfe", Field("u", 65534)),
    (b"I\x80\x00\x00\x00", Field("I", -(2**31))),
    (b"i\x80\x00\x00\x00", Field("i", 2**31)),
    (b"l\xff\xff\xff\xff\xff\xff\xff\xff", Field("l", -1)),
    (b"L\xff\xff\xff\xff\xff\xff\xff\xff", Field("L", -1)),
    (b"T\xff\xff\xff\xff\xff\xff\xff\xff", Field("T", 2**64 - 1)),
    (b"f\x3f\xc0\x00\x00", Field("f", 1.5)),
    (b"d\x3f\xf8\x00\x00\x00\x00\x00\x00", Field("d", 1.5)),
    (b"D\x02\x00\x00\x00\x78", Field("D", Decimal(2, 120))),
    (b"S\x00\x00\x00\x02\xff\xfe", Field("S", b"\xff\xfe")),
    (b"x\x00\x00\x00\x01a", Field("x", b"a")),
    (b"V", Field("V", None)),
    (b"A\x00\x00\x00\x03Vt\x01", Field("A", (Field("V", None), Field("t", True)))),
    (b"F\x00\x00\x00\x03\x01kV", Field("F", ((b"k", Field("V", None)),))),
    (b"F\x00\x00\x00\x00", Field("F", ())),
]
# Floats that compare unequal to themselves, or equal to values with different bytes.
BITS = [
    b"f\x80\x00\x00\x00",  # -0.0
    b"d\x80\x00\x00\x00\x00\x00\x00\x00",
    b"f\x7f\x80\x00\x01",  # a signalling NaN
    b"f\xff\xc1\x23\x45",  # a negative NaN with a payload
    b"d\x7f\xf0\x00\x00\x00\x00\x00\x01",
    b"d\xff\xf8\x00\x00\x00\x00\x12\x34",
    b"f\x7f\x80\x00\x00",  # infinity
]


@all_cases(("data", "field"), WIRE)
def test_decodes_and_encodes_every_type(data: bytes, field: Field) -> None:
    entry = b"\x01n" + data
    assert decode_table(entry) == ((b"n", field),)
    assert type(decode_table(entry)[0][1].value) is type(field.value)
    assert encode_table(((b"n", field),)) == entry


@all_cases("data", BITS)
def test_float_bit_patterns_are_preserved(data: bytes) -> None:
    assert encode_table(decode_table(b"\x00" + data)) == b"\x00" + data


def test_order_and_duplicate_names_are_preserved() -> None:
    data = b"\x01bV\x01at\x01\x01bt\x00"
    table = decode_table(data)
    assert [name for name, _ in table] == [b"b", b"a", b"b"]
    assert encode_table(table) == data
    assert find_field(table, b"b") == Field("V", None)
    assert find_field(table, b"c") is None


@seeded
@given(tables)
def test_any_table_round_trips(table: tuple[tuple[bytes, Field], ...]) -> None:
    data = encode_table(table)
    assert encode_table(decode_table(data)) == data


@seeded
@given(st.binary(max_size=60))
def test_arbitrary_bytes_are_preserved_or_rejected(data: bytes) -> None:
    try:
        table = decode_table(data)
    except CodecError:
        return
    assert encode_table(table) == data


@seeded
@given(tables, st.data())
def test_truncated_table_is_preserved_or_rejected(table: tuple[tuple[bytes, Field], ...], draw: st.DataObject) -> None:
    data = encode_table(table)
    cut = data[: draw.draw(st.integers(0, len(data)))]
    try:
        assert encode_table(decode_table(cut)) == cut
    except CodecError:
        return


def test_nesting_is_limited_to_64_levels() -> None:
    field = Field("V", None)
    for _ in range(63):
        field = Field("A", (field,))
    data = encode_table(((b"deep", field),))
    assert encode_table(decode_table(data)) == data
    with pytest.raises(CodecError, match="nested deeper than 64 levels"):
        encode_table(((b"deep", Field("A", (field,))),))
    inner = data[5:]  # after the name
    deeper = b"\x04deepA" + len(inner).to_bytes(4, "big") + inner
    with pytest.raises(CodecError, match="nested deeper than 64 levels"):
        decode_table(deeper)


@all_cases(
    "field",
    [Field("b", 128), Field("I", 2**31), Field("I", "3"), Field("S", "text"), Field("q", 1), Field("t", 300)],
)
def test_value_outside_its_type_range_is_rejected(field: Field) -> None:
    with pytest.raises(CodecError):
        encode_table(((b"n", field),))


def test_decimal_is_formatted_with_its_scale() -> None:
    assert [str(Decimal(*one)) for one in [(2, 120), (0, 7), (3, 1)]] == ["1.20", "7", "0.001"]


def test_an_infinite_float_stays_infinite() -> None:
    assert math.isinf(decode_table(b"\x00f\x7f\x80\x00\x00")[0][1].value)
