"""Decodes user-provided files to text and parses them as JSON.

UTF-8, UTF-16 and UTF-32 are supported, with or without a byte order mark (BOM). Invalid bytes cause an error. Error
messages give the line, column and cause, but never quote a value, because files can contain passwords.
"""

import io
import json
import math
import re
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

# Far beyond any real document, and low enough for recursive code to process the result.
MAX_DEPTH: Final = 200

_BOM: Final = "\ufeff"
# With `errors="surrogateescape"`, an invalid byte becomes a lone surrogate, whose position can be reported.
_NOT_TEXT: Final = re.compile("[\0\ud800-\udfff]")

_TOKEN: Final = re.compile(r'(?P<string>"(?:[^"\\]++|\\.)*+")(?P<key>\s*+:)?|[{}\[\]]|[-+.\w]++')
_SURROGATE_ESCAPE: Final = re.compile(r"\\u[dD][89a-fA-F]")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_YAML: Final = re.compile(r"(?:\s*+#[^\r\n]*+)*+\s*+(?:---|%YAML|-\s|[\w.-]++:(?:\s|$))")
_INCOMPLETE: Final = "The file has an incomplete character, so it is cut off or mixes encodings. Save it as UTF-8."


class FileError(ValueError):
    """A file can't be read. The error message is ready to be shown to the user."""


def decode_text(data: bytes) -> str:
    """Decode a file and remove its BOM, leaving line endings unchanged. Raises FileError."""
    try:
        text = data.decode(json.detect_encoding(data), errors="surrogateescape").lstrip(_BOM)
    except UnicodeDecodeError:
        raise FileError(_INCOMPLETE) from None
    _reject_invalid_characters(text, (1, 1))
    return text


def read_json(data: bytes) -> Any:
    """Decode a file and parse it as JSON. Raises FileError."""
    return parse_json(decode_text(data))


def parse_json(text: str, *, first_line: int = 1, first_column: int = 1) -> Any:
    """Parse JSON text, such as a pasted file or one line from `split_lines`. Raises FileError.

    Duplicate keys, NaN, Infinity, unpaired surrogates and nesting deeper than MAX_DEPTH are errors.
    """
    text, start = text.lstrip(_BOM), (first_line, first_column)
    _reject_invalid_characters(text, start)
    if not text or text.isspace():
        raise FileError("The file is empty.")
    try:
        value = _DECODER.decode(text)
    except json.JSONDecodeError as error:
        position, cause = _explain_syntax_error(text, error)
        raise _build_invalid_json_error(text, position, start, cause) from None
    except ValueError, RecursionError:
        _validate_json_tokens(text, start)
        raise
    if _SURROGATE_ESCAPE.search(text) or _exceeds_max_depth(value):
        _validate_json_tokens(text, start)
    return value


def split_lines(stream: io.BufferedReader, max_length: int) -> Iterator[tuple[int, str]]:
    """Yield (line number, text) for each non-blank line. Raises FileError if a line is too long.

    A line with invalid bytes is still yielded, and fails later in `parse_json`. This lets the caller skip that line and
    continue.
    """
    with open_text(stream) as text:
        for number, line in enumerate(iter(lambda: text.readline(max_length), ""), 1):
            if len(line) == max_length:
                raise FileError(f"Line {number} is longer than {max_length:,} characters.")
            # Concatenated files have a BOM at the start of each part.
            if (content := line.lstrip(_BOM).removesuffix("\n")).strip():
                yield number, content


@contextmanager
def open_text(stream: io.BufferedReader) -> Iterator[io.TextIOWrapper]:
    """Decode a stream and convert its line endings to LF. Invalid bytes fail later, in `parse_json`."""
    text = io.TextIOWrapper(stream, json.detect_encoding(stream.peek()), errors="surrogateescape")
    try:
        yield text
    except UnicodeDecodeError:
        raise FileError(_INCOMPLETE) from None
    finally:
        if not stream.closed:
            text.detach()  # otherwise the wrapper closes the stream


