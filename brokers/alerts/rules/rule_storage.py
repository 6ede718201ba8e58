"""Saves and deletes rules. An edit ends only the alerts that the rule can no longer have."""

from django.db import transaction
from django.db.models import F, Q, QuerySet

from brokers.alerts.evaluation.record import BY_RULE, CHANGED, GONE, NO_DATA
from brokers.alerts.models import OPEN, Alert, AlertPhase, Change, OnMissing, Rule, Watch
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.core import clock
from brokers.core.units.patterns import escape_glob
from brokers.findings.models import Occurrence
from brokers.registry.models import Broker
from brokers.registry.slots import BATCH

# Fields that can change without starting a new revision.
_ROUTING = {"notify", "notify_owners", "escalate_to", "escalate_after_ms", "mute_recurring", "labels"}
_WORDS = _ROUTING | {"id", "name", "severity", "note", "self_service", "revision", "error", "changed_ms", "changed_by"}
_FIELDS = tuple(field.attname for field in Rule._meta.concrete_fields if field.attname not in _WORDS)  # noqa: SLF001
# If one of these changes, earlier values can't be compared with new ones.
_UNITS = {"measure", "usual", "predict_ms", "window_ms"}


@transaction.atomic
def save_rule(rule: Rule, by_whom: str) -> Rule:
    """Save a rule. The next evaluation decides which of its open alerts still meet the condition."""
    rule.changed_ms, rule.changed_by = clock.now_ms(), by_whom
    before = Rule.objects.select_for_update().filter(pk=rule.pk).first() or rule
    edited = {name for name in _FIELDS if _get_comparable(before, name) != _get_comparable(rule, name)}
    rule.revision = before.revision + bool(edited)
    if edited:
        rule.error = ""
    rule.save()
    alerts = Alert.objects.filter(rule=rule, state__in=OPEN)
    if edited:
        _end_alerts(alerts.filter(_match_impossible_alerts(rule, edited)), CHANGED)
        _end_alerts_on_other_brokers(rule)
    if edited & _UNITS or (before.below is None) != (rule.below is None):
        alerts.update(value=None, peak=None)
    alerts.exclude(severity=rule.severity).update(severity=rule.severity)
    return rule


def _match_impossible_alerts(rule: Rule, edited: set[str]) -> Q:
    """Match the alerts that no evaluation of the edited rule would end or confirm."""
    if edited & {"enabled", "kind", "sum"}:
        return Q()
    impossible = Q(pk__in=[])
    if "vhost" in edited:
        impossible |= Q(slot=RULE_SLOT)
    if rule.on_missing != OnMissing.FIRE:
        impossible |= Q(missing=NO_DATA)
    if rule.on_missing not in {OnMissing.FIRE, OnMissing.FIRE_IF_GONE}:
        impossible |= Q(missing=GONE)
    return impossible


@transaction.atomic
def delete_rule(rule: Rule) -> None:
    """Delete a rule with its alerts and their history."""
    _invalidate_running_evaluations()
    alerts = Alert.objects.filter(state__in=OPEN).exclude(occurrence=None)
    others = alerts.exclude(rule=rule).values("occurrence")
    own = Occurrence.objects.filter(pk__in=alerts.filter(rule=rule).values("occurrence"), symptom="", ended_ms=None)
    own.exclude(pk__in=others).update(ending="The rule was deleted.")
    rule.delete()


def _get_comparable(rule: Rule, name: str) -> object:
    value = getattr(rule, name)
    return sorted(value) if isinstance(value, list) else value


@transaction.atomic
def rename_broker_in_rules(broker: Broker, before: str) -> None:
    """Replace a broker's old name (`before`) in rules, and end the alerts of those that no longer match it."""
    Rule.objects.filter(broker=escape_glob(before)).update(
        broker=escape_glob(broker.name), changed_ms=clock.now_ms(), changed_by=""
    )
    for rule in Rule.objects.filter(alerts__broker=broker, alerts__state__in=OPEN).distinct():
        _end_alerts_on_other_brokers(rule)


def _end_alerts_on_other_brokers(rule: Rule) -> None:
    scope = compile_rule(rule).scope
    others = [broker for broker in Broker.objects.all() if not scope.matches_broker(broker.name)]
    _end_alerts(Alert.objects.filter(rule=rule, state__in=OPEN, broker__in=others), BY_RULE)


def _end_alerts(alerts: QuerySet[Alert], ended_by: str) -> None:
    _invalidate_running_evaluations()
    now_ms = clock.now_ms()
    changes = [
        Change(alert=alert, at_ms=now_ms, before=alert.state, after=AlertPhase.ENDED, value=alert.value)
        for alert in alerts
    ]
    Change.objects.bulk_create(changes, batch_size=BATCH)
    alerts.update(state=AlertPhase.ENDED, ended_ms=now_ms, ended_by=ended_by)


def _invalidate_running_evaluations() -> None:
    """Prevent evaluations that are already running from saving their results."""
    Watch.objects.update(version=F("version") + 1)
