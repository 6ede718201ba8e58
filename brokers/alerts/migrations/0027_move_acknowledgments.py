"""Links each alert to the record of its problem, which takes over the alert's acknowledgment."""

from collections import defaultdict

from django.db import migrations
from django.db.models import Q

from brokers.findings.faults import ProblemIdentity, get_problem_code_for_alert_rule

RULE_SLOT = 2**31 - 1
RANKS = {"critical": 0, "warning": 1, "unknown": 2, "notice": 3}
ACKNOWLEDGMENT = ("acknowledged_ms", "acknowledged_by", "comment")


def identify(alert):
    rule = alert.rule
    code = get_problem_code_for_alert_rule(rule.kind, rule.measure, "above" if rule.below is None else "below")
    vhost = alert.object if alert.kind == "vhost" else alert.vhost
    name = "" if alert.kind == "broker" else alert.object
    return ProblemIdentity(alert.broker_id, alert.kind, vhost, name, f"rule.{rule.pk}" if alert.slot == RULE_SLOT else code)


def is_during(alert, row):
    if alert.ended_ms is None:
        return row.ended_ms is None
    return row.started_ms <= alert.ended_ms and (row.ended_ms is None or row.ended_ms >= alert.ended_ms)


def covers(row, alert):
    return row.acknowledged_ms is not None and RANKS.get(row.acknowledged_severity, 9) <= RANKS.get(alert.severity, 9)


def can_take_acknowledgment(row, alert):
    """An ended alert's acknowledgment must neither quiet an open problem nor replace another one."""
    is_same = all(getattr(row, name) == getattr(alert, name) for name in ACKNOWLEDGMENT)
    return alert.ended_ms is None or is_same or (row.ended_ms is not None and row.acknowledged_ms is None)


def move(apps, schema_editor):
    alias = schema_editor.connection.alias
    occurrences = apps.get_model("problems.Occurrence").objects.using(alias)
    alerts = apps.get_model("alerts.Alert").objects.using(alias)
    by_key = defaultdict(list)
    for row in occurrences.exclude(broker=None).filter(source__in=["health", "alert", "clients"]).order_by("pk"):
        by_key[row.key].append(row)
    oldest_ms = min((row.started_ms for rows in by_key.values() for row in rows), default=2**62)
    recent = Q(fired_ms__isnull=False) & (Q(ended_ms=None) | Q(ended_ms__gte=oldest_ms))
    linked = []
    for alert in alerts.filter(recent | Q(acknowledged_ms__isnull=False)).select_related("rule").order_by("pk"):
        fault = identify(alert)
        row = next((one for one in by_key[fault.key] if is_during(alert, one)), None)
        if alert.acknowledged_ms is not None:
            if row is None or not can_take_acknowledgment(row, alert):
                row = create_occurrence(occurrences, fault, alert)
                by_key[fault.key].append(row)
            acknowledge(row, alert)
        # The tracker decides whether a problem's acknowledgment covers an open alert that lacked one.
        if row and (alert.ended_ms or alert.acknowledged_ms or not covers(row, alert)):
            alert.occurrence = row
            linked.append(alert)
    alerts.bulk_update(linked, ["occurrence"], batch_size=500)


def create_occurrence(occurrences, fault, alert):
    times = {"started_ms": alert.began_ms, "since_ms": alert.began_ms, "ended_ms": alert.ended_ms}
    shown = {"source": "alert", "severity": alert.severity, "title": alert.rule.name, "ending": alert.ending}
    existing = occurrences.filter(key=fault.key, ended_ms=None).first() if alert.ended_ms is None else None
    return existing or occurrences.create(key=fault.key, **fault._asdict(), **times, **shown)


def acknowledge(row, alert):
    if not covers(row, alert):
        row.acknowledged_severity = alert.severity
    elif row.acknowledged_ms >= alert.acknowledged_ms:
        return
    for name in ACKNOWLEDGMENT:
        setattr(row, name, getattr(alert, name))
    row.save()


class Migration(migrations.Migration):
    dependencies = [("alerts", "0026_alert_occurrence")]

    operations = [migrations.RunPython(move)]
