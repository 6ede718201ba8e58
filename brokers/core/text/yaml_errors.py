"""Repairs pasted YAML, and explains syntax errors without quoting a value or PyYAML's own text.

PyYAML's messages can contain a secret. For `password: *hunter2`, it reports "found undefined alias 'hunter2'".
"""

import re
from typing import Final

import yaml

from brokers.core.text_encoding import FileError

_MOST_ITEMS: Final = 250_000
# Text copied from web pages can contain no-break spaces, which YAML doesn't treat as whitespace. They are replaced in
# indentation and after a dash or colon.
_NO_BREAK: Final = re.compile("[\u00a0\u2007\u202f]")
_PASTED: Final = re.compile(r"^\s*(?:-\s+)*(?:\w+:[^\S\n]+)?", re.MULTILINE)
_FENCE: Final = re.compile(r"^ {0,3}(?:```|~~~)", re.MULTILINE)
_INDENTATION: Final = "wrong indentation, or text after a closing quote"
# Explanations, keyed by a part of PyYAML's message. The first match counts.
_CAUSES: Final = (
    ("'\\t'", "use spaces instead of tabs"),
    ("cannot start any token", "put quotes around text that begins with @, % or `"),
    ("undefined alias", "put quotes around text that begins with *"),
    ("scanning an alias", "put quotes around text that begins with *"),
    ("anchor", "put quotes around text that begins with &"),
    ("tag", "put quotes around text that begins with !"),
    ("block scalar", "put quotes around text that begins with > or |"),
    ("directive", "put quotes around text that begins with %"),
    ("escape", "invalid escape (write a backslash as \\\\, or use single quotes)"),
    ("quoted scalar", "missing closing quote"),
    ("mapping values are not allowed", "unexpected colon (check the indentation, or put quotes around the text)"),
    ("could not find expected ':'", "missing colon and space after the key"),
    ("sequence entries are not allowed", "start each list item on its own line"),
    ("single document", "the file has several documents (remove the --- between them)"),
    ("unhashable key", "unfilled template placeholder, or a key that isn't text"),
    ("merging", "only a mapping can be merged with <<"),
    ("flow", "missing comma or closing bracket"),
    ("block", _INDENTATION),
    ("document start", _INDENTATION),
)


def prepare_yaml(text: str) -> str:
    """Replace no-break spaces. Raises FileError if the file has so many values that parsing would take minutes."""
    if text.count("\n") + text.count(",") - text.count(",\n") > _MOST_ITEMS:
        raise FileError(f"The file has more than {_MOST_ITEMS:,} lines and list items.")
    return _PASTED.sub(lambda match: _NO_BREAK.sub(" ", match[0]), text)


def locate_yaml_error(text: str, error: yaml.MarkedYAMLError | yaml.reader.ReaderError) -> tuple[int, str]:
    """Return the offset of an error in `text`, and its cause."""
    if isinstance(error, yaml.reader.ReaderError):
        return error.position, f"control character U+{error.character:04X}"
    # These errors are found far from their cause.
    is_late = any(part in f"{error.context} {error.problem}" for part in ("end of stream", "simple key"))
    mark = (error.context_mark if is_late else None) or error.problem_mark or error.context_mark
    position = mark.index if mark else 0
    if type(error) is yaml.MarkedYAMLError:
        # Raised by one of Warren's loaders.
        return position, str(error.problem)
    if fence := _FENCE.search(text):
        return fence.start(), "remove the Markdown code fence (```)"
    message = f"{error.context} {error.problem}"
    return position, next((cause for part, cause in _CAUSES if part in message), "unexpected text")
