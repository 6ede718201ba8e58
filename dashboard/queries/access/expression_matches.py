"""Which of many names an expression opens. Most expressions are simple, and are held against all names at once."""

from __future__ import annotations

import re
import time
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final

from brokers.rabbitmq.permissions.expression import Engine, find
from dashboard.queries.access.levels import Level, level

# What PCRE 8, PCRE2 and Python take alike: letters, dots, groups, plain classes; at most two quantifiers, none of a
# group, so that no matching runs into the broker's limit.
_ATOM: Final = r"(?:[\w /:@#,=&%~<>!;\"'-]|\\[.^$*+?|()\[\]{}/:@#-]|\.|\[[A-Za-z0-9_][A-Za-z0-9_.]*-?\])"
_SIMPLE: Final = re.compile(rf"(?:{_ATOM}[*+?]?(?![*+?{{])|[\^$|)](?![*+?{{])|\((?![*+?{{]))*", re.ASCII)
_TWO: Final = re.compile(r"(?<!\\)[*+?].*(?<!\\)[*+?].*(?<!\\)[*+?]")
_LONGEST: Final = 500
_LONGEST_NAME: Final = 100
_COUNTS: Final = 1_000
# For one expression in one vhost; the short one where it was slow before.
_PATIENCE_S: Final = 0.5
_SHORT_PATIENCE_S: Final = 0.02
_slow: set[str] = set()


class Names:
    """Names of one kind in one vhost, ready to be held against expressions."""

    def __init__(self, names: Iterable[str]) -> None:
        self.all: Sequence[str] = sorted(names)
        self._plain = [name for name in self.all if _is_plain(name)]
        self._others = [name for name in self.all if not _is_plain(name)]
        self._counts: dict[str, int] = {}
        # Expressions that took too long: more names may be open.
        self.given_up: set[str] = set()
        self._text = "".join(f"{name}\n" for name in self._plain).encode()
        self._ends = list(accumulate(len(name) + 1 for name in self._plain))

    def matching(self, expression: str, engine: Engine) -> Sequence[str]:
        """Return the names that an expression opens."""
        if expression in {".*", "^.*"}:
            return self.all
        if level(expression, engine) is Level.NONE:
            return ()
        pattern = _at_once(expression)
        if pattern is None:
            return self._one_by_one(expression, self.all, engine)
        matches = [self._plain[bisect_left(self._ends, match.end())] for match in pattern.finditer(self._text)]
        return matches + self._one_by_one(expression, self._others, engine)

    def _one_by_one(self, expression: str, names: Sequence[str], engine: Engine) -> list[str]:
        """Hold names against an expression until it takes too long: some take 10 ms a name."""
        matches = []
        ends = time.perf_counter() + (_PATIENCE_S if expression not in _slow else _SHORT_PATIENCE_S)
        for name in names:
            if time.perf_counter() > ends:
                if len(_slow) >= _COUNTS:
                    _slow.clear()
                _slow.add(expression)
                self.given_up.add(expression)
                break
            if find(expression, name, engine).matches:
                matches.append(name)
        return matches

    def count(self, expression: str, engine: Engine) -> int:
        """Return how many names an expression opens; many users have the same."""
        count = self._counts.get(expression)
        if count is None:
            if len(self._counts) >= _COUNTS:
                self._counts.clear()
            count = self._counts[expression] = len(self.matching(expression, engine))
        return count


def _is_plain(name: str) -> bool:
    return name.isascii() and name.isprintable() and len(name) <= _LONGEST_NAME


def is_simple(expression: str) -> bool:
    """Tell whether every engine takes the expression alike."""
    return len(expression) <= _LONGEST and bool(_SIMPLE.fullmatch(expression)) and not _TWO.search(expression)


@lru_cache(maxsize=20_000)
def _at_once(expression: str) -> re.Pattern[bytes] | None:
    """Return a pattern that finds each line with a name that the expression opens."""
    if not is_simple(expression):
        return None
    try:
        return re.compile(rb"(?m)(?:%b).*\n" % expression.encode())
    except re.error:
        return None
