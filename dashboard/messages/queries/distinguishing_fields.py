"""The body fields that distinguish the messages in a list from each other."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from brokers.messages.content.reading import Content

_SHOWN_FIELDS: Final = 3
_COMPARED_FIELDS: Final = 50
_MAX_TEXT: Final = 60


def find_distinguishing_fields(contents: Sequence[Content]) -> list[list[tuple[str, str]]]:
    """Return the (name, value) pairs of body fields that differ and aren't masked, most distinct values first."""
    read = [dict(islice(content.iter_body_fields(), _COMPARED_FIELDS)) for content in contents]
    values: dict[str, set[str]] = {}
    for fields in read:
        for name, value in fields.items():
            values.setdefault(name, set()).add(value)
    names = [name for name, distinct in values.items() if len(distinct) > 1]
    # An order number identifies a message better than its currency does.
    names.sort(key=lambda name: -len(values[name]))
    return [[(name[:_MAX_TEXT], fields[name][:_MAX_TEXT]) for name in names if name in fields] for fields in read]


def describe_distinguishing_fields(contents: Sequence[Content]) -> list[str]:
    """Return a short summary of each message, such as `payout 112 · amount 700`."""
    return [
        " · ".join(f"{name} {value}" for name, value in fields[:_SHOWN_FIELDS])
        for fields in find_distinguishing_fields(contents)
    ]
