"""Matches permission regexes against many queue or exchange names efficiently."""

import re
import time
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final

from brokers.access.analysis.levels import MatchLevel, classify_permission_regex
from brokers.rabbitmq.permissions.expression import Engine, match_expression

# The syntax that PCRE 8, PCRE2 and Python treat identically: literals, dots, groups and plain classes. At most two
# quantifiers are allowed, and none on a group, so that matching can't hit the broker's limit.
_ATOM: Final = r"(?:[\w /:@#,=&%~<>!;\"'-]|\\[.^$*+?|()\[\]{}/:@#-]|\.|\[\.\]|\[[A-Za-z0-9_][A-Za-z0-9_.]*-?\])"
_SIMPLE: Final = re.compile(rf"(?:{_ATOM}[*+?]?(?![*+?{{])|[\^$|)](?![*+?{{])|\((?![*+?{{]))*", re.ASCII)
_TWO: Final = re.compile(r"(?<!\\)[*+?].*(?<!\\)[*+?].*(?<!\\)[*+?]")
_LONGEST: Final = 500
_LONGEST_NAME: Final = 100
_COUNTS: Final = 1_000
# Time limits per expression and vhost. The short limit applies to expressions known to be slow.
_PATIENCE_S: Final = 0.5
_SHORT_PATIENCE_S: Final = 0.02
_slow: set[str] = set()


class NameMatcher:
    """A vhost's queue or exchange names, prepared for fast matching against permission regexes."""

    def __init__(self, names: Iterable[str]) -> None:
        self.all: Sequence[str] = sorted(names)
        self._plain = [name for name in self.all if _is_short_ascii(name)]
        self._others = [name for name in self.all if not _is_short_ascii(name)]
        self._counts: dict[str, int] = {}
        # Expressions that timed out, and so may match more names than reported.
        self.given_up: set[str] = set()
        self._text = "".join(f"{name}\n" for name in self._plain).encode()
        self._ends = list(accumulate(len(name) + 1 for name in self._plain))

    def find_matches(self, expression: str, engine: Engine) -> Sequence[str]:
        """Return the names that match a permission regex."""
        if expression in {".*", "^.*"}:
            return self.all
        if classify_permission_regex(expression, engine) is MatchLevel.NONE:
            return ()
        pattern = _compile_multiline_pattern(expression)
        if pattern is None:
            return self._match_names_one_by_one(expression, self.all, engine)
        matches = [self._plain[bisect_left(self._ends, match.end())] for match in pattern.finditer(self._text)]
        return matches + self._match_names_one_by_one(expression, self._others, engine)

    def _match_names_one_by_one(self, expression: str, names: Sequence[str], engine: Engine) -> list[str]:
        """Return the names that match a regex, testing them one at a time.

        Some regexes take 10 ms per name, so matching stops at a time limit and the result may be incomplete.
        """
        matches = []
        ends = time.perf_counter() + (_PATIENCE_S if expression not in _slow else _SHORT_PATIENCE_S)
        for name in names:
            if time.perf_counter() > ends:
                if len(_slow) >= _COUNTS:
                    _slow.clear()
                _slow.add(expression)
                self.given_up.add(expression)
                break
            if match_expression(expression, name, engine).matches:
                matches.append(name)
        return matches

    def count_matches(self, expression: str, engine: Engine) -> int:
        """Return how many names match a permission regex.

        The count is cached, because many users have the same regex.
        """
        count = self._counts.get(expression)
        if count is None:
            if len(self._counts) >= _COUNTS:
                self._counts.clear()
            count = self._counts[expression] = len(self.find_matches(expression, engine))
        return count


def _is_short_ascii(name: str) -> bool:
    return name.isascii() and name.isprintable() and len(name) <= _LONGEST_NAME


def is_simple_regex(expression: str) -> bool:
    """Return whether a permission regex uses only basic syntax that all regex engines interpret the same way."""
    return len(expression) <= _LONGEST and bool(_SIMPLE.fullmatch(expression)) and not _TWO.search(expression)


@lru_cache(maxsize=20_000)
def _compile_multiline_pattern(expression: str) -> re.Pattern[bytes] | None:
    """Compile a permission regex to search many newline-separated names at once.

    Return None if the regex is too complex to be used this way.
    """
    if not is_simple_regex(expression):
        return None
    try:
        return re.compile(rb"(?m)(?:%b).*\n" % expression.encode())
    except re.error:
        return None
