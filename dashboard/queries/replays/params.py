"""What the lists of replays and messages are asked for, in addresses and subscriptions: untrusted. Pure."""

from __future__ import annotations

from enum import StrEnum

_LAST_PAGE = 1_000_000


class Show(StrEnum):
    """Which replays are listed."""

    ALL = "all"
    LIVE = "live"
    FAILED = "failed"


def show_of(value: object) -> Show:
    """Return which replays are listed; what can't be understood is all."""
    return Show(value) if isinstance(value, str) and value in set(Show) else Show.ALL


def page_of(value: object) -> int:
    """Return the number of a page; what can't be understood is the first."""
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) < 9:
        value = int(value)
    return value if isinstance(value, int) and not isinstance(value, bool) and 0 < value <= _LAST_PAGE else 1
