"""Matches permission regexes against many queue or exchange names efficiently."""

import time
from collections.abc import Iterable, Sequence
from typing import Final

from brokers.access.analysis.levels import MatchLevel, classify_permission_regex
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.joined_names import JoinedNames

_COUNTS: Final = 1_000
# Time limits per expression and vhost. The short limit applies to expressions known to be slow.
_PATIENCE_S: Final = 0.5
_SHORT_PATIENCE_S: Final = 0.02
_slow: set[str] = set()


class NameMatcher:
    """A vhost's queue or exchange names, prepared for fast matching against permission regexes."""

    def __init__(self, names: Iterable[str]) -> None:
        self.all: Sequence[str] = sorted(names)
        self._joined = JoinedNames(self.all)
        self._counts: dict[str, int] = {}
        # Expressions that timed out or were undecidable for a name, and so may match more names than reported.
        self.given_up: set[str] = set()
        self.timed_out: set[str] = set()

    def find_matches(self, expression: str, engine: Engine) -> Sequence[str]:
        if expression in {".*", "^.*"}:
            return self.all
        if classify_permission_regex(expression, engine) is MatchLevel.NONE:
            return ()
        matches, left = self._joined.search(expression)
        return matches + self._match_names_one_by_one(expression, left, engine)

    def _match_names_one_by_one(self, expression: str, names: Sequence[str], engine: Engine) -> list[str]:
        """Some regexes take 10 ms per name, so matching stops at a time limit and the result may be incomplete."""
        matches = []
        ends = time.perf_counter() + (_PATIENCE_S if expression not in _slow else _SHORT_PATIENCE_S)
        for name in names:
            if time.perf_counter() > ends:
                if len(_slow) >= _COUNTS:
                    _slow.clear()
                _slow.add(expression)
                self.given_up.add(expression)
                self.timed_out.add(expression)
                break
            if (is_match := match_expression(expression, name, engine).matches) is None:
                self.given_up.add(expression)
            elif is_match:
                matches.append(name)
        return matches

    def count_matches(self, expression: str, engine: Engine) -> int:
        """The count is cached, because many users have the same regex."""
        count = self._counts.get(expression)
        if count is None:
            if len(self._counts) >= _COUNTS:
                self._counts.clear()
            count = self._counts[expression] = len(self.find_matches(expression, engine))
        return count
