"""Names converted rules, and finds the stored rules that an earlier import named differently."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from brokers.alerts.files.prometheus.metadata import shorten
from brokers.alerts.files.prometheus.result import Conversion
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import RuleDocument
from brokers.registry.selection import NameSelection

# Leaves room for a number within the limit of 200 characters.
LONGEST_NAME: Final = 190


def assign_unique_names(conversions: Sequence[Conversion]) -> Iterator[Conversion]:
    """Name same-named rules after the fields that differ, so that reordering the file doesn't rename them."""
    values: defaultdict[tuple[str, int], set[str]] = defaultdict(set)
    for rule in (rule for item in conversions for rule in item.rules):
        for place, part in enumerate(_list_name_parts(rule)):
            values[rule.name, place].add(part)
    uses: Counter[str] = Counter()
    for item in conversions:
        rules = []
        for rule in item.rules:
            distinct = (part for place, part in enumerate(_list_name_parts(rule)) if len(values[rule.name, place]) > 1)
            name = base = _build_name(rule.name, rule.broker, distinct)
            while name in uses:
                uses[base] += 1
                name = f"{base} {uses[base]}"
            uses[name] = 1
            rules.append(rule.model_copy(update={"name": name}))
        yield replace(item, rules=tuple(rules))


def _list_name_parts(rule: RuleDocument) -> tuple[str, ...]:
    return rule.vhost, ", ".join(rule.selection.include), rule.measure, rule.severity


def _build_name(alert: str, broker: str, parts: Iterable[str]) -> str:
    suffix = ", ".join(filter(None, (broker, *parts)))
    return shorten(f"{alert} ({suffix})" if suffix else alert, LONGEST_NAME)


def adopt_earlier_names(
    alert: str, rule: RuleDocument, unclaimed: dict[str, Rule], stored: Mapping[str, Rule]
) -> list[RuleDocument]:
    """Return `rule` under the names that an earlier import gave it, and remove those from `unclaimed`.

    A name depends on the other rules that convert. A stored rule for one name of a list stays separate, because it
    has its own channels, silences and history.
    """
    adopted, remaining = [], list(rule.include)
    for pattern in () if rule.sum else rule.include:
        if earlier := _claim_rule(alert, _select_names(rule, [pattern]), unclaimed):
            adopted.append(earlier)
            remaining.remove(pattern)
    if adopted:
        return [*adopted, _select_names(rule, remaining)] if remaining else adopted
    return [rule if rule.name in stored else _claim_rule(alert, rule, unclaimed) or rule]


def _select_names(rule: RuleDocument, patterns: Iterable[str]) -> RuleDocument:
    return rule.model_copy(update=NameSelection.from_fields("", patterns, rule.exclude).to_fields("object"))


def _claim_rule(alert: str, rule: RuleDocument, unclaimed: dict[str, Rule]) -> RuleDocument | None:
    for parts in itertools.product(*((part, "") for part in _list_name_parts(rule))):
        old = unclaimed.get(_build_name(alert, rule.broker, parts))
        if old is None or (old.measure, old.severity) != (rule.measure, rule.severity):
            continue
        if _get_patterns(old) == _get_patterns(rule):
            return rule.model_copy(update={"name": unclaimed.pop(old.name).name})
    return None


def _get_patterns(rule: Rule | RuleDocument) -> list[str]:
    """Return the patterns that narrow a rule. A vhost rule can have its pattern in either field."""
    return [pattern for pattern in (rule.vhost, *rule.selection.include) if pattern not in {"", "*"}]
