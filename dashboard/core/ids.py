"""Parses database IDs and other integers from untrusted input, such as URLs and forms."""

from django.urls.converters import IntConverter

# The largest ID that fits in a database column.
LARGEST_ID = 2**63 - 1


def parse_id(text: str) -> int:
    """Parse a database ID. If the text is invalid, return 0, so that a lookup finds nothing."""
    number = int(text) if text.isascii() and text.isdigit() and len(text) < 20 else 0
    return number if number <= LARGEST_ID else 0


def parse_whole_number(text: str | None) -> int | None:
    """Parse a non-negative integer that fits in a database column. Return None if the text is invalid."""
    return int(text) if text and text.isascii() and text.isdigit() and len(text) < 19 else None


class IdConverter(IntConverter):
    """The path converter for row IDs, as in `<id:broker_id>`."""

    def to_python(self, value: str) -> int:
        """Return the ID, or 0 if it is out of range."""
        return parse_id(value)
