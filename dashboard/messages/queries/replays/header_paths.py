"""Which headers a user can edit in a replay, and the names of their form fields."""

from typing import Final
from urllib.parse import quote, unquote

from brokers.messages.content.models import MAX_HEADER_PATH
from brokers.messages.sending.preparing.header_edits import REQUIRED_HEADERS

HEADER_FIELD_PREFIX: Final = "header:"


def is_editable_header(path: str) -> bool:
    return path not in REQUIRED_HEADERS and 0 < len(path) <= MAX_HEADER_PATH and "\0" not in path


def build_header_field_name(path: str) -> str:
    # Browsers rewrite line breaks and quotes in a field's name.
    return HEADER_FIELD_PREFIX + quote(path)


def parse_header_field_name(name: str) -> str:
    return unquote(name.removeprefix(HEADER_FIELD_PREFIX))
