"""The rows of the alert rule list."""

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from django.db.models import Count, Q
from django.urls import reverse

from brokers.alerts.models import OPEN, Alert, AlertPhase, Rule, Watch
from brokers.alerts.rules.document import rule_to_document
from brokers.alerts.rules.warnings import list_rule_warnings
from brokers.alerts.text.rule_descriptions import ConditionText, describe_rule_scope, format_rule_condition
from brokers.core.clock import WEEK_MS
from brokers.core.large_tables import Unindexed
from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from brokers.polling.state import UNREACHABLE_FAILURES
from brokers.registry.models import Broker
from brokers.registry.pattern_check import PatternCheck
from dashboard.accounts.rule_access import RuleAccess, is_rule_applicable
from dashboard.alerts.queries.recipients import Recipients
from dashboard.alerts.queries.rule_recipients import RuleRecipients

# Some metrics are read every ten minutes. A rule without a value for longer than this has no data.
_UNKNOWN_MS = 1_500_000
# The color of a state is named after its icon, except for these.
_TONES = {"paused": "idle", "queued": "idle", "catching": "notice"}


def list_rules_in_scope(access: RuleAccess, broker: Broker | None, vhost: str) -> list[Rule]:
    """Return the alert rules for a broker and vhost that the user can view, sorted by name."""
    rules = Rule.objects.order_by("name")
    return [rule for rule in rules if access.may_view(rule) and is_rule_applicable(rule, broker, vhost)]


@dataclass(frozen=True, slots=True)
class RuleRow:
    """A rule with its current state and the number of times it fired in the last 7 days."""

    rule: Rule
    watches: str
    fires: ConditionText
    fired: int
    word: str
    icon: str
    # None if the rule is disabled.
    recipients: Recipients | None
    warnings: list[str]

    @property
    def tone(self) -> str:
        return _TONES.get(self.icon, self.icon)


def build_rule_rows(
    reader: RuleRecipients, rules: Iterable[Rule], now_ms: int, broker_id: int | None = None, vhost: str = ""
) -> list[RuleRow]:
    """Return a row for each rule, firing rules first. Only the alerts of the given broker and vhost count."""
    alerts = Alert.objects.filter(broker_id=broker_id) if broker_id else Alert.objects.all()
    if vhost:
        alerts = alerts.filter(Q(vhost=vhost) | Q(kind=Kind.VHOST, object=vhost))
    week = alerts.filter(fired_ms__gte=now_ms - WEEK_MS).order_by().values_list(Unindexed("rule_id"))
    fired = dict(week.annotate(times=Count("fired_ms", distinct=True)))
    counts: dict[int, Counter[str]] = {}
    standing = alerts.filter(state__in=OPEN).order_by().values_list("rule_id", "state")
    for rule_id, state, number in standing.annotate(number=Count("pk")):
        counts.setdefault(rule_id, Counter())[state] += number
    known_ms: Counter[int] = Counter()
    watches = Watch.objects.filter(broker__paused=False).values_list("known_ms", "broker__poll_state__failures")
    reachable = [by_rule for by_rule, failures in watches if (failures or 0) < UNREACHABLE_FAILURES]
    are_all_unreachable = bool(watches) and not reachable
    for by_rule in reachable:
        for rule_id, at_ms in by_rule.items():
            known_ms[int(rule_id)] = max(known_ms[int(rule_id)], at_ms)
    rows = []
    check = PatternCheck()
    for rule in rules:
        knows = not are_all_unreachable and max(known_ms[rule.pk], rule.changed_ms) > now_ms - _UNKNOWN_MS
        word, icon = _get_state_label_and_icon(rule, counts.get(rule.pk, Counter()), knows=knows)
        fix_url = reverse("pages:alert_rule", args=[rule.pk]) if reader.access.may_edit(rule) else ""
        recipients = replace(reader.describe_rule(rule), fix_url=fix_url) if rule.enabled else None
        rows.append(
            RuleRow(
                rule,
                describe_rule_scope(rule),
                format_rule_condition(rule),
                fired.get(rule.pk, 0),
                word,
                icon,
                recipients,
                list_rule_warnings(rule_to_document(rule), check) if rule.enabled else [],
            )
        )
    return sorted(rows, key=lambda row: not counts.get(row.rule.pk))


def _get_state_label_and_icon(rule: Rule, counts: Mapping[str, int], *, knows: bool) -> tuple[str, str]:
    if not rule.enabled:
        return "Disabled", "paused"
    if rule.error:
        return "Evaluation error", "unknown"
    if firing := counts.get(AlertPhase.FIRING, 0):
        return f"{formats.format_count(firing)} firing", rule.severity
    if recovering := counts.get(AlertPhase.RECOVERING, 0):
        return f"{formats.format_count(recovering)} recovering", "catching"
    if pending := counts.get(AlertPhase.PENDING, 0):
        return f"{formats.format_count(pending)} not firing yet", "queued"
    return ("Normal", "ok") if knows else ("No data", "unknown")


@dataclass(frozen=True, slots=True)
class LastEvaluation:
    at: dt.datetime
    objects: int
    took: str


def get_last_evaluation() -> LastEvaluation | None:
    """Return the time and cost of the latest rule evaluation, summed over all brokers."""
    rows = list(Watch.objects.filter(at_ms__gt=0).values_list("at_ms", "objects_seen", "took_ms"))
    if not rows:
        return None
    at_ms, objects, took_ms = zip(*rows, strict=True)
    at = dt.datetime.fromtimestamp(max(at_ms) / 1000, dt.UTC)
    return LastEvaluation(at, sum(objects), formats.format_elapsed_time(sum(took_ms) / 1000))
