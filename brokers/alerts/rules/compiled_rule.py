"""Converts stored rules to immutable objects for evaluation, and caches them until a rule changes."""

from dataclasses import dataclass

from brokers.alerts.evaluation.condition import Condition, build_condition
from brokers.alerts.models import Rule
from brokers.alerts.rules.selection import RuleScope, build_scope
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.core.versions import Version, cache_until_changed
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind

# The seconds since a broker last responded. This is the only metric available during an outage.
STALENESS = "staleness"


@dataclass(frozen=True, slots=True)
class CompiledRule:
    """A rule's metric, scope and condition. `id` and `revision` are 0 for an unsaved rule."""

    measure: str
    scope: RuleScope
    condition: Condition
    id: int = 0
    revision: int = 0

    @property
    def key(self) -> tuple[int, int]:
        """The rule's ID and revision, under which its evaluation state is stored."""
        return self.id, self.revision


def is_alertable_metric(kind: Kind, name: str) -> bool:
    return (
        get_metric_definition(kind, name) is not None
        or (kind, name) in PROBLEMS
        or (kind is Kind.BROKER and name == STALENESS)
    )


def compile_rule(rule: Rule) -> CompiledRule:
    return CompiledRule(rule.measure, build_scope(rule), build_condition(rule), rule.pk or 0, rule.revision)


@dataclass(slots=True)
class EnabledRule:
    """A rule that is compiled on first use, so that one that can't be compiled doesn't affect the others."""

    row: Rule
    _compiled: CompiledRule | None = None

    def compile_for_broker(self, name: str) -> list[CompiledRule]:
        """Return a list with the compiled rule, or an empty one if the rule doesn't apply to the broker."""
        self._compiled = self._compiled or compile_rule(self.row)
        return [self._compiled] if self._compiled.scope.matches_broker(name) else []


@cache_until_changed(Version(Rule, "COUNT(*)", "MAX(changed_ms)", "SUM(revision)", "SUM(id)", where="enabled"))
def load_enabled_rules() -> tuple[EnabledRule, ...]:
    return tuple(EnabledRule(rule) for rule in Rule.objects.filter(enabled=True).order_by("id"))
