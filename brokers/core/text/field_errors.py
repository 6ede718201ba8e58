"""Turns the validation errors of Pydantic and msgspec into error messages.

No message quotes the input, which may be a password, or repeats the library's own text.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

_INVALID: Final = "Invalid value."
# By Pydantic's error type.
_MESSAGES: Final = {
    "missing": "Required.",
    "extra_forbidden": "Unknown field.",
    "unexpected_keyword_argument": "Unknown field.",
    "invalid_key": "Field names must be text.",
    "int_parsing_size": "The number is too large.",
    "finite_number": "Enter a finite number.",
    "string_unicode": "The text contains invalid Unicode (a lone surrogate).",
    "string_pattern_mismatch": "Enter text that matches {pattern}.",
    "literal_error": "Must be one of: {expected}.",
    "enum": "Must be one of: {expected}.",
    "union_tag_invalid": "Must be one of: {expected_tags}.",
    "greater_than_equal": "Must be at least {ge}.",
    "less_than_equal": "Must be at most {le}.",
    "greater_than": "Must be greater than {gt}.",
    "less_than": "Must be less than {lt}.",
    "string_too_long": "Must have at most {max_length} characters.",
    "string_too_short": "Must have at least {min_length} characters.",
    "too_long": "Must have at most {max_length} items.",
    "too_short": "Must have at least {min_length} items.",
}
# By msgspec's name for a type, or the first word of Pydantic's error type.
_TYPES: Final = {
    "int": "a whole number",
    "float": "a number",
    "bool": "true or false",
    **dict.fromkeys(("str", "string"), "text"),
    **dict.fromkeys(("array", "list", "tuple", "set", "frozen"), "a list"),
    **dict.fromkeys(("object", "dict", "model", "dataclass"), "a JSON object"),
    "date": "a date such as 2025-01-31",
    **dict.fromkeys(("datetime", "timezone"), "a time such as 2025-01-31T09:00:00Z"),
}
_IN_YAML: Final = {
    "Enter text.": "Enter text. Put quotes around text that looks like a number.",
    "Enter a JSON object.": "Enter a mapping of fields.",
}
_WRONG_TYPE: Final = re.compile(r"Expected `([^`]+)`, got `(\w+)`")
_WRONG_FIELD: Final = re.compile(r"Object (missing required|contains unknown) field `(.*)`", re.DOTALL)
_BOUND: Final = re.compile(r"Expected `(\w+)` (of length )?([<>])= (\S+)")


def describe_pydantic_error(error: Mapping[str, Any], *, in_yaml: bool = False) -> str:
    """Return the message for one item of `ValidationError.errors()`, without the field's name."""
    kind, context = str(error["type"]), error.get("ctx") or {}
    if kind == "value_error":
        return str(context.get("error") or error["msg"])
    if kind in {"too_long", "too_short"} and isinstance(error.get("input"), str):
        # After a validator, Pydantic doesn't know that the value is text.
        kind = f"string_{kind}"
    if kind in _MESSAGES:
        values = {name: f"{value:,.10g}" if isinstance(value, float) else value for name, value in context.items()}
        return re.sub(r"\b1 (character|item)s\.$", r"1 \1.", _MESSAGES[kind].format(**values))
    expected = _TYPES.get(kind.partition("_")[0])
    message = f"Enter {expected}." if expected else _INVALID
    return _IN_YAML.get(message, message) if in_yaml else message


def describe_msgspec_error(error: Exception) -> str:
    """Return the message for a `msgspec.ValidationError`, such as `queues, entry 2, name: Enter text.`."""
    problem, _, path = str(error).partition(" - at `")
    steps = re.findall(r"\.(\w[\w-]*)|\[(\d+)]", path.partition("$")[2])
    place = [name or f"entry {int(index) + 1}" for name, index in steps]
    if field := _WRONG_FIELD.fullmatch(problem):
        place.append(field[2][:80])
        message = _MESSAGES["missing" if field[1] == "missing required" else "extra_forbidden"]
    else:
        message = _describe_wrong_value(problem)
    return f"{', '.join(place)}: {message}" if place else message


def _describe_wrong_value(problem: str) -> str:
    if bound := _BOUND.match(problem):
        limit = f"at {'most' if bound[3] == '<' else 'least'} {bound[4]}"
        unit = "characters" if bound[1] == "str" else "items"
        return f"Must have {limit} {unit}." if bound[2] else f"Must be {limit}."
    wrong = _WRONG_TYPE.match(problem)
    expected = [_TYPES[name] for name in wrong[1].split(" | ") if name in _TYPES] if wrong else []
    if not (wrong and expected):
        return _INVALID
    is_quoted = wrong[2] == "str" and wrong[1].startswith(("int", "float", "bool"))
    return f"Enter {' or '.join(expected)}{', without quotes' if is_quoted else ''}."
