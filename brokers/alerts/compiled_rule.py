"""Rules as they are evaluated: typed, hashable, apart from their rows. They are read again only after a change."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

from django.db.models import Count, Max, Sum

from brokers.alerts.condition import Condition, condition_of
from brokers.alerts.models import Rule
from brokers.alerts.problems import PROBLEMS
from brokers.alerts.selection import RuleScope, scope_of
from brokers.measures.registry import measure
from brokers.series.metrics import Kind

# The one measure that exists while a broker tells nothing: how long its last snapshot is ago, in seconds.
STALENESS = "staleness"


@dataclass(frozen=True, slots=True)
class CompiledRule:
    """What a rule watches, and when it fires. `id` and `revision` are 0 for one that is not stored."""

    measure: str
    scope: RuleScope
    condition: Condition
    id: int = 0
    revision: int = 0

    @property
    def key(self) -> tuple[int, int]:
        """The key of what the rule remembers: an edited rule begins anew."""
        return self.id, self.revision


def has_measure(kind: Kind, name: str) -> bool:
    """Tell whether rules can be made on a measure of a kind."""
    return measure(kind, name) is not None or (kind, name) in PROBLEMS or (kind is Kind.BROKER and name == STALENESS)


def compile_rule(rule: Rule) -> CompiledRule:
    """Return a stored rule as it is evaluated."""
    return CompiledRule(rule.measure, scope_of(rule), condition_of(rule), rule.pk or 0, rule.revision)


def rules_on() -> tuple[CompiledRule, ...]:
    """Return the rules that are on. One cheap query while none of them changes."""
    totals = Rule.objects.filter(enabled=True).aggregate(Count("id"), Max("changed_ms"), Sum("revision"), Sum("id"))
    return _read_rules(tuple(totals.values()))


@lru_cache(maxsize=1)
def _read_rules(_signature: tuple[object, ...]) -> tuple[CompiledRule, ...]:
    return tuple(compile_rule(rule) for rule in Rule.objects.filter(enabled=True).order_by("id"))
