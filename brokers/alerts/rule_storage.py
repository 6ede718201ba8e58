"""Changing rules: whatever a rule watches or compares belongs to its revision, and ends with it."""

from __future__ import annotations

from django.db import transaction
from django.db.models import F

from brokers.alerts.compiled_rule import compile_rule
from brokers.alerts.models import OPEN, Alert, AlertPhase, Change, Rule, Silence, Watch
from brokers.alerts.record import BY_RULE, CHANGED
from brokers.alerts.silences import literally
from brokers.leases import now_ms
from brokers.registry.models import Broker
from brokers.registry.slots import BATCH

# What may change without a new beginning.
_WORDS = frozenset({"id", "name", "severity", "note", "notify", "revision", "error", "changed_ms", "changed_by"})
_FIELDS = tuple(field.attname for field in Rule._meta.concrete_fields if field.attname not in _WORDS)  # noqa: SLF001


@transaction.atomic
def store(rule: Rule, by_whom: str) -> Rule:
    """Write a rule. Where it now watches or compares something else, its open alerts end."""
    rule.changed_ms, rule.changed_by = now_ms(), by_whom
    before = Rule.objects.select_for_update().filter(pk=rule.pk).first() if rule.pk else None
    if before is not None and any(_plain(before, name) != _plain(rule, name) for name in _FIELDS):
        _end_alerts(before, CHANGED)
        rule.revision = before.revision + 1
        rule.error = ""
    rule.save()
    # What was told keeps its severity: Alertmanager knows the alert by that.
    untold = Alert.objects.filter(rule=rule, state__in=OPEN, told_ms=None)
    untold.exclude(severity=rule.severity).update(severity=rule.severity)
    return rule


@transaction.atomic
def remove(rule: Rule) -> None:
    """Delete a rule with its alerts and their history."""
    _invalidate_evaluations()
    rule.delete()


def _plain(rule: Rule, name: str) -> object:
    value = getattr(rule, name)
    return sorted(value) if isinstance(value, list) else value


@transaction.atomic
def rename_broker(broker: Broker, before: str) -> None:
    """Let rules and silences that name a broker follow it to its new name, and end alerts of rules that don't."""
    Silence.objects.filter(broker=literally(before)).update(broker=literally(broker.name))
    Rule.objects.filter(broker=literally(before)).update(
        broker=literally(broker.name), changed_ms=now_ms(), changed_by=""
    )
    for rule in Rule.objects.filter(alerts__broker=broker, alerts__state__in=OPEN).distinct():
        if not compile_rule(rule).scope.takes_broker(broker.name):
            _end_alerts(rule, BY_RULE, broker)


def _end_alerts(rule: Rule, ended_by: str, broker: Broker | None = None) -> None:
    _invalidate_evaluations()
    moment = now_ms()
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


def _invalidate_evaluations() -> None:
    """Make evaluations that began with the rule as it was write nothing."""
    Watch.objects.update(version=F("version") + 1)
