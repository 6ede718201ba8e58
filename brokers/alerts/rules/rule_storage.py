"""Saves and deletes rules. Changing a rule's scope or condition resolves its open alerts."""

from django.db import transaction
from django.db.models import F

from brokers.alerts.evaluation.record import BY_RULE, CHANGED
from brokers.alerts.models import OPEN, Alert, AlertPhase, Change, Rule, Silence, Watch
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.core import clock
from brokers.core.units.patterns import escape_glob
from brokers.registry.models import Broker
from brokers.registry.slots import BATCH

# Fields that can change without starting a new revision.
_ROUTING = {"notify", "notify_owners", "escalate_to", "escalate_after_ms", "mute_recurring", "labels"}
_WORDS = _ROUTING | {"id", "name", "severity", "note", "self_service", "revision", "error", "changed_ms", "changed_by"}
_FIELDS = tuple(field.attname for field in Rule._meta.concrete_fields if field.attname not in _WORDS)  # noqa: SLF001


@transaction.atomic
def save_rule(rule: Rule, by_whom: str) -> Rule:
    """Save a rule. If its scope or condition changed, resolve its open alerts."""
    rule.changed_ms, rule.changed_by = clock.now_ms(), by_whom
    before = Rule.objects.select_for_update().filter(pk=rule.pk).first() if rule.pk else None
    if before is not None and any(
        _get_field_for_comparison(before, name) != _get_field_for_comparison(rule, name) for name in _FIELDS
    ):
        _end_alerts(before, CHANGED)
        rule.revision = before.revision + 1
        rule.error = ""
    rule.save()
    # Notified alerts keep their severity, because it is part of their identity in Alertmanager.
    untold = Alert.objects.filter(rule=rule, state__in=OPEN).exclude(recipients__sent_ms__gt=0)
    untold.exclude(severity=rule.severity).update(severity=rule.severity)
    return rule


@transaction.atomic
def delete_rule(rule: Rule) -> None:
    """Delete a rule with its alerts and their history."""
    _invalidate_running_evaluations()
    rule.delete()


def _get_field_for_comparison(rule: Rule, name: str) -> object:
    value = getattr(rule, name)
    return sorted(value) if isinstance(value, list) else value


@transaction.atomic
def rename_broker_in_rules_and_silences(broker: Broker, before: str) -> None:
    """Replace a broker's old name (`before`) with its new name in rules and silences.

    If a rule's broker pattern no longer matches the broker, the rule's open alerts on that broker are resolved.
    """
    Silence.objects.filter(broker=escape_glob(before)).update(broker=escape_glob(broker.name))
    Rule.objects.filter(broker=escape_glob(before)).update(
        broker=escape_glob(broker.name), changed_ms=clock.now_ms(), changed_by=""
    )
    for rule in Rule.objects.filter(alerts__broker=broker, alerts__state__in=OPEN).distinct():
        if not compile_rule(rule).scope.matches_broker(broker.name):
            _end_alerts(rule, BY_RULE, broker)


def _end_alerts(rule: Rule, ended_by: str, broker: Broker | None = None) -> None:
    _invalidate_running_evaluations()
    moment = clock.now_ms()
    rows = Alert.objects.filter(rule=rule, state__in=OPEN, **({"broker": broker} if broker else {}))
    alerts = list(rows)
    Change.objects.bulk_create(
        [
            Change(alert=alert, at_ms=moment, before=alert.state, after=AlertPhase.ENDED, value=alert.value)
            for alert in alerts
        ],
        batch_size=BATCH,
    )
    rows.update(state=AlertPhase.ENDED, ended_ms=moment, ended_by=ended_by)


def _invalidate_running_evaluations() -> None:
    """Prevent evaluations that are already running from saving their results."""
    Watch.objects.update(version=F("version") + 1)
