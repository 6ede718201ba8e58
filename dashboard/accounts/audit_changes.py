"""Compares an object's fields before and after an audited action."""

from collections.abc import Mapping
from typing import Any

type Fields = dict[str, Any]


def diff_fields(
    before: Mapping[str, Any] | None, after: Mapping[str, Any] | None
) -> tuple[Fields | None, Fields | None] | None:
    """Return the old and new values of the fields that changed, or None if nothing changed.

    Pass None as `before` if the object was created, or as `after` if it was deleted. In the result, nested fields have
    dotted names, such as `definition.max-length`.
    """
    old, new = _flatten_nested_fields(before or {}), _flatten_nested_fields(after or {})
    if before is None or after is None:
        return None if before is after else (None if before is None else old, None if after is None else new)
    names = [name for name in old | new if old.get(name) != new.get(name)]
    if not names:
        return None
    return {name: old[name] for name in names if name in old}, {name: new[name] for name in names if name in new}


def _flatten_nested_fields(fields: Mapping[str, Any], prefix: str = "") -> Fields:
    flat: Fields = {}
    for name, value in fields.items():
        if isinstance(value, Mapping):
            flat |= _flatten_nested_fields(value, f"{prefix}{name}.")
        else:
            flat[f"{prefix}{name}"] = value
    return flat
