"""Lists the alert thresholds that apply to a queue."""

from dataclasses import dataclass
from operator import attrgetter

from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import load_enabled_rules
from brokers.alerts.rules.selection import build_scope, build_scope_matcher
from brokers.alerts.text.effective_threshold import describe_effective_threshold
from brokers.alerts.text.rule_descriptions import ConditionText, format_rule_condition, has_boolean_metric
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.accounts.rule_access import RuleAccess
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.batch import run_query_once_per_batch


@dataclass(frozen=True, slots=True)
class QueueThreshold:
    """A rule's condition. `effective` is empty unless the threshold depends on the queue's usual range."""

    rule_id: int
    condition: ConditionText
    effective: str


def list_queue_thresholds(rights: Rights, queue: VisibleQueue, now_ms: int) -> tuple[QueueThreshold, ...]:
    """Return the thresholds of the enabled rules that cover a queue and that the user can view."""
    table = queue.facts.snapshot.table(Kind.QUEUE) if queue.facts.snapshot else None
    if table is None or (row := table.find_row(queue.slot)) is None:
        return ()
    return tuple(
        QueueThreshold(
            rule.pk, format_rule_condition(rule), describe_effective_threshold(rule, queue.facts.id, queue.slot, now_ms)
        )
        for rule in run_query_once_per_batch("queue thresholds", lambda: _load_threshold_rules(rights))
        if (scope := build_scope(rule)).matches_broker(queue.facts.name)
        and build_scope_matcher(scope)(table.objects[row])
    )


def _load_threshold_rules(rights: Rights) -> list[Rule]:
    enabled = sorted((one.row for one in load_enabled_rules()), key=attrgetter("measure", "name"))
    rules = [rule for rule in enabled if rule.kind == Kind.QUEUE and not rule.states and not has_boolean_metric(rule)]
    return list(filter(RuleAccess.from_rights(rights).may_view, rules)) if rules else []
