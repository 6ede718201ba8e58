"""Matches queues against the patterns of all teams. The most specific pattern wins."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase, translate
from functools import lru_cache

from brokers.units.patterns import unescape_glob

_WILDCARD = re.compile(r"\*|\?")
_CHARACTER_SET = re.compile(r"\[!?.[^\]]*\]", re.DOTALL)
# Temporary queues have new names all the time, so the cache is cleared at this size.
_MAX_CACHED = 200_000
# Most patterns apply to every vhost.
_translate = lru_cache(maxsize=8192)(translate)


@dataclass(frozen=True, slots=True)
class QueuePattern:
    """A pattern for the queues that a team owns. An empty broker, vhost or name matches everything."""

    team_id: int
    broker: str = ""
    vhost: str = ""
    name: str = ""
    work_pattern: str = ""
    work_interval: str = ""

    @property
    def is_exact(self) -> bool:
        """Whether the pattern's queue name is an exact name, without wildcards."""
        return bool(unescape_glob(self.name))

    @property
    def specificity(self) -> tuple[int, ...]:
        """A sort key that is higher for more specific patterns.

        The queue name counts most, then the vhost, then the broker.
        """
        parts = self.name, self.vhost, self.broker
        return tuple(score for part in parts for score in (bool(unescape_glob(part)), _count_literal_characters(part)))


def _count_literal_characters(pattern: str) -> int:
    return len(_WILDCARD.sub("", _CHARACTER_SET.sub("_", pattern)))


class PatternMatcher:
    """Matches one broker's queues against the teams' patterns, using one compiled regex per vhost."""

    def __init__(self, patterns: Iterable[QueuePattern], broker_name: str) -> None:
        on_broker = (pattern for pattern in patterns if fnmatchcase(broker_name, pattern.broker or "*"))
        # The sort is stable, so the caller's order decides between equally specific patterns.
        self._patterns = sorted(on_broker, key=lambda pattern: pattern.specificity, reverse=True)
        self._by_vhost: dict[str, tuple[re.Pattern[str], list[QueuePattern]]] = {}
        self._cache: dict[tuple[str, str], QueuePattern | None] = {}

    def match(self, vhost: str, name: str) -> QueuePattern | None:
        """Return the most specific pattern that matches a queue."""
        if not self._patterns:
            return None
        try:
            return self._cache[vhost, name]
        except KeyError:
            if len(self._cache) >= _MAX_CACHED:
                self._cache, self._by_vhost = {}, {}
            expression, patterns = self._by_vhost.get(vhost) or self._compile_vhost_patterns(vhost)
            found = expression.match(name)
            best = self._cache[vhost, name] = patterns[found.lastindex - 1] if found and found.lastindex else None
            return best

    def _compile_vhost_patterns(self, vhost: str) -> tuple[re.Pattern[str], list[QueuePattern]]:
        patterns = [pattern for pattern in self._patterns if fnmatchcase(vhost, pattern.vhost or "*")]
        # The empty group after each alternative identifies the one that matched.
        expression = re.compile("|".join(f"{_translate(pattern.name or '*')}()" for pattern in patterns))
        self._by_vhost[vhost] = expression, patterns
        return expression, patterns
