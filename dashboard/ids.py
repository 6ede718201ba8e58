"""Ids of stored rows and other numbers, as addresses, forms and subscriptions have them."""

from __future__ import annotations

from django.urls.converters import IntConverter

# The highest id that a database column holds.
LARGEST_ID = 2**63 - 1


def id_of(text: str) -> int:
    """Return the id that a text is; 0, which no row has, where it is none."""
    number = int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0
    return number if number <= LARGEST_ID else 0


def number_of(text: str | None) -> int | None:
    """Return a whole number that a database column holds, None where the text is none."""
    return int(text) if text and text.isascii() and text.isdigit() and len(text) < 19 else None


class IdConverter(IntConverter):
    """Reads an id from a path: `<id:broker_id>`."""

    def to_python(self, value: str) -> int:
        """Return the id, 0 where no row can have it."""
        return id_of(value)
