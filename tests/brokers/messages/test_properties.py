"""Tests for decoding, encoding and editing message properties without changing other bytes."""

import pika
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.amqp.fields import CodecError, Field, decode_value, encode_table, encode_value, find_field
from brokers.rabbitmq.amqp.properties import (
    NONE,
    Properties,
    decode_headers,
    decode_properties,
    edit_properties,
    encode_properties,
    get_raw_headers,
)
from tests.brokers.messages.strategies import names, properties, scalars, seeded
from tests.support.cases import all_cases

ALL = Properties(
    content_type=b"text/plain",
    content_encoding=b"gzip",
    headers=((b"x-try", Field("I", 3)),),
    delivery_mode=2,
    priority=7,
    correlation_id=b"c-1",
    reply_to=b"answers",
    expiration=b"60000",
    message_id=b"m-1",
    timestamp=1_700_000_000,
    type=b"order",
    user_id=b"shop",
    app_id=b"till",
    cluster_id=b"one",
)


def test_encoding_matches_pika() -> None:
    values = {name: getattr(ALL, name) for name in Properties.__slots__ if name != "amqp10"}
    text = {name: value.decode() if isinstance(value, bytes) else value for name, value in values.items()}
    theirs = pika.BasicProperties(**(text | {"headers": {"x-try": 3}}))
    assert encode_properties(ALL) == b"".join(theirs.encode())


@seeded
@given(properties)
def test_any_properties_round_trip(one: Properties) -> None:
    data = encode_properties(one)
    assert encode_properties(decode_properties(data)) == data
    found = decode_headers(data)
    assert (found is None) == (one.headers is None)
    assert encode_table(found or ()) == encode_table(one.headers or ())


def test_missing_headers_differ_from_an_empty_table() -> None:
    assert encode_properties(Properties()) == NONE
    assert decode_properties(encode_properties(Properties(headers=()))).headers == ()


@seeded
@given(
    properties, st.frozensets(st.sampled_from(Properties.__slots__)), st.sets(names), st.dictionaries(names, scalars)
)
def test_editing_in_place_is_equivalent_to_reencoding(
    one: Properties, drop: frozenset[str], drop_headers: set[bytes], set_headers: dict[bytes, Field]
) -> None:
    drop -= {"headers"}
    old = one.headers or ()
    table = tuple(entry for entry in old if entry[0] not in drop_headers and entry[0] not in set_headers)
    table += tuple(set_headers.items())
    headers = table if table or one.headers == () else None
    values = {name: getattr(one, name) for name in Properties.__slots__ if name not in drop}
    wanted = encode_properties(Properties(**(values | {"headers": headers})))
    assert (
        edit_properties(encode_properties(one), drop=drop, drop_headers=drop_headers, set_headers=set_headers) == wanted
    )


@seeded
@given(properties, st.sets(names))
def test_raw_headers_are_returned_still_encoded(one: Properties, wanted: set[bytes]) -> None:
    found = get_raw_headers(encode_properties(one), wanted)
    assert found.keys() == {name for name, _ in one.headers or () if name in wanted}
    for name, value in found.items():
        field = find_field(one.headers, name)
        assert field is not None
        assert value == encode_value(field)
        assert encode_value(decode_value(value)) == value


def test_a_header_can_be_set_to_a_raw_value() -> None:
    data = edit_properties(NONE, set_headers={b"old": get_raw_headers(encode_properties(ALL), {b"x-try"})[b"x-try"]})
    assert decode_properties(data).headers == ((b"old", Field("I", 3)),)


@all_cases("table", [b"\x01aq\x00", b"\x05a", b"\x01aS\x00", b"\x01aS\x00\x00\x00\x09x", b"\x01aI\x00"])
def test_every_decoder_rejects_malformed_headers(table: bytes) -> None:
    data = b"\x20\x00" + len(table).to_bytes(4, "big") + table
    for read in (decode_properties, edit_properties, decode_headers, lambda one: get_raw_headers(one, {b"a"})):
        with pytest.raises(CodecError):
            read(data)


def test_empty_edit_leaves_the_bytes_unchanged() -> None:
    assert edit_properties(encode_properties(ALL)) == encode_properties(ALL)
    assert edit_properties(NONE) == NONE


def test_edit_can_drop_all_headers() -> None:
    assert (
        decode_properties(edit_properties(encode_properties(ALL), drop=frozenset({"headers", "user_id"}))).headers
        is None
    )


def test_edit_rejects_unknown_property_name() -> None:
    with pytest.raises(ValueError, match="userid"):
        edit_properties(NONE, drop=frozenset({"userid"}))


@pytest.mark.slow
@seeded
@given(properties, st.data())
def test_truncated_properties_are_rejected(one: Properties, draw: st.DataObject) -> None:
    data = encode_properties(one)
    cut = data[: draw.draw(st.integers(0, len(data) - 1))]
    for read in (decode_properties, edit_properties, decode_headers):
        with pytest.raises(CodecError):
            read(cut)


def test_trailing_bytes_are_rejected() -> None:
    with pytest.raises(CodecError, match="longer"):
        decode_properties(NONE + b"\x00")


@all_cases("wrong", [Properties(priority=256), Properties(type=b"x" * 256), Properties(timestamp=-1)])
def test_out_of_range_value_is_rejected(wrong: Properties) -> None:
    with pytest.raises(CodecError):
        encode_properties(wrong)
