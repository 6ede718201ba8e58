"""Decodes user-provided files to text and parses them as JSON.

UTF-8, UTF-16 and UTF-32 are supported, with or without a byte order mark (BOM). Invalid bytes cause an error. Error
messages give the line, column and cause, but never quote a value, because files can contain passwords.
"""

from __future__ import annotations

import codecs
import io
import json
import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

# Far beyond any real document, and low enough for recursive code to process the result.
MAX_DEPTH: Final = 200

# Longest first: the UTF-32 BOM starts with the UTF-16 BOM.
_BOMS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_BOM: Final = "\ufeff"
_COMPRESSED: Final = (
    (re.compile(rb"\x1f\x8b"), "gzip"),
    (re.compile(rb"PK[\x03\x05][\x04\x06]"), "zip"),
    (re.compile(rb"\x28\xb5\x2f\xfd"), "zstd"),
    (re.compile(rb"BZh[1-9]1AY&SY"), "bzip2"),
    (re.compile(rb"\xfd7zXZ"), "xz"),
    (re.compile(rb"7z\xbc\xaf"), "7z"),
)
_SIGNATURE_BYTES: Final = 10
_MARK_INVALID: Final = "warren.mark_invalid"
_NOT_TEXT: Final = re.compile("[\0\ud800-\udfff]")

_TOKEN: Final = re.compile(r'(?P<string>"(?:[^"\\]++|\\.)*+")(?P<key>\s*+:)?|[{}\[\]]|[-+.\w]++')
_SURROGATE_ESCAPE: Final = re.compile(r"\\u[dD][89a-fA-F]")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_YAML: Final = re.compile(r"(?:\s*+#[^\r\n]*+)*+\s*+(?:---|%YAML|-\s|[\w.-]++:(?:\s|$))")
_OTHER_FORMATS: Final = {"<": "this looks like HTML or XML", "`": "remove the Markdown code fence (```)"}
# Explanations, keyed by the start of the error message from Python's parser.
_CAUSES: Final = (
    ("Expecting property name", "expected a key in double quotes"),
    ("Expecting ':'", "missing colon after the key"),
    ("Expecting ','", "missing comma or closing bracket"),
    ("Expecting value", "expected a value (text needs double quotes)"),
    ("Unterminated string", "missing closing quote"),
    ("Invalid control character", "line break or control character inside a string"),
    ("Invalid \\", "invalid escape (write a backslash as \\\\)"),
    ("Extra data", "more text after the end of the JSON value"),
)


class FileError(ValueError):
    """A file can't be read. The error message is ready to be shown to the user."""


def decode_text(data: bytes) -> str:
    """Decode a file and remove its BOM, leaving line endings unchanged. Raises FileError."""
    text = data.decode(_detect_encoding(data[:_SIGNATURE_BYTES]), _MARK_INVALID).lstrip(_BOM)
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
        if _YAML.match(text):
            position, cause = len(text) - len(text.lstrip()), "this looks like YAML. Convert it to JSON"
        else:
            position, cause = _explain_syntax_error(text, error)
        raise _build_invalid_json_error(text, position, start, cause) from None
    except (ValueError, RecursionError):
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
    encoding = _detect_encoding(stream.peek(_SIGNATURE_BYTES)[:_SIGNATURE_BYTES])
    text = io.TextIOWrapper(stream, encoding=encoding, errors=_MARK_INVALID)
    try:
        yield text
    finally:
        if not stream.closed:
            text.detach()  # otherwise the wrapper closes the stream


def _detect_encoding(start: bytes) -> str:
    """Detect a file's encoding from its first bytes.

    Without a byte order mark, assume that the first character is ASCII, and use the position of its zero bytes to
    recognize UTF-16 and UTF-32.
    """
    for signature, name in _COMPRESSED:
        if signature.match(start):
            raise FileError(f"The file is compressed ({name}). Extract it and try again.")
    for bom, name in _BOMS:
        if start.startswith(bom):
            return name
    match [byte == 0 for byte in start[:4]]:
        case [False, True, True, True]:
            return "utf-32-le"
        case [True, True, True, False]:
            return "utf-32-be"
        case [False, True, *_]:
            return "utf-16-le"
        case [True, False, *_]:
            return "utf-16-be"
    return "utf-8"


def _replace_invalid_byte_with_marker(error: UnicodeError) -> tuple[str, int]:
    """Replace an invalid byte with a marker, so that its position can be reported later.

    The marker is a lone surrogate, which valid text never contains.
    """
    if not isinstance(error, UnicodeDecodeError):
        raise error
    marker = 0xDC00 + error.object[error.start] if error.encoding == "utf-8" else 0xD800
    return chr(marker), error.end


codecs.register_error(_MARK_INVALID, _replace_invalid_byte_with_marker)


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
    raise FileError(f"Invalid text at {place}: {cause}. Save the file as UTF-8 and try again.")


def format_line_and_column(text: str, position: int, first_line: int = 1, first_column: int = 1) -> str:
    """Return an offset in a text as "line 12, column 5"."""
    breaks = text.count("\n", 0, position) + text.count("\r", 0, position) - text.count("\r\n", 0, position)
    line_start = max(text.rfind("\n", 0, position), text.rfind("\r", 0, position)) + 1
    return f"line {first_line + breaks}, column {position - line_start + (1 if breaks else first_column)}"


def _build_invalid_json_error(text: str, position: int, start: tuple[int, int], cause: str) -> FileError:
    return FileError(f"Invalid JSON at {format_line_and_column(text, position, *start)}: {cause}.")


def _explain_syntax_error(text: str, error: json.JSONDecodeError) -> tuple[int, str]:
    """Return the position and cause of a syntax error, consistently across Python versions."""
    position = error.pos
    before, found = text[:position].rstrip(), text[position : position + 1]
    if error.msg.startswith("Illegal trailing comma"):  # Python 3.13 and later
        return position, "trailing comma"
    if not found:
        return len(before), "unexpected end (a closing bracket is missing, or the text is cut off)"
    if not error.msg.startswith(("Expecting", "Extra data")):
        found = ""  # inside a string, any character is fine
    if found in {"}", "]"} and before.endswith(","):
        return len(before) - 1, "trailing comma"
    if found and text.startswith(("//", "/*", "#"), position):
        return position, "comments are not allowed"
    if found and found in "'\u2018\u2019\u201c\u201d\u201e":
        return position, f'use straight double quotes (") instead of {found}'
    if found and not found.isprintable():
        return position, f"invisible character U+{ord(found):04X}"
    if found in _OTHER_FORMATS and not before:
        return position, _OTHER_FORMATS[found]
    if text.startswith(("{{", "${"), position) or (found == "{" and before.endswith("{")):
        return position, "unfilled template placeholder"
    return position, next((cause for start, cause in _CAUSES if error.msg.startswith(start)), "unexpected text")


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

    Python's JSON parser either accepts these or doesn't report where they are.
    """
    open_keys: list[set[str]] = []
    for token in _TOKEN.finditer(text):
        if cause := _describe_token_problem(token, open_keys):
            raise _build_invalid_json_error(text, token.start(), start, cause) from None


def _describe_token_problem(token: re.Match[str], open_keys: list[set[str]]) -> str:
    """Return an error message if a JSON token is invalid, otherwise "".

    `open_keys` holds the keys seen so far at each nesting level, to detect duplicates.
    """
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