def _reject_invalid_characters(text: str, start: tuple[int, int]) -> None:
    if (text.isascii() and "\0" not in text) or (found := _NOT_TEXT.search(text)) is None:
        return
    code = ord(found[0])
    if code == 0:
        cause = "a zero byte, so the file is binary or mixes encodings"
    elif 0xDC80 <= code <= 0xDCFF:
        cause = f"byte 0x{code - 0xDC00:02X} is not UTF-8"
    else:
        cause = "an incomplete character"
    place = format_line_and_column(text, found.start(), *start)
    raise FileError(f"Invalid text at {place}: {cause}. Save the file as uncompressed UTF-8 text.")


def format_line_and_column(text: str, position: int, first_line: int = 1, first_column: int = 1) -> str:
    """Return an offset in a text as "line 12, column 5"."""
    breaks = text.count("\n", 0, position) + text.count("\r", 0, position) - text.count("\r\n", 0, position)
    line_start = max(text.rfind("\n", 0, position), text.rfind("\r", 0, position)) + 1
    return f"line {first_line + breaks}, column {position - line_start + (1 if breaks else first_column)}"


def _build_invalid_json_error(text: str, position: int, start: tuple[int, int], cause: str) -> FileError:
    return FileError(f"Invalid JSON at {format_line_and_column(text, position, *start)}: {cause}.")


def _explain_syntax_error(text: str, error: json.JSONDecodeError) -> tuple[int, str]:
    """Return the position and cause of a syntax error.

    Python's message is used, except where it hides the cause. It is "Expecting property name enclosed in double quotes"
    for a comment, a typographic quote and a no-break space.
    """
    before = text[: error.pos].rstrip()
    found = text[error.pos : error.pos + 1]
    if _YAML.match(text):
        return len(text) - len(text.lstrip()), "this looks like YAML. Convert it to JSON"
    if not found:
        return len(before), "unexpected end (a closing bracket is missing, or the text is cut off)"
    if error.msg.startswith("Illegal trailing comma"):
        return error.pos, "trailing comma"
    if text.startswith(("//", "/*", "#"), error.pos):
        return error.pos, "comments are not allowed"
    if text.startswith("```", error.pos):
        return error.pos, "remove the Markdown code fence (```)"
    if not found.isascii() and not found.isalnum():
        return error.pos, f"unexpected character U+{ord(found):04X} ({unicodedata.name(found, 'unnamed').lower()})"
    # Some messages end with "at" or "starting at", which Python follows with the position.
    return error.pos, re.sub(r"( starting)? at$", "", error.msg[0].lower() + error.msg[1:])


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise ValueError("duplicate key")
    return members


def _parse_finite_number(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError("not a finite number")
    return number


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_reject_duplicate_keys, parse_float=_parse_finite_number, parse_constant=_parse_finite_number
)


def _exceeds_max_depth(value: Any) -> bool:
    level = [value] if isinstance(value, dict | list) else []
    for _ in range(MAX_DEPTH):
        members = (member for parent in level for member in (parent.values() if isinstance(parent, dict) else parent))
        level = [member for member in members if isinstance(member, (dict, list))]
        if not level:
            return False
    return True


def _validate_json_tokens(text: str, start: tuple[int, int]) -> None:
    """Raise FileError, with a line and column, for problems such as duplicate keys or NaN.

    Python's parser either accepts these or doesn't report where they are, which users need in a long file.
    """
    open_keys: list[set[str]] = []
    for token in _TOKEN.finditer(text):
        if cause := _describe_token_problem(token, open_keys):
            raise _build_invalid_json_error(text, token.start(), start, cause) from None


def _describe_token_problem(token: re.Match[str], open_keys: list[set[str]]) -> str:
    """Return why a JSON token is invalid, or "". `open_keys` holds the keys seen so far at each nesting level."""
    if token[0] in {"{", "["}:
        open_keys.append(set())
        return f"nested too deeply (more than {MAX_DEPTH} levels)" if len(open_keys) > MAX_DEPTH else ""
    if token[0] in {"}", "]"}:
        open_keys.pop()
        return ""
    try:
        value, _ = _DECODER.raw_decode(token[0])
    except ValueError:
        return f"{token[0]} is not a JSON number" if token[0].endswith(("NaN", "Infinity")) else "number out of range"
    if token["string"] and _SURROGATE.search(value):
        return "incomplete \\u escape (half of a surrogate pair)"
    if token["key"]:
        if value in open_keys[-1]:
            return f"duplicate key {json.dumps(value[:80], ensure_ascii=False)}"
        open_keys[-1].add(value)
    return ""
