"""Matches a simple permission regex against many names in one search."""

import re
from bisect import bisect_left
from collections.abc import Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Final

# The syntax that PCRE 8, PCRE2 and Python treat identically: literals, dots, groups and plain classes. At most two
# quantifiers are allowed, and none on a group, so that matching can't hit the broker's limit.
_ATOM: Final = r"(?:[\w /:@#,=&%~<>!;\"'-]|\\[.^$*+?|()\[\]{}/:@#-]|\.|\[\.\]|\[[A-Za-z0-9_][A-Za-z0-9_.]*-?\])"
_SIMPLE: Final = re.compile(rf"(?:{_ATOM}[*+?]?(?![*+?{{])|[\^$|)](?![*+?{{])|\((?![*+?{{]))*", re.ASCII)
_TWO: Final = re.compile(r"(?<!\\)[*+?].*(?<!\\)[*+?].*(?<!\\)[*+?]")
_LONGEST: Final = 500
_LONGEST_NAME: Final = 100
# Each group of alternatives multiplies the time, and this search has no step limit.
_MOST_GROUPS: Final = 2


class JoinedNames:
    def __init__(self, names: Sequence[str]) -> None:
        self._all = names
        self._plain = [name for name in names if _is_short_ascii(name)]
        self._others = [name for name in names if not _is_short_ascii(name)]
        self._text = "".join(f"{name}\n" for name in self._plain).encode()
        self._ends = list(accumulate(len(name) + 1 for name in self._plain))

    def search(self, expression: str) -> tuple[list[str], Sequence[str]]:
        """Return the names that match a regex other than "", and those that the caller must still match one by one."""
        pattern = _compile_multiline_pattern(expression)
        if pattern is None:
            return [], self._all
        matches = [self._plain[bisect_left(self._ends, match.end())] for match in pattern.finditer(self._text)]
        return matches, self._others


def _is_short_ascii(name: str) -> bool:
    return name.isascii() and name.isprintable() and len(name) <= _LONGEST_NAME


def is_simple_regex(expression: str) -> bool:
    """Return whether a permission regex uses only basic syntax that all regex engines interpret the same way."""
    return len(expression) <= _LONGEST and bool(_SIMPLE.fullmatch(expression)) and not _TWO.search(expression)


@lru_cache(maxsize=20_000)
def _compile_multiline_pattern(expression: str) -> re.Pattern[bytes] | None:
    """Compile a regex to search many newline-separated names at once, or return None if it is too complex."""
    if not is_simple_regex(expression) or expression.count("(") > _MOST_GROUPS:
        return None
    try:
        # The group around it could balance an invalid regex, such as `a)|(b`.
        re.compile(expression)
        return re.compile(rb"(?m)(?:%b).*\n" % expression.encode())
    except re.error:
        return None
