"""Ids of stored rows, as addresses, forms and subscriptions have them."""

from __future__ import annotations

from django.urls.converters import IntConverter

# The highest id that a database column holds.
LARGEST_ID = 2**63 - 1


def id_of(text: str) -> int:
    """Return the id that a text is; 0, which no row has, where it is none."""
    number = int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0
    return number if number <= LARGEST_ID else 0


class IdConverter(IntConverter):
    """Reads an id from a path: `<id:broker_id>`."""

    def to_python(self, value: str) -> int:
        """Return the id, 0 where no row can have it."""
        return id_of(value)
