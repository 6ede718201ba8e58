"""Helpers for printing to the terminal and for reading and writing files.

Control characters in printed text are escaped, because names that come from a broker are untrusted.
"""

import json
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

Json = dict[str, Any]

_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
# JSON escapes the other control characters itself.
_CONTROL_IN_JSON: Final = re.compile("[\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


class CliError(Exception):
    """An error that ends the command. Its message is shown to the user."""


def escape_for_terminal(text: str) -> str:
    """Escape control characters, so that the text can't move the cursor or start a new line."""
    return _CONTROL.sub(_escape_matched_character, text)


def escape_multiline_text(text: str) -> str:
    """Escape control characters except for line breaks."""
    return "\n".join(map(escape_for_terminal, text.split("\n")))


def escape_json_for_terminal(text: str) -> str:
    """Escape the characters in JSON text that a terminal could interpret as control sequences."""
    return _CONTROL_IN_JSON.sub(_escape_matched_character, text)


def _escape_matched_character(match: re.Match[str]) -> str:
    return f"\\u{ord(match[0]):04x}"


def discard_stdout() -> None:
    """Call this after a BrokenPipeError. Otherwise, Python reports the error again when it closes standard output."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def print_line(text: str = "") -> None:
    sys.stdout.write(f"{escape_for_terminal(text)}\n")


def print_to_stderr(text: str) -> None:
    sys.stderr.write(f"{escape_multiline_text(text)}\n")


def print_json(value: object, *, indent: int | None = 2) -> None:
    """Print JSON. Non-ASCII characters are escaped if standard output isn't UTF-8."""
    is_utf8 = (getattr(sys.stdout, "encoding", None) or "utf-8").lower().replace("-", "") == "utf8"
    text = json.dumps(value, indent=indent, ensure_ascii=not is_utf8)
    sys.stdout.write(f"{escape_json_for_terminal(text)}\n")


def print_table(headers: Sequence[str], rows: Sequence[Sequence[str]], *, numeric: Sequence[str] = ()) -> None:
    """Print a table. Columns whose headers are listed in `numeric` are right-aligned."""
    table = [[escape_for_terminal(cell) for cell in row] for row in (headers, *rows)]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    for row in table:
        cells = zip(headers, row, widths, strict=True)
        print_line("  ".join(cell.rjust(n) if head in numeric else cell.ljust(n) for head, cell, n in cells).rstrip())


def read_file(name: str, max_bytes: int = -1) -> bytes:
    """Return a file's content, or its first `max_bytes`. If `name` is "-", read standard input."""
    try:
        if name == "-":
            return sys.stdin.buffer.read(max_bytes)
        with Path(name).open("rb") as file:
            return file.read(max_bytes)
    except OSError as error:
        raise CliError(f"Can't read {name}: {error.strerror}.") from error


def write_file(name: str, text: str, *, private: bool = False) -> None:
    """Write to standard output if `name` is "-". With `private`, a new file is readable only by its owner."""
    if name == "-":
        sys.stdout.write(text)
        return
    mode = 0o600 if private else 0o666
    try:
        with open(name, "w", encoding="utf-8", opener=lambda path, flags: os.open(path, flags, mode)) as file:
            file.write(text)
    except OSError as error:
        raise CliError(f"Can't write {name}: {error.strerror}.") from error
