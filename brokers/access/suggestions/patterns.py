"""Builds and analyzes the regexes in permissions."""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Sequence
from itertools import islice, product
from typing import Final

from brokers.rabbitmq.libraries.access import escape_name
from brokers.rabbitmq.permissions.expression import EVERY_NAME, Engine, match_expression
from brokers.rabbitmq.permissions.reach import TOKEN

# This many names with a common prefix are replaced by the prefix.
_GROUP_SIZE: Final = 3
_MAX_EXAMPLES: Final = 200
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_SEPARATOR: Final = re.compile(r"[._:/-]")
_LITERAL_START: Final = re.compile(r"(?:\\[^x]|[^\\.\[(])*", re.DOTALL)
# With these, a match can depend on the text that follows it: lookarounds, verbs, possessive quantifiers, \b and \z.
_LOOKS_AHEAD: Final = re.compile(r"\(\?(?!:)|\(\*|[*+?}]\+|\\[^\Wdws]|\[:")


def escape_literal_name(name: str) -> str:
    """Return a pattern that matches a name literally, using escape sequences for control characters."""
    return _CONTROL.sub(lambda match: f"\\x{ord(match[0]):02x}", escape_name(name))


def get_literal_prefix(pattern: str) -> str:
    """Return the text that all matches of one of Warren's own patterns start with."""
    start = _LITERAL_START.match(pattern)
    return re.sub(r"\\(.)", r"\1", start[0] if start else "", flags=re.DOTALL)


def join_alternatives(parts: Collection[str]) -> str:
    """Return a permission regex that matches the names that any of the parts matches in full."""
    return f"^({'|'.join(parts)})$" if len(parts) > 1 else f"^{''.join(parts)}$"


def has_alternative(expression: str, part: str) -> bool:
    """Return whether an expression has the form that `join_alternatives` builds, with `part` as one of its parts."""
    tokens = TOKEN.findall(expression)
    if tokens[:2] != ["^", "("] or tokens[-2:] != [")", "$"] or not _has_balanced_parentheses(tokens[2:-2]):
        return expression == f"^{part}$"
    return not _LOOKS_AHEAD.search(expression) and part in map("".join, _split_alternatives(tokens[2:-2]))


def matches_all_names_with_prefix(expression: str, prefix: str, engine: Engine) -> bool:
    """Return whether an expression provably matches every name that starts with `prefix`."""
    if expression in EVERY_NAME:
        return True
    if not expression or _LOOKS_AHEAD.search(expression) or match_expression(expression, prefix, engine).invalid:
        return False
    # A match that doesn't depend on the end of the name is also found in every longer name.
    return any(
        match_expression(branch, prefix, engine).matches
        for branch in _iter_alternatives_without_end_anchor(TOKEN.findall(expression))
    )


def list_example_names(expression: str) -> frozenset[str]:
    """Return names that a regex is likely to match, such as `orders-x` and `billing-x` for `^(orders|billing)-`."""
    current, finished = [""], list[str]()
    outer_groups: list[tuple[list[str], list[str]]] = []
    for part in TOKEN.findall(expression):
        if part in {"(", "(?:"}:
            outer_groups.append((current, finished))
            current, finished = [""], []
        elif part == "|":
            current, finished = [""], (finished + current)[:_MAX_EXAMPLES]
        elif part == ")" and outer_groups:
            endings = finished + current
            starts, finished = outer_groups.pop()
            current = list(islice(map("".join, product(starts, endings)), _MAX_EXAMPLES))
        elif part not in "^$*+?":
            character = part[1] if len(part) > 1 else part
            current = [name + character for name in current]
    return frozenset(name + suffix for name in finished + current if name for suffix in ("", "x"))


def _iter_alternatives_without_end_anchor(tokens: list[str]) -> Iterable[str]:
    for branch in _split_alternatives(tokens):
        group, anchor = (branch[:-1], ["$"]) if branch[-1:] == ["$"] else (branch, [])
        if group[:2] in (["^", "("], ["^", "(?:"]) and group[-1] == ")" and _has_balanced_parentheses(group[2:-1]):
            for inner in _split_alternatives(group[2:-1]):
                yield from _iter_alternatives_without_end_anchor(["^", *inner, *anchor])
            continue
        open_ended = branch[:-3] if branch[-3:] == [".", "*", "$"] else branch
        if "$" not in open_ended:
            yield "".join(open_ended) or "^"


def _split_alternatives(tokens: list[str]) -> list[list[str]]:
    branches: list[list[str]] = [[]]
    depth = 0
    for part in tokens:
        depth += (part in {"(", "(?:"}) - (part == ")")
        if part == "|" and not depth:
            branches.append([])
        else:
            branches[-1].append(part)
    return branches


def _has_balanced_parentheses(tokens: list[str]) -> bool:
    depth = 0
    for part in tokens:
        depth += (part in {"(", "(?:"}) - (part == ")")
        if depth < 0:
            return False
    return not depth


def group_names_by_prefix(wanted: list[str], existing: Sequence[str], current: str, engine: Engine) -> list[str]:
    """Return regexes that match the `wanted` names, combining names with a common prefix where safe."""
    parts, position, known = [], 0, set(wanted)
    while position < len(wanted):
        name = wanted[position]
        for separator in _SEPARATOR.finditer(name, 1):
            prefix = name[: separator.end()]
            group = filter_by_prefix(wanted, prefix)
            # The longest common prefix grants the fewest future names.
            is_longest = len(group) >= _GROUP_SIZE and not _has_next_name_segment_in_common(group, len(prefix))
            if not is_longest or group[0] != name or prefix == "amq.":
                continue
            if known.issuperset(filter_by_prefix(existing, prefix)) and matches_all_names_with_prefix(
                current, prefix, engine
            ):
                parts.append(f"{escape_literal_name(prefix)}.*")
                position += len(group)
                break
        else:
            parts.append(escape_literal_name(name))
            position += 1
    return parts


def _has_next_name_segment_in_common(group: Sequence[str], start: int) -> bool:
    separator = _SEPARATOR.search(group[0], start)
    return separator is not None and group[-1].startswith(group[0][: separator.end()])


def filter_by_prefix(names: Sequence[str], prefix: str) -> Sequence[str]:
    """Return the part of a sorted list that starts with `prefix`."""
    return names[bisect_left(names, prefix) : bisect_right(names, prefix, key=lambda name: name[: len(prefix)])]
