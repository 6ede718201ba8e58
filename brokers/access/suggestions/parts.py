"""Turns needs into the parts of a permission regex, without granting anything that the current regex doesn't."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from brokers.access.suggestions import reasons
from brokers.access.suggestions.patterns import (
    escape_literal_name,
    filter_by_prefix,
    get_literal_prefix,
    group_names_by_prefix,
    has_alternative,
    join_alternatives,
    list_example_names,
    matches_all_names_with_prefix,
)
from brokers.access.suggestions.reasons import Need, Reason
from brokers.rabbitmq.libraries.client_names import SEPARATOR
from brokers.rabbitmq.permissions.expression import EVERY_NAME, LONGEST, Engine, match_expression

_FIRST_SEGMENT: Final = re.compile(rf".?.*?(?={SEPARATOR}|\Z)", re.DOTALL)


def build_parts(
    needs: Sequence[Need], existing: Sequence[str], current: str, engine: Engine
) -> dict[str, Reason] | None:
    """Return the alternatives of a regex that covers the needs that `current` allows, each with its reason.

    Return None if there is no such regex within the broker's length limit. `existing` lists the vhost's names, sorted.
    """
    if _is_too_long(needs, current, engine):
        return None
    parts: dict[str, Reason] = {}
    names: dict[str, Reason] = {}
    for need in _remove_covered_patterns(need for need in needs if need.pattern):
        prefix = get_literal_prefix(need.pattern)
        if matches_all_names_with_prefix(current, prefix, engine) or has_alternative(current, need.pattern):
            parts[need.pattern] = need.reason
        elif (overlap := _intersect(need, existing, current, engine)) is None:
            return None
        else:
            parts |= dict.fromkeys(overlap[0], need.reason)
            names |= dict.fromkeys(overlap[1], need.reason)
        if sum(map(len, parts)) > LONGEST:
            return None
    return _add_names(parts, names, needs, existing, current, engine)


def _is_too_long(needs: Iterable[Need], current: str, engine: Engine) -> bool:
    """Give up early on thousands of unrelated names: a regex must spell out the first segment of each."""
    segments, length = set[str](), 0
    for need in needs:
        match = _FIRST_SEGMENT.match(need.name)
        if match and match[0] not in segments and match[0].isalpha():
            segments.add(match[0])
            length += len(match[0]) if match_expression(current, need.name, engine).matches else 0
            if length > LONGEST:
                return True
    return False


def _add_names(
    parts: dict[str, Reason],
    names: dict[str, Reason],
    needs: Sequence[Need],
    existing: Sequence[str],
    current: str,
    engine: Engine,
) -> dict[str, Reason] | None:
    is_covered = re.compile("|".join(parts) or "(?!)").fullmatch
    for need in needs:
        if need.name and need.name not in names and not is_covered(need.name):
            names[need.name] = need.reason
    changing = {need.name for need in needs if need.reason == reasons.GENERATED}
    wanted = defaultdict[Reason, list[str]](list)
    for name, reason in names.items():
        is_allowed = current in EVERY_NAME or match_expression(current, name, engine).matches
        if is_allowed is False or is_covered(name):
            continue
        if is_allowed is None or (name in changing and name not in list_example_names(current)):
            return None
        wanted[reason].append(name)
    for reason, group in wanted.items():
        parts |= dict.fromkeys(group_names_by_prefix(sorted(group), existing, current, engine), reason)
    return parts if len(join_alternatives(parts).encode(errors="surrogatepass")) <= LONGEST else None


def _remove_covered_patterns(needs: Iterable[Need]) -> Iterator[Need]:
    distinct: dict[str, Need] = {}
    for need in needs:
        distinct.setdefault(need.pattern, need)
    broad = defaultdict[str, list[Need]](list)
    for need in distinct.values():
        if need.reason != reasons.GENERATED:
            broad[get_literal_prefix(need.pattern)].append(need)
    for need in distinct.values():
        prefix = get_literal_prefix(need.pattern)
        candidates = (one for end in range(len(prefix) + 1) for one in broad.get(prefix[:end], ()))
        if not any(_covers(one, need) for one in candidates if one is not need):
            yield need


def _covers(outer: Need, inner: Need) -> bool:
    matches, prefix = re.compile(outer.pattern).fullmatch, get_literal_prefix(inner.pattern)
    if escape_literal_name(prefix) == inner.pattern:
        return bool(matches(prefix))
    if outer.reason in {reasons.NAMESPACE, reasons.EXCHANGE_NAMESPACE}:
        return prefix != outer.name and bool(matches(prefix))
    # A library's wildcard describes its names better than a pattern that was derived from one of them.
    return inner.reason == reasons.GENERATED and ".+" in outer.pattern and bool(matches(inner.name))


def _intersect(need: Need, existing: Sequence[str], current: str, engine: Engine) -> tuple[list[str], list[str]] | None:
    """Return the patterns and names that both a need and `current` match, or None if they can't be listed."""
    matches, examples = re.compile(need.pattern).fullmatch, list_example_names(current)
    prefix = get_literal_prefix(need.pattern)
    patterns, names = list[str](), list[str]()
    for name in sorted({*examples, *list_example_names(need.pattern), prefix, *filter_by_prefix(existing, prefix)}):
        if not name or not matches(name) or match_expression(current, name, engine).matches is False:
            continue
        if any(re.fullmatch(pattern, name) for pattern in patterns):
            continue
        if matches(f"{name}x") and matches_all_names_with_prefix(current, name, engine):
            patterns.append(f"{escape_literal_name(name)}.*")
        elif name in examples or not matches(f"{name}x"):
            names.append(name)
        else:
            return None
    return patterns, names
