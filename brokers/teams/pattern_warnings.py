"""Warns about a team's queue patterns that match nothing."""

from __future__ import annotations

from collections.abc import Iterable

from brokers.registry.pattern_check import PatternCheck
from brokers.teams.document import PatternDocument


def list_pattern_warnings(patterns: Iterable[PatternDocument], check: PatternCheck | None = None) -> list[str]:
    """Return a warning for each pattern that matches nothing. Show them only to users who can see every broker."""
    check = check or PatternCheck()
    warnings = (check.find_warning("queue", pattern.broker, pattern.vhost, pattern.name) for pattern in patterns)
    return list(dict.fromkeys(filter(None, warnings)))
