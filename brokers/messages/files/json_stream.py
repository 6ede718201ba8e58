"""Reads JSON values from a stream, one at a time, in linear time and with memory for only the largest value.

ijson would accept duplicate keys and change a lone surrogate to `?`. Its errors quote the file and have no line number.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final, TextIO

from brokers.core.text_encoding import FileError, parse_json

_CHUNK: Final = 1 << 18
# The length of the longest possible message, with every byte of the body escaped.
_MAX_LENGTH: Final = 800 << 20
# Limits the characters outside strings, which take far more memory once they are parsed.
_MAX_STRUCTURE: Final = 4 << 20
# A syntax error this close to the end of the buffer may be a token that continues in the next chunk.
_LONGEST_TOKEN: Final = 16
# Concatenated files have a byte order mark at the start of each part.
_NOT_BLANK: Final = re.compile(r"[^ \t\n\f\xa0\ufeff]")
_STRING: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?')
_TABLE: Final = re.compile(r"(?![{\[\"]).*\bpayload_bytes\b(?!\")", re.DOTALL)
_DECODER: Final = json.JSONDecoder()


def read_json_values(text: TextIO) -> Iterator[tuple[int, Any]]:
    """Yield each value with the line on which it starts. For a list, yield its items. Raises FileError."""
    cursor = _Cursor(text)
    while start := cursor.peek():
        if start == "[":
            yield from _read_list(cursor)
        elif start == ",":
            raise cursor.build_error("unexpected comma (put the messages in [ ], or remove the commas between them)")
        else:
            yield cursor.line, cursor.read_value()


def _read_list(cursor: _Cursor) -> Iterator[tuple[int, Any]]:
    cursor.advance(1)
    is_first = True
    while (found := cursor.peek()) != "]":
        if found and not is_first:
            if found != ",":
                raise cursor.build_error("missing comma or closing bracket")
            trailing_comma = cursor.build_error("trailing comma")
            cursor.advance(1)
            if (found := cursor.peek()) == "]":
                raise trailing_comma
        if not found:
            raise cursor.build_error("unexpected end (a closing bracket is missing, or the text is cut off)")
        yield cursor.line, cursor.read_value()
        is_first = False
    cursor.advance(1)


class _Cursor:
    """A position in a stream of text whose lines end with LF."""

    def __init__(self, text: TextIO) -> None:
        self._text = text
        self._buffer, self._position = "", 0
        self.line = self._column = 1

    def peek(self) -> str:
        """Skip whitespace and return the next character, or "" at the end."""
        while (found := _NOT_BLANK.search(self._buffer, self._position)) is None:
            self.advance(len(self._buffer) - self._position)
            if not self._read_more():
                return ""
        self.advance(found.start() - self._position)
        return found[0]

    def advance(self, length: int) -> None:
        start, end = self._position, self._position + length
        if breaks := self._buffer.count("\n", start, end):
            self.line += breaks
            self._column = end - self._buffer.rfind("\n", start, end)
        else:
            self._column += length - self._buffer.startswith("\ufeff", start, end)
        self._position = end

    def read_value(self) -> Any:
        if _TABLE.match(self._buffer, self._position):
            raise FileError(
                f"Line {self.line}: This is a table, which doesn't preserve bodies and headers. Save the messages as "
                "JSON, with rabbitmqadmin v1 and --format=raw_json, or with warren messages export."
            )
        end = self._find_end_of_value()
        value = parse_json(self._buffer[self._position : end], first_line=self.line, first_column=self._column)
        self.advance(end - self._position)
        return value

    def build_error(self, cause: str) -> FileError:
        return FileError(f"Invalid JSON at line {self.line}, column {self._column}: {cause}.")

    def _find_end_of_value(self) -> int:
        """Buffer the next value and return its end. If it is invalid, include enough for `parse_json` to say why."""
        while True:
            try:
                return _DECODER.raw_decode(self._buffer, self._position)[1]
            except json.JSONDecodeError as error:
                is_cut_off = error.msg.startswith("Unterminated") or error.pos + _LONGEST_TOKEN > len(self._buffer)
            except ValueError, RecursionError:
                is_cut_off = False
            if not is_cut_off or not self._read_more():
                return len(self._buffer)

    def _read_more(self) -> bool:
        """At least double the unread text, so that a long value is parsed only a few times. Return False at the end."""
        rest = self._buffer[self._position :]
        if len(rest) > _MAX_LENGTH or (len(rest) > _MAX_STRUCTURE and _measure_structure(rest) > _MAX_STRUCTURE):
            raise FileError(
                f"Line {self.line}: This value is too large to be one message. If it wraps a list of messages, save "
                "only the list."
            )
        more = self._text.read(max(_CHUNK, len(rest)))
        self._buffer, self._position = rest + more, 0
        return bool(more)


def _measure_structure(text: str) -> int:
    return len(text) - sum(string.end() - string.start() for string in _STRING.finditer(text))
