"""Tests for displaying message bodies: JSON, text, binary, compressed data and decompression bombs."""

import gzip
import json
import tracemalloc
import zlib
from typing import NamedTuple

import pytest
import zstandard
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.content.bodies import format_body
from brokers.messages.content.decoding.body import BodyForm
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from tests.brokers.messages.strategies import seeded
from tests.support.cases import all_cases

MOST = 100_000


class DisplayedBody(NamedTuple):
    form: BodyForm
    text: str
    cut: bool
    compression: str
    remark: str


def display_body(body: bytes, **properties: bytes) -> DisplayedBody:
    decoded = ContentReader().read(RawMessage(b"", b"", encode_properties(Properties(**properties)), body)).body
    return DisplayedBody(decoded.form, *format_body(decoded, MOST), decoded.compression, decoded.remark)


def test_formatting_json_does_not_change_its_numbers() -> None:
    found = display_body(b'{"price":1.10,"id":12345678901234567890,"big":1e400}')
    assert found.form is BodyForm.JSON
    assert found.text == '{\n  "price": 1.10,\n  "id": 12345678901234567890,\n  "big": 1e400\n}'


def test_plain_text_is_shown_unchanged() -> None:
    assert display_body("<b>größe</b>".encode()).text == "<b>größe</b>"
    assert display_body(b"42").form is BodyForm.TEXT
    assert display_body(b"{no json}").form is BodyForm.TEXT
    assert display_body("größe".encode("latin-1"), content_type=b"text/plain; charset=ISO-8859-1").text == "größe"


def test_control_characters_are_made_visible() -> None:
    found = display_body("8=FIX.4.2\x019=65\x01 pay \u202etxt.exe".encode())
    assert found.form is BodyForm.TEXT
    assert found.text == "8=FIX.4.2␁9=65␁ pay ⟨U+202E⟩txt.exe"


def test_invalid_json_with_json_content_type_is_flagged() -> None:
    assert (
        display_body(b'{"a":', content_type=b"application/json").remark
        == "The content type is JSON, but the body is not valid JSON."
    )


def test_binary_data_is_shown_as_hex() -> None:
    found = display_body(b"\x80\x04\x95 pickle \xff and more")
    assert found.form is BodyForm.BINARY
    assert found.text.splitlines() == [
        "00000000  80 04 95 20 70 69 63 6b  6c 65 20 ff 20 61 6e 64  ... pickle . and",
        "00000010  20 6d 6f 72 65                                     more",
    ]


PACKERS = {
    b"gzip": gzip.compress,
    b"deflate": zlib.compress,
    b"zstd": zstandard.compress,
}


@all_cases("encoding", PACKERS)
def test_compressed_bodies_are_unpacked(encoding: bytes) -> None:
    packed = PACKERS[encoding](b'{"a":1}')
    found = display_body(packed, content_encoding=encoding)
    assert (found.form, found.compression) == (BodyForm.JSON, encoding.decode())
    assert found.remark == ""
    guessed = display_body(packed)
    assert guessed.text == found.text
    assert "content_encoding does not declare" in guessed.remark


def test_raw_deflate_is_unpacked_too() -> None:
    packer = zlib.compressobj(wbits=-15)
    assert display_body(packer.compress(b"hello") + packer.flush(), content_encoding=b"deflate").text == "hello"


def test_body_with_wrong_content_encoding_is_shown_raw() -> None:
    found = display_body(b"hello", content_encoding=b"gzip")
    assert (found.text, found.compression) == ("hello", "")
    assert "not valid gzip data" in found.remark
    assert "can't decompress" in display_body(b"\x0b\x02\x80hello\x03", content_encoding=b"br").remark
    assert display_body(b"x^2 + y", content_encoding=b"utf-8").text == "x^2 + y"


@pytest.mark.gate
@all_cases("encoding", PACKERS)
def test_decompression_bomb_uses_bounded_memory(encoding: bytes) -> None:
    bomb = PACKERS[encoding](b" " * 50_000_000)
    tracemalloc.start()
    found = display_body(bomb, content_encoding=encoding)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert found.cut
    assert len(found.text) == MOST
    assert peak < 20_000_000


def test_deeply_nested_json_is_not_indented() -> None:
    body = b"[" * 900 + b"1," * 20_000 + b"1" + b"]" * 900
    found = display_body(body)
    assert (found.form, len(found.text)) == (BodyForm.TEXT, len(body))


def test_large_body_is_truncated_at_a_character_boundary() -> None:
    found = display_body("ä".encode() * MAX_BYTES)
    assert (found.form, found.cut) == (BodyForm.TEXT, True)
    assert set(found.text) == {"ä"}
    assert display_body(b"a" + "ä".encode() * MAX_BYTES).form is BodyForm.TEXT


def test_amqp_1_0_body_is_decoded_unless_it_is_damaged() -> None:
    assert display_body(b"\x00\x53\x77\xa1\x05hello", type=b"amqp-1.0").text == '"hello"'
    found = display_body(b"\x00\x53\x77\xa1\x09hello", type=b"amqp-1.0")
    assert found.form is BodyForm.AMQP_1_0
    assert "AMQP 1.0" in found.remark


def test_empty_body_is_reported_as_empty() -> None:
    assert display_body(b"", content_type=b"application/json").form is BodyForm.EMPTY


@seeded
@given(
    st.binary(max_size=200) | st.text().map(lambda text: json.dumps(text).encode()),
    st.sampled_from([b"", b"application/json", b"text/plain; charset=utf-16"]),
    st.sampled_from([b"", b"gzip", b"deflate", b"zstd", b"utf-8", b"\xff"]),
)
def test_any_body_can_be_shown(body: bytes, content_type: bytes, encoding: bytes) -> None:
    shown = display_body(body, content_type=content_type, content_encoding=encoding)
    assert (shown.form is BodyForm.EMPTY) == (not body)
