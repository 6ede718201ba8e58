"""Recognizes name/value pairs, such as `{"name": "password", "value": "…"}`, in which a field's name is data."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

from brokers.core.text.field_names import split_words
from brokers.messages.content.masking.rules import Rules

_NAME_WORDS: Final = frozenset(
    {"name", "key", "field", "label", "type", "id", "path", "property", "attribute", "header", "param", "parameter"}
)
_VALUE_WORDS: Final = frozenset({"value", "values", "val"})
_MAX_NAME: Final = 80


class SplitObject(list[dict[str, Any]]):
    """An object that can have duplicate keys, as a list of single-key dicts."""


@lru_cache(maxsize=4096)
def is_name_key(key: str) -> bool:
    """Return whether a key, such as `fieldName`, holds the name in a pair."""
    return not _NAME_WORDS.isdisjoint(split_words(key)[-1:])


@lru_cache(maxsize=4096)
def is_value_key(key: str) -> bool:
    """Return whether a key, such as `rejectedValue` or `valueString`, holds the value in a pair."""
    return not _VALUE_WORDS.isdisjoint(split_words(key)) and not is_name_key(key)


def find_sensitive_value_keys(fields: Mapping[str, Any], rules: Rules) -> set[str]:
    """Return the keys that hold an object's value, if the object is a pair with a sensitive name."""
    if "val" not in "".join(fields).lower():
        return set()
    keys = [key for key in fields if len(key) <= _MAX_NAME]
    is_sensitive = any(is_name_key(key) and is_sensitive_name(fields[key], rules) for key in keys)
    return set(filter(is_value_key, keys)) if is_sensitive else set()


def is_list_of_pairs(items: list[Any]) -> bool:
    """Return whether a list has the form `[["user", "ada"], ["password", "…"]]`."""
    return all(type(item) is list and len(item) == 2 and isinstance(item[0], str) for item in items)


def is_sensitive_name(name: object, rules: Rules) -> bool:
    return isinstance(name, str) and len(name) <= _MAX_NAME and rules.should_mask_field(name)
