"""Tests for reading files of messages: layouts, encodings, errors and limits."""

import gzip
import io
import json
import tracemalloc
import zipfile

import pytest

from brokers.core.text_encoding import FileError
from brokers.messages.files import json_stream
from brokers.messages.files.formats import convert_dump_queue_message
from brokers.messages.files.read import read_message_file
from brokers.rabbitmq.amqp.raw_message import message_to_json
from tests.support.cases import all_cases

BODIES = ['größe "}]\\\n😀\u2028', "b"]
VALUES = [{"body": body, "headers": {"n": -1.5e-7, "t": False}} for body in BODIES]
LAYOUTS = [
    "\n\n".join(json.dumps(value, ensure_ascii=False) for value in VALUES),
    json.dumps(VALUES),
    json.dumps(VALUES, indent=2),
    "".join(json.dumps(value, indent="\t") for value in VALUES),
    "\n[]\n\ufeff".join(json.dumps([value]) for value in VALUES),
]


def read_bodies(data: bytes, max_bytes: int | None = None) -> list[str]:
    return [entry.message.body.decode() for entry in read_message_file(io.BytesIO(data), max_bytes)]


def build_zip(files: dict[str, str]) -> bytes:
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()


def build_api_dump(**fields: object) -> bytes:
    valid = {"payload": "ab", "payload_encoding": "string", "payload_bytes": 2}
    return json.dumps([valid, valid | fields]).encode()


