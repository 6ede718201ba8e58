"""Reads the messages in a JSON file, a gzip file, or a ZIP file of a dump folder."""

import gzip
import io
import re
import shutil
import tempfile
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import IO, Any, Final

from brokers.core.text_encoding import FileError, open_text, read_json
from brokers.messages.files.formats import FileFormat, convert_dump_queue_message, convert_message
from brokers.messages.files.json_stream import read_json_values
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.raw_message import RawMessage

_DUMP_QUEUE_BODY: Final = re.compile(r"msg-\d+")
_DUMP_QUEUE_METADATA: Final = "-headers+properties.json"
_MAX_BODY_BYTES, _MAX_METADATA_BYTES = 128 << 20, 4 << 20
_SYSTEM_FILE: Final = re.compile(r"\._.*|\.DS_Store|Thumbs\.db|desktop\.ini")
_ZIP_ENCRYPTED: Final = 1


@dataclass(frozen=True, slots=True)
class FileMessage:
    """A message and its `location` in the file, such as "Line 12"."""

    location: str
    format: FileFormat
    message: RawMessage


def read_message_file(file: IO[bytes], max_bytes: int | None = None) -> Iterator[FileMessage]:
    """Yield a file's messages. `max_bytes` limits its size after decompression.

    Raises FileError, possibly after the last message, so read all messages before publishing any.
    """
    first, has_body = None, False
    try:
        for entry in _read_container(file, max_bytes):
            first = first or entry
            has_body = has_body or entry.format is not FileFormat.RABTAP or bool(entry.message.body)
            yield entry
    except (gzip.BadGzipFile, zipfile.BadZipFile, zlib.error, EOFError, UnicodeError, NotImplementedError) as error:
        raise FileError("The compressed file is damaged or cut off.") from error
    if first and not has_body:
        raise FileError(
            f"{first.location}: No message has a body. By default, rabtap saves the bodies in separate .dat files. "
            "Publish a ZIP file of the whole folder."
        )


class _LimitedReader(io.RawIOBase):
    """Reads from a buffered file without closing it, and raises FileError after `max_bytes`."""

    def __init__(self, file: IO[bytes] | gzip.GzipFile, max_bytes: int | None) -> None:
        self._file, self._max_bytes, self._size = file, max_bytes, 0
        self._has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        # On a terminal, reading past the end would wait for another Ctrl-D.
        data = b"" if self._has_ended else self._file.read(len(buffer))
        self._has_ended = len(data) < len(buffer)
        self._size += len(data)
        check_file_size(self._size, self._max_bytes)
        buffer[: len(data)] = data
        return len(data)


def check_file_size(size: int, max_bytes: int | None) -> None:
    """Raise FileError if `size` is over the limit."""
    if max_bytes is not None and size > max_bytes:
        raise FileError(
            f"The file's content is larger than {max_bytes >> 20:,} MiB. Split it, or use warren messages publish."
        )


def _read_container(file: IO[bytes], max_bytes: int | None) -> Iterator[FileMessage]:
    with ExitStack() as stack:
        stream = io.BufferedReader(_LimitedReader(file, max_bytes))
        if stream.peek().startswith((b"PK\x03\x04", b"PK\x05\x06")):
            # A ZIP file's index is at its end, and a pipe can't seek.
            copy = stack.enter_context(tempfile.TemporaryFile())
            shutil.copyfileobj(stream, copy)
            yield from _read_zip(stack.enter_context(zipfile.ZipFile(copy)), max_bytes)
            return
        if stream.peek().startswith(b"\x1f\x8b"):
            stream = io.BufferedReader(_LimitedReader(stack.enter_context(gzip.GzipFile(fileobj=stream)), max_bytes))
        if stream.peek().startswith((b"ustar\0", b"ustar  \0"), 257):
            raise FileError("This is a tar file. Publish a ZIP file of the folder instead.")
        yield from _read_json_messages(stream)


