"""Messages as JSON lines: what `messages export` writes, other programs write, and editors save again."""

from __future__ import annotations

import io
from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter, LetterError, from_json
from brokers.text_encoding import FileError, parse_json, split_lines

# What `messages look` writes beside a letter's own fields.
BESIDE: Final = frozenset({"position", "redelivered", "delivery_count", "offset", "inbox_id"})
# Characters of the longest message, with every byte of its body escaped.
_LONGEST: Final = 800 << 20


class LineError(Exception):
    """Input that is not a list of messages. The error message names the line and the cause."""


def read_lines(file: io.BufferedReader) -> Iterator[tuple[int, Letter]]:
    """Yield each message with its line number, skipping blank lines. Raises LineError."""
    try:
        for number, line in split_lines(file, _LONGEST):
            yield number, _parse_message(number, line)
    except FileError as error:
        raise LineError(str(error)) from error


def _parse_message(number: int, line: str) -> Letter:
    if line.strip() in {"{", "["}:
        cause = "Found a list, or a message that spans several lines."
        raise LineError(f"Line {number}: {cause} Each line must be one message as a JSON object.")
    try:
        return from_json(parse_json(line, first_line=number), ignore=BESIDE)
    except (LetterError, CodecError) as error:
        raise LineError(f"Line {number}: {error}") from error
