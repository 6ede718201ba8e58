"""Matches queues against the patterns of all teams. The most specific pattern wins."""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase, translate
from functools import lru_cache
from itertools import islice

from brokers.core.units.patterns import unescape_glob
from brokers.registry.selection import EVERYTHING, NameSelection
from brokers.teams.document import list_team_patterns
from brokers.teams.models import Team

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
    # The exclusions and `work_queues_only`.
    limits: NameSelection = EVERYTHING

    @property
    def is_exact(self) -> bool:
        """Whether the pattern's queue name is an exact name, without wildcards."""
        return bool(unescape_glob(self.name))

    @property
    def specificity(self) -> tuple[int, ...]:
        """A sort key that is higher for more specific patterns.

        The queue name counts most, then the vhost, then the broker. A pattern that leaves queues out wins a tie.
        """
        parts = self.name, self.vhost, self.broker
        scores = (score for part in parts for score in (bool(unescape_glob(part)), _count_literal_characters(part)))
        return *scores, not self.limits.is_everything


def list_queue_patterns(teams: Iterable[Team]) -> list[QueuePattern]:
    """Return one pattern for each name that a team lists, so that each has its own specificity."""
    return [
        QueuePattern(team.pk, one.broker, one.vhost, name, one.work_pattern, one.work_interval, limits)
        for team in teams
        for one in list_team_patterns(team)
        for limits in [replace(one.selection, include=())]
        for name in one.selection.include or [""]
    ]


def _count_literal_characters(pattern: str) -> int:
    return len(_WILDCARD.sub("", _CHARACTER_SET.sub("_", pattern)))


class PatternMatcher:
    """Matches one broker's queues against the teams' patterns, using one compiled regex per vhost."""

    def __init__(self, patterns: Iterable[QueuePattern], broker_name: str) -> None:
        on_broker = (pattern for pattern in patterns if fnmatchcase(broker_name, pattern.broker or "*"))
        # The sort is stable, so the caller's order decides between equally specific patterns.
        self._patterns = sorted(on_broker, key=lambda pattern: pattern.specificity, reverse=True)
        self._by_vhost: dict[str, tuple[re.Pattern[str], list[QueuePattern]]] = {}
        self._cache: dict[tuple[str, str], tuple[QueuePattern, ...]] = {}

    def match(self, vhost: str, name: str, is_work_queue: Callable[[], bool]) -> QueuePattern | None:
        """Return the most specific pattern that matches a queue. `is_work_queue` is called only if it matters."""
        for pattern in self._get_candidates(vhost, name):
            if not pattern.limits.work_queues_only or is_work_queue():
                return pattern
        return None

    def match_vhost(self, vhost: str) -> QueuePattern | None:
        """Return the most specific pattern that matches every queue in a vhost."""
        return next((pattern for pattern in self._get_candidates(vhost, "") if pattern.limits.is_everything), None)

    def _get_candidates(self, vhost: str, name: str) -> tuple[QueuePattern, ...]:
        if not self._patterns:
            return ()
        try:
            return self._cache[vhost, name]
        except KeyError:
            if len(self._cache) >= _MAX_CACHED:
                self._cache, self._by_vhost = {}, {}
            candidates = self._cache[vhost, name] = tuple(self._iter_candidates(vhost, name))
            return candidates

    def _iter_candidates(self, vhost: str, name: str) -> Iterator[QueuePattern]:
        """Yield the patterns that match a name, most specific first, up to the first that needs no further check."""
        expression, patterns = self._by_vhost.get(vhost) or self._compile_vhost_patterns(vhost)
        found = expression.match(name)
        if not found or not found.lastindex:
            return
        first = patterns[found.lastindex - 1]
        for pattern in islice(patterns, found.lastindex - 1, None):
            if (pattern is first or fnmatchcase(name, pattern.name or "*")) and pattern.limits.matches_name(name):
                yield pattern
                if pattern.limits.is_everything or (name and not pattern.limits.work_queues_only):
                    return

    def _compile_vhost_patterns(self, vhost: str) -> tuple[re.Pattern[str], list[QueuePattern]]:
        patterns = [pattern for pattern in self._patterns if fnmatchcase(vhost, pattern.vhost or "*")]
        # The empty group after each alternative identifies the one that matched.
        expression = re.compile("|".join(f"{_translate(pattern.name or '*')}()" for pattern in patterns))
        self._by_vhost[vhost] = expression, patterns
        return expression, patterns
