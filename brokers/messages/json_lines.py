"""Messages as JSON lines: what `messages export` writes, other programs write, and editors save again."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter, LetterError, from_json
from brokers.text_encoding import encoding_of

# What `messages look` writes beside a letter's own fields.
BESIDE: Final = frozenset({"position", "redelivered", "delivery_count", "offset", "inbox_id"})
_ESCAPED: Final = re.compile("[\udc80-\udcff]")
_NOT_UTF_8: Final = "This is not UTF-8. Save the file as UTF-8 and try again."
# Characters of the longest message, with every byte of its body escaped.
_LONGEST: Final = 800 << 20


class LineError(Exception):
    """A line that is no message. The text names it by its number, and says why."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(f"Line {number}: {reason}")
        self.number = number


def read_lines(file: io.BufferedReader) -> Iterator[tuple[int, Letter]]:
    """Return each message with the number of its line; empty lines are passed over. Raises LineError.

    The text is UTF-8, UTF-16 or UTF-32, with or without a byte-order mark, and lines end as on any system.
    """
    # Bytes that are no UTF-8 are found later, line by line: an error here would name no line.
    text = io.TextIOWrapper(file, encoding=encoding_of(file.peek(4)[:4]), errors="surrogateescape")
    number = 0
    try:
        while line := _next(text, number + 1):
            number += 1
            if line.strip():
                yield number, _letter(number, line)
    finally:
        text.detach()  # else the file would be closed with it


def _next(text: io.TextIOWrapper, number: int) -> str:
    try:
        line = text.readline(_LONGEST)
    except UnicodeError as error:
        raise LineError(number, _NOT_UTF_8) from error
    if not line.isascii() and _ESCAPED.search(line):
        raise LineError(number, _NOT_UTF_8)
    if len(line) == _LONGEST:
        raise LineError(number, "This is longer than any message.")
    return line


def _letter(number: int, line: str) -> Letter:
    try:
        value = json.loads(line)
    except ValueError as error:
        raise LineError(number, f"{_why(line, error)}. Each line must be one message as a JSON object.") from error
    except RecursionError as error:
        raise LineError(number, "Its JSON is nested too deeply.") from error
    try:
        return from_json(value, ignore=BESIDE)
    except (LetterError, CodecError) as error:
        raise LineError(number, str(error)) from error


def _why(line: str, error: ValueError) -> str:
    if line.strip() in {"{", "["}:
        return "This is a list, or a message that goes over several lines"
    if isinstance(error, json.JSONDecodeError):
        return f"This is no JSON: {error.msg} at character {error.colno}"
    return "This is no JSON"
