"""What tells one message of a list from the others: the fields of its body that differ. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

_MOST_FIELDS: Final = 3
_LONGEST: Final = 60
# Larger bodies are not read for a line of a table.
_LARGEST: Final = 65_536


def own_texts(bodies: Sequence[bytes]) -> list[str]:
    """Return for each body the first fields whose values differ among all, as `payout 112 · amount 700`.

    Empty for a body that is no JSON object, and where none of its fields differs.
    """
    read = [_fields(body) for body in bodies]
    values: dict[str, set[str]] = {}
    for fields in read:
        for name, value in fields.items():
            values.setdefault(name, set()).add(value)
    telling = [name for name, distinct in values.items() if len(distinct) > 1]
    # What differs in every message names it best: an order's number before its currency.
    telling.sort(key=lambda name: -len(values[name]))
    return [_line(fields, telling) for fields in read]


def _line(fields: Mapping[str, str], telling: Sequence[str]) -> str:
    names = [name for name in telling if name in fields][:_MOST_FIELDS]
    return " · ".join(f"{name} {fields[name]}" for name in names)


def _fields(body: bytes) -> dict[str, str]:
    """Return the plain values of a JSON object, as text."""
    if body[:1] != b"{" or len(body) > _LARGEST:
        return {}
    try:
        document = msgspec.json.decode(body, type=dict[str, Any])
    except (msgspec.MsgspecError, RecursionError):
        return {}
    return {
        name[:_LONGEST]: str(value)[:_LONGEST]
        for name, value in document.items()
        if isinstance(value, str | int | float) and not isinstance(value, bool)
    }
