"""The reader for uploaded files: encodings, and the line, column and cause of each error."""

import gzip
import io
import json

import pytest
import zstandard

from brokers.core.text_encoding import MAX_DEPTH, FileError, decode_text, parse_json, read_json, split_lines
from brokers.notifications.channels.checks import get_ca_certificate_error
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.http import tls
from tests.support.cases import all_cases
from tests.support.servers.certificates import make_certificate

DOCUMENT = {"queues": [{"name": "größe \U0001f407 \ufffd", "arguments": {"x-max-length": 2**63, "ratio": 0.5}}]}
ENCODINGS = [
    (encoding, bom)
    for encoding in ("utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be")
    for bom in ("", "\ufeff", "\ufeff\ufeff")
]


@all_cases("encoding, bom", ENCODINGS)
def test_every_unicode_encoding_gives_the_same_content(encoding: str, bom: str) -> None:
    text = json.dumps(DOCUMENT, ensure_ascii=False, indent=2).replace("\n", "\r\n")
    assert decode_text((bom + text).encode(encoding)) == text
    assert read_json((bom + text).encode(encoding)) == DOCUMENT
    assert read_json((bom + json.dumps(DOCUMENT)).encode(encoding)) == DOCUMENT
    stream = io.BufferedReader(io.BytesIO(f'{bom}"ä"\r\n\r\n{bom}2\r3'.encode(encoding)))
    assert list(split_lines(stream, 100)) == [(1, '"ä"'), (3, "2"), (4, "3")]
    assert not stream.closed


@all_cases(
    "data, expected",
    [
        (b'{\n "a": [1],\n}', "Invalid JSON at line 2, column 10: trailing comma."),
        (b"[\r\n1,\r\n2,\r\n]", "line 3, column 2: trailing comma."),
        ("[\r1,\r]".encode("utf-16"), "line 2, column 2: trailing comma."),
        (b'{"a": 1\n "b": 2}', "line 2, column 2: expecting ',' delimiter."),
        (b'{"a": [1,\n', "line 1, column 10: unexpected end"),
        (b'{"a": "b', "line 1, column 7: unterminated string."),
        (b'{\n // note\n "a": 1}', "line 2, column 2: comments are not allowed"),
        (b"{'a': 1}", "line 1, column 2: expecting property name enclosed in double quotes."),
        ("{\u201ca\u201d: 1}".encode(), "column 2: unexpected character U+201C (left double quotation mark)."),
        ('{"a":\u00a01}'.encode(), "line 1, column 6: unexpected character U+00A0 (no-break space)."),
        (b'{"a": "x\ny"}', "line 1, column 9: invalid control character."),
        (b'{"pattern": "^amq\\."}', "line 1, column 18: invalid \\escape"),
        (b"{}\n{}", "line 2, column 1: extra data"),
        (b"<html>", "line 1, column 1: expecting value."),
        (b"# export\nqueues:\n  - name: a\n", "looks like YAML"),
        (b"- name: a\n", "looks like YAML"),
        (b"", "The file is empty."),
        (b"\xef\xbb\xbf \n", "The file is empty."),
        (gzip.compress(b"{}"), "Save the file as uncompressed UTF-8 text."),
        (zstandard.compress(b"{}"), "Save the file as uncompressed UTF-8 text."),
        (b'{"a": {"b": "\\"b\\":"}, "b": 1,\n "\\u0061": 2}', 'line 2, column 2: duplicate key "a".'),
        (b'{"a": NaN}', "line 1, column 7: NaN is not a JSON number"),
        (b"[1e999]", "line 1, column 2: number out of range"),
        (b"[" + b"9" * 5000 + b"]", "line 1, column 2: number out of range"),
        (b'["\\ud83d"]', "line 1, column 2: incomplete \\u escape"),
        (b"[" * (MAX_DEPTH + 1) + b"]" * (MAX_DEPTH + 1), f"column {MAX_DEPTH + 1}: nested too deeply"),
        (b"[" * 100_000, f"column {MAX_DEPTH + 1}: nested too deeply"),
        ('{\n"größe": 1}'.encode("cp1252"), "Invalid text at line 2, column 4: byte 0xF6 is not UTF-8."),
        ("{\n}".encode("utf-16")[:-1], "an incomplete character, so it is cut off"),
        (b"{}\n" + "{}".encode("utf-16-le"), "line 2, column 2: a zero byte"),
    ],
)
def test_errors_include_the_position_and_cause(data: bytes, expected: str) -> None:
    with pytest.raises(FileError) as error:
        read_json(data)
    assert expected in str(error.value)


def test_reading_continues_after_a_bad_line() -> None:
    lines = split_lines(io.BufferedReader(io.BytesIO(b'1\n"\xe4"\n3\n' + b"4" * 20)), 10)
    assert next(lines) == (1, "1")
    number, line = next(lines)
    with pytest.raises(FileError, match="line 2, column 2: byte 0xE4"):
        parse_json(line, first_line=number)
    assert next(lines) == (3, "3")
    with pytest.raises(FileError, match="Line 4 is longer than 10 characters"):
        next(lines)


def test_utf16_stream_that_is_cut_off_is_refused() -> None:
    with pytest.raises(FileError, match="cut off"):
        list(split_lines(io.BufferedReader(io.BytesIO("1\n2\n".encode("utf-16")[:-1])), 10))


@all_cases("prefix", ["\ufeff", "# Issuer: Müller CA\r\n"])
def test_a_pasted_certificate_can_have_a_bom_or_comments(prefix: str) -> None:
    pair = make_certificate("ca")
    certificate, key = prefix + pair.cert_pem, prefix + pair.key_pem
    endpoint = Endpoint("https://127.0.0.1", ca_pem=certificate, client_cert_pem=certificate, client_key_pem=key)
    assert tls.create_broker_tls_context(endpoint).cert_store_stats()["x509"] == 1
    assert get_ca_certificate_error(certificate) == ""
    assert get_ca_certificate_error(certificate.replace("-----\n", "-----\n\u00a0", 1))
