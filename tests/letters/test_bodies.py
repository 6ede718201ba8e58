"""Bodies as people read them: JSON, text, binary, compressed, and bombs."""

from __future__ import annotations

import gzip
import json
import time
import tracemalloc
import zlib

import zstandard
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.bodies import MOST, BodyForm, readable_body
from tests.letters.strategies import seeded
from tests.support.cases import all_cases


def test_json_is_formatted_and_keeps_its_numbers() -> None:
    found = readable_body(b'{"price":1.10,"id":12345678901234567890,"big":1e400}')
    assert found.form is BodyForm.JSON
    assert found.text == '{\n  "price": 1.10,\n  "id": 12345678901234567890,\n  "big": 1e400\n}'


def test_text_stays_text() -> None:
    assert readable_body("<b>größe</b>".encode()).text == "<b>größe</b>"
    assert readable_body(b"42").form is BodyForm.TEXT
    assert readable_body(b"{no json}").form is BodyForm.TEXT
    assert readable_body("größe".encode("latin-1"), content_type=b"text/plain; charset=ISO-8859-1").text == "größe"


def test_characters_that_change_the_display_are_visible() -> None:
    found = readable_body("8=FIX.4.2\x019=65\x01 pay \u202etxt.exe".encode())
    assert found.form is BodyForm.TEXT
    assert found.text == "8=FIX.4.2␁9=65␁ pay ⟨U+202E⟩txt.exe"


def test_a_body_that_should_be_json_and_is_not_says_so() -> None:
    assert (
        readable_body(b'{"a":', content_type=b"application/json").remark
        == "The content type is JSON, but the body is not valid JSON."
    )


def test_binary_data_is_hexadecimal() -> None:
    found = readable_body(b"\x80\x04\x95 pickle \xff and more")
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
    found = readable_body(packed, content_encoding=encoding)
    assert (found.form, found.unpacked_from, found.size) == (BodyForm.JSON, encoding.decode(), len(packed))
    assert found.remark == ""
    guessed = readable_body(packed)
    assert guessed.text == found.text
    assert "content_encoding does not declare" in guessed.remark


def test_raw_deflate_is_unpacked_too() -> None:
    packer = zlib.compressobj(wbits=-15)
    assert readable_body(packer.compress(b"hello") + packer.flush(), content_encoding=b"deflate").text == "hello"


def test_a_body_that_is_not_compressed_as_it_says_is_shown_as_it_is() -> None:
    found = readable_body(b"hello", content_encoding=b"gzip")
    assert (found.text, found.unpacked_from) == ("hello", "")
    assert "not valid gzip data" in found.remark
    assert "can't decompress" in readable_body(b"\x0b\x02\x80hello\x03", content_encoding=b"br").remark
    assert readable_body(b"x^2 + y", content_encoding=b"utf-8").text == "x^2 + y"


@all_cases("encoding", PACKERS)
def test_a_bomb_costs_little(encoding: bytes) -> None:
    bomb = PACKERS[encoding](b" " * 50_000_000)
    tracemalloc.start()
    start = time.process_time()
    found = readable_body(bomb, content_encoding=encoding)
    took, (_, peak) = time.process_time() - start, tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert found.cut
    assert len(found.text) == MOST
    assert took < 0.5
    assert peak < 20_000_000


def test_deeply_nested_json_is_not_blown_up() -> None:
    body = b"[" * 900 + b"1," * 50_000 + b"1" + b"]" * 900
    found = readable_body(body)
    assert (found.form, len(found.text)) == (BodyForm.TEXT, len(body))


def test_a_large_body_is_cut_between_characters() -> None:
    found = readable_body("ä".encode() * MOST)
    assert (found.form, found.cut) == (BodyForm.TEXT, True)
    assert set(found.text) == {"ä"}
    assert readable_body(b"a" + "ä".encode() * MOST).form is BodyForm.TEXT


def test_amqp_1_0_is_not_shown_as_text() -> None:
    found = readable_body(b"\x00\x53\x77\xa1\x05hello", message_type=b"amqp-1.0")
    assert found.form is BodyForm.AMQP_1_0
    assert "AMQP 1.0" in found.remark


def test_an_empty_body() -> None:
    assert readable_body(b"", content_type=b"application/json").form is BodyForm.EMPTY


@seeded
@given(
    st.binary(max_size=200) | st.text().map(lambda text: json.dumps(text).encode()),
    st.sampled_from([b"", b"application/json", b"text/plain; charset=utf-16"]),
    st.sampled_from([b"", b"gzip", b"deflate", b"zstd", b"utf-8", b"\xff"]),
)
def test_any_body_can_be_shown(body: bytes, content_type: bytes, encoding: bytes) -> None:
    assert readable_body(body, content_type=content_type, content_encoding=encoding).size == len(body)
