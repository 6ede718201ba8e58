"""Parses the untrusted URL and subscription parameters of the replay and ledger lists."""

from enum import StrEnum

_LAST_PAGE = 1_000_000


class Show(StrEnum):
    """Which replays are listed."""

    ALL = "all"
    LIVE = "live"
    FAILED = "failed"


def parse_replay_filter(value: object) -> Show:
    """Parse the replay list's filter. An invalid value selects all replays."""
    return Show(value) if isinstance(value, str) and value in set(Show) else Show.ALL


def parse_page_number(value: object) -> int:
    """Parse a page number. An invalid value selects the first page."""
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) < 9:
        value = int(value)
    return value if isinstance(value, int) and not isinstance(value, bool) and 0 < value <= _LAST_PAGE else 1
