"""Tests for the AMQP 1.0 type codec."""

import pytest

from brokers.rabbitmq.amqp10.codec import Described, Symbol, UByte, decode, encode


def test_values_round_trip():
    value = Described(0x12, ["ü", Symbol("s"), 0, 2**32 - 1, UByte(1), True, None, b"\0", Described(0x28, [])])
    assert decode(encode(value)) == [value]


def test_compact_encodings_and_omitted_fields_are_decoded():
    (value,) = decode(b"\x00\x53\x10\xc0\x07\x03\xa1\x01a\x52\x07\x43")
    assert [value.get_field(index) for index in range(4)] == ["a", 7, 0, None]


def test_malformed_bytes_raise_value_error():
    for data in (b"\x01", b"\x70\x00", b"\xb0\xff\xff\xff\xff", bytes(100_000)):
        with pytest.raises(ValueError, match="AMQP"):
            decode(data)
