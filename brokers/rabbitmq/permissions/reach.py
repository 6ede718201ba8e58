"""Works out which names a permission regex reaches, however the regex is spelled."""

import re
import time
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, match_expression
from brokers.rabbitmq.permissions.joined_names import JoinedNames

# An escape, a character class, the start of a non-capturing group, or any other character.
TOKEN: Final = re.compile(r"\\.|\[\^?\]?(?:[^\]\\]|\\.)*\]|\(\?:|.", re.DOTALL)
# Flags, verbs, quoting and POSIX classes change how the tokens around them are read.
_UNPARSED: Final = re.compile(r"\(\?(?!:)|\(\*|\\[QEc]|\[:")
_LITERAL: Final = re.compile(r"[\w:/@ -]|\\[.$:/@-]", re.ASCII)
_QUANTIFIERS: Final = frozenset("?*+{")
_DEPTH_CHANGE: Final = {"(": 1, "(?:": 1, ")": -1}
_MAX_DEPTH: Final = 10
_ARBITRARY_NAMES: Final = ("qzxjv", "kwqzx.vjq", "jvkwq-zxq")
_PRINTABLE: Final = "".join(map(chr, range(32, 127)))
_VARIED_NAMES: Final = (*_ARBITRARY_NAMES, *_PRINTABLE, _PRINTABLE, "amq.default", "очередь", "q" * 255)
# CPU time per regex. The allowance per name is far more than an ordinary regex needs.
_BASE_LIMIT_S: Final = 0.05
_LIMIT_PER_NAME_S: Final = 0.0002
_BATCH: Final = 8
_MAX_CHARGE_S: Final = 0.04


class Reach(NamedTuple):
    """The names that a regex matches, and those for which Warren can't tell."""

    matched: frozenset[str]
    undecided: frozenset[str]


class NameSet:
    """Queue or exchange names, with the cached reach of each regex."""

    def __init__(self, names: Iterable[str], engine: Engine) -> None:
        self.names = sorted(set(names))
        self._joined = JoinedNames(self.names)
        self._engine = engine
        self._reach: dict[str, Reach] = {}

    def find_reach(self, expression: str) -> Reach:
        """Match a regex against the names. Those left at the time limit are undecided, never unmatched."""
        if expression not in self._reach:
            self._reach[expression] = self._match(expression)
        return self._reach[expression]

    def _match(self, expression: str) -> Reach:
        if expression == ".*":
            return Reach(frozenset(self.names), frozenset())
        candidates = list_candidate_names(expression, self.names)
        results: dict[bool | None, list[str]] = {True: [], False: [], None: []}
        if expression and len(candidates) > len(self.names) / 4:
            results[True], left = self._joined.search(expression)
            candidates = sorted(set(candidates).intersection(left))
        left_s = _BASE_LIMIT_S + _LIMIT_PER_NAME_S * len(candidates)
        for first in range(0, len(candidates), _BATCH):
            if left_s < 0:
                results[None] += candidates[first:]
                break
            began = time.thread_time()
            for name in candidates[first : first + _BATCH]:
                results[match_expression(expression, name, self._engine).matches].append(name)
            # One garbage collection must not use up the limit.
            left_s -= min(time.thread_time() - began, _MAX_CHARGE_S)
        return Reach(frozenset(results[True]), frozenset(results[None]))


@lru_cache(maxsize=50_000)
def matches_every_name(expression: str, engine: Engine) -> bool:
    """Return whether a regex excludes nothing explicitly and matches a hundred names of every shape."""
    if expression in EVERY_NAME:
        return True
    if "(?!" in expression or "(?<!" in expression:
        return False
    return all(match_expression(expression, name, engine).matches for name in _VARIED_NAMES)


@lru_cache(maxsize=50_000)
def matches_arbitrary_names(expression: str, engine: Engine) -> bool:
    """Return whether a regex, such as `^[a-z.]+$`, matches names that its author can't have had in mind."""
    return any(match_expression(expression, name, engine).matches is not False for name in _ARBITRARY_NAMES)


def list_candidate_names(expression: str, sorted_names: Sequence[str]) -> Sequence[str]:
    """Return the names that a regex could match, judging by the literal text that its alternatives start with."""
    prefixes = list_anchored_prefixes(expression)
    if prefixes is None or "" in prefixes:
        return sorted_names
    candidates: set[str] = set()
    for prefix in prefixes:
        following = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        candidates.update(sorted_names[bisect_left(sorted_names, prefix) : bisect_left(sorted_names, following)])
    return sorted(candidates)


@lru_cache(maxsize=50_000)
def list_anchored_prefixes(expression: str) -> frozenset[str] | None:
    """Return `a` and `b-` for `^(a|b-.*)$`, or None unless every alternative is clearly anchored."""
    if _UNPARSED.search(expression):
        return None
    return _collect_prefixes(TOKEN.findall(expression), 0, is_anchored=False)


def _collect_prefixes(tokens: list[str], depth: int, *, is_anchored: bool) -> frozenset[str] | None:
    prefixes: set[str] = set()
    for alternative in _split_alternatives(tokens):
        has_anchor = alternative[:1] == [["^"]] and not _is_quantified(alternative, 0)
        items = alternative[1:] if has_anchor else alternative
        if items and len(items[0]) > 1 and not _is_quantified(items, 0) and depth < _MAX_DEPTH:
            inner = _collect_prefixes(items[0][1:-1], depth + 1, is_anchored=is_anchored or has_anchor)
            if inner is None:
                return None
            prefixes |= inner
        elif is_anchored or has_anchor:
            prefixes.add(_read_literal_prefix(items))
        else:
            return None
    return frozenset(prefixes)


def _split_alternatives(tokens: list[str]) -> list[list[list[str]]]:
    """Split at each top-level `|`. An alternative is a list of items, each a single token or a group's tokens."""
    alternatives: list[list[list[str]]] = [[]]
    depth = 0
    for part in tokens:
        if depth:
            alternatives[-1][-1].append(part)
        elif part == "|":
            alternatives.append([])
        else:
            alternatives[-1].append([part])
        depth += _DEPTH_CHANGE.get(part, 0)
    return alternatives


def _read_literal_prefix(items: list[list[str]]) -> str:
    prefix = ""
    for position, item in enumerate(items):
        if not _LITERAL.fullmatch(item[0]) or _is_quantified(items, position):
            break
        prefix += item[0][-1]
    return prefix


def _is_quantified(items: list[list[str]], position: int) -> bool:
    return position + 1 < len(items) and items[position + 1][0] in _QUANTIFIERS