@all_cases("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
@all_cases("end", ["\n", "\r\n", "\r"])
def test_every_layout_is_read_in_any_unicode_encoding(encoding: str, end: str) -> None:
    for layout in LAYOUTS:
        data = layout.replace("\n", end).encode(encoding)
        assert read_bodies(data) == read_bodies(gzip.compress(data)) == BODIES


def test_chunk_boundaries_change_neither_messages_nor_error_positions(monkeypatch: pytest.MonkeyPatch) -> None:
    for size in range(1, 120):
        monkeypatch.setattr(json_stream, "_CHUNK", size)
        assert all(read_bodies(layout.encode()) == BODIES for layout in LAYOUTS)
        for layout in LAYOUTS[1:3]:
            broken = layout.replace('"b"', "b")
            with pytest.raises(json.JSONDecodeError) as expected:
                json.loads(broken)
            with pytest.raises(FileError, match=f"line {expected.value.lineno}, column {expected.value.colno}:"):
                read_bodies(broken.encode())


def test_file_that_is_cut_off_anywhere_is_refused() -> None:
    for data in (LAYOUTS[2].encode(), gzip.compress(LAYOUTS[0].encode()), build_zip({"a.json": LAYOUTS[0]})):
        for length in range(1, len(data)):
            with pytest.raises(FileError):
                read_bodies(data[:length])


@all_cases(
    ("data", "expected"),
    [
        ('{}\n{"body": "ö"}'.encode("latin-1"), "Invalid text at line 2, column 11: byte 0xF6 is not UTF-8."),
        (b'{}\n{\n  "body": 1\n}', "Line 2: body must be text."),
        (b"{}\n\nbody", "Invalid JSON at line 3, column 1"),
        (b'{}\n{"body": "a"\n{}\n', "Invalid JSON at line 3, column 1: expecting ',' delimiter"),
        (b"[" * 100_000, "Invalid JSON at line 1, column 202: nested too deeply"),
        (b"[{},\n]", "Invalid JSON at line 1, column 4: trailing comma"),
        (b"[{}\n{}]", "Invalid JSON at line 2, column 1: missing comma"),
        (b"{},\n{}", "Invalid JSON at line 1, column 3: unexpected comma"),
        (b'[{"body":"","body":""}]', "Invalid JSON at line 1, column 13: duplicate key"),
        (build_api_dump(payload="a"), "Line 1, message 2: The payload has 1 bytes, but payload_bytes is 2. It was tr"),
        (build_api_dump(payload="Ã«"), "Line 1, message 2: The payload has 4 bytes, but payload_bytes is 2. The file"),
        (build_api_dump(payload_encoding="base64"), "Line 1, message 2: payload is not valid base64"),
        (build_api_dump(payload_encoding=None), "Line 1, message 2: payload_encoding must be"),
        (build_api_dump(routingkey="a"), "Line 1, message 2: Unknown field 'routingkey'"),
        (build_api_dump(properties={"headers": {"x-warren-masked": 1}}), "Line 1, message 2: This message was export"),
        (b'{"headers": {"x-warren-masked": 1}}', "Line 1: This message was exported with masked values"),
        (b'{"Body": ""}', "Line 1: No message has a body."),
        (b'{"Body": "YQ==", "Timestamp": "2026-01-01T00:00:00"}', "Line 1: The timestamp must be a time with a zone"),
        (b'{"headers": null, "properties": {"routing_key": "a"}}', "Line 1: rabbitmq-dump-queue saves each body"),
        (b'{"error": "not_found", "reason": "x"}', "Line 1: This is an error response"),
        (b'{"queues": [], "exchanges": []}', "Line 1: This is a definitions file"),
        (b'{"value": [{}], "Count": 1}', "Line 1: This object wraps a list"),
        ("┌───┐\n│ payload_bytes │".encode(), "Line 1: This is a table"),
        (build_zip({"a.json": "{}\n1"}), "a.json: Line 2: A message must be a JSON object"),
        (build_zip({"a.dat": "x"}), "a.dat: The matching file 'a.json' is missing"),
        (build_zip({"[Content_Types].xml": "<Types/>"}), "This is an Excel or Word file"),
        (build_zip({"msg-0": "", "msg-1": "", "msg-0-headers+properties.json": "{}"}), "msg-1: The matching file"),
    ],
)
def test_error_names_the_line_and_the_cause(data: bytes, expected: str) -> None:
    with pytest.raises(FileError) as error:
        read_bodies(data)
    assert str(error.value).startswith(expected)


def test_folder_is_read_in_numeric_order_without_system_files() -> None:
    files = {"d/": "", "d/msg-10000": "b", "d/msg-9999": "a", "__MACOSX/d/._msg-9999": "x", "d/.DS_Store": "x"}
    assert read_bodies(build_zip(files)) == ["a", "b"]


def test_go_times_are_converted_to_the_original_numbers() -> None:
    metadata = {
        "properties": {"timestamp": "55840-11-08 23:15:23 +0100 CET"},
        "headers": {"x-death": [{"time": "2023-11-14T23:13:20+01:00"}]},
    }
    message = message_to_json(convert_dump_queue_message(metadata, b""))
    assert message["properties"] == {"timestamp": 1_700_000_000_123}
    assert message["headers"]["x-death"]["value"][0]["value"]["time"]["value"] == 1_700_000_000


def test_size_limit_applies_after_decompression() -> None:
    text = " " * (1 << 20) + "{}"
    for data in (text.encode(), gzip.compress(text.encode()), build_zip({"a.json": text})):
        assert read_bodies(data, len(text)) == [""]
        with pytest.raises(FileError, match="larger than 1 MiB"):
            read_bodies(data, 1 << 20)


def test_long_list_on_one_line_is_not_loaded_into_memory() -> None:
    file = io.BytesIO(json.dumps([{"body": "x" * 20_000}] * 1000).encode())
    tracemalloc.start()
    try:
        assert sum(1 for _ in read_message_file(file)) == 1000
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


def test_large_body_is_read_but_a_large_wrapper_is_not() -> None:
    assert read_bodies(json.dumps({"body": "x" * (9 << 20)}).encode()) == ["x" * (9 << 20)]
    with pytest.raises(FileError, match="too large to be one message"):
        read_bodies(b'{"rows": [' + b"{},".ljust(100) * 100_000)