def _read_json_messages(stream: io.BufferedReader[Any]) -> Iterator[FileMessage]:
    previous_line = 0
    with open_text(stream) as text:
        for number, (line, value) in enumerate(read_json_values(text), 1):
            location = f"Line {line}, message {number}" if line == previous_line else f"Line {line}"
            previous_line = line
            with _locate_errors(location):
                entry = FileMessage(location, *convert_message(value))
            yield entry


def _list_zip_names(archive: zipfile.ZipFile, max_bytes: int | None) -> set[str]:
    """Return the names of the files to read. Raises FileError if the archive can't be used."""
    members = [
        member
        for member in archive.infolist()
        if not member.filename.endswith(("/", "\\")) and not _SYSTEM_FILE.fullmatch(_get_base_name(member.filename))
    ]
    check_file_size(sum(member.file_size for member in members), max_bytes)
    if any(member.flag_bits & _ZIP_ENCRYPTED for member in members):
        raise FileError("The ZIP file is encrypted. Create it again without a password.")
    if any(member.compress_type not in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED} for member in members):
        raise FileError("The ZIP file uses an unsupported compression method. Create it again with Deflate.")
    names = {member.filename for member in members}
    if len(names) < len(members):
        raise FileError("The ZIP file contains several files with the same name.")
    if "[Content_Types].xml" in names:
        raise FileError("This is an Excel or Word file. Save the messages as JSON lines.")
    return names


def _read_zip(archive: zipfile.ZipFile, max_bytes: int | None) -> Iterator[FileMessage]:
    names = _list_zip_names(archive, max_bytes)
    has_metadata = any(name.endswith(_DUMP_QUEUE_METADATA) for name in names)
    has_body_files = any(name.endswith(".dat") for name in names)
    for name in sorted(names, key=_pad_numbers):
        label = repr(name[-200:])[1:-1]
        with _locate_errors(label):
            if name.endswith(_DUMP_QUEUE_METADATA):
                _require_member(archive, name.removesuffix(_DUMP_QUEUE_METADATA))
            elif name.endswith(".dat"):
                _require_member(archive, name.removesuffix(".dat") + ".json")
            elif _DUMP_QUEUE_BODY.fullmatch(_get_base_name(name)):
                metadata = _read_metadata(archive, name + _DUMP_QUEUE_METADATA) if has_metadata else {}
                message = convert_dump_queue_message(metadata, _read_member(archive, name, _MAX_BODY_BYTES))
                yield FileMessage(label, FileFormat.DUMP_QUEUE, message)
            elif has_body_files:
                body = _read_member(archive, name.removesuffix(".json") + ".dat", _MAX_BODY_BYTES)
                file_format, message = convert_message(_read_metadata(archive, name))
                yield FileMessage(label, file_format, replace(message, body=body))
            else:
                with archive.open(name) as member:
                    for entry in _read_json_messages(io.BufferedReader(_LimitedReader(member, None))):
                        yield replace(entry, location=f"{label}: {entry.location}")


def _require_member(archive: zipfile.ZipFile, name: str) -> zipfile.ZipInfo:
    try:
        return archive.getinfo(name)
    except KeyError:
        raise FileError(f"The matching file {name[-200:]!r} is missing.") from None


def _read_member(archive: zipfile.ZipFile, name: str, max_bytes: int) -> bytes:
    if _require_member(archive, name).file_size > max_bytes:
        raise FileError(f"{name[-200:]!r} is larger than {max_bytes >> 20} MiB.")
    with archive.open(name) as member:
        return member.read(max_bytes + 1)


def _read_metadata(archive: zipfile.ZipFile, name: str) -> Any:
    return read_json(_read_member(archive, name, _MAX_METADATA_BYTES))


def _get_base_name(name: str) -> str:
    return PurePosixPath(name.replace("\\", "/")).name


def _pad_numbers(name: str) -> str:
    """Return a sort key that puts msg-9999 before msg-10000."""
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name) + name


@contextmanager
def _locate_errors(location: str) -> Iterator[None]:
    try:
        yield
    except (FileError, InvalidMessageError, CodecError) as error:
        raise FileError(f"{location}: {error}") from error
