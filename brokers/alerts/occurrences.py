"""Links each alert to its entry on the Problems page."""

from collections.abc import Sequence

from brokers.alerts.models import Alert, Rule
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.core.severity import RANKS
from brokers.findings.faults import ProblemIdentity, get_problem_code_for_alert_rule
from brokers.findings.models import Occurrence, Source
from brokers.registry.slots import BATCH

# If tracking has stopped, an old acknowledgment may belong to a problem that is resolved. It must not mute new alerts.
_CONFIRMED_MS = 300_000


def get_problem_code_for_rule(rule: Rule, slot: int) -> str:
    """Return the code for the type of problem that a rule detects on an object."""
    if slot == RULE_SLOT:
        # Only the rule knows which objects this is about.
        return f"rule.{rule.pk}"
    return get_problem_code_for_alert_rule(rule.kind, rule.measure, "above" if rule.below is None else "below")


def build_problem_identity(broker_id: int, kind: str, vhost: str, name: str, code: str) -> ProblemIdentity:
    """Identify a problem by the affected object and the problem type (`code`)."""
    return ProblemIdentity(broker_id, kind, name if kind == "vhost" else vhost, "" if kind == "broker" else name, code)


def get_problem_identity_for_alert(alert: Alert) -> ProblemIdentity:
    """Return the affected object and the type of problem that an alert is about.

    The alert's rule must already be loaded.
    """
    return build_problem_identity(
        alert.broker_id, alert.kind, alert.vhost, alert.object, get_problem_code_for_rule(alert.rule, alert.slot)
    )


def link_alerts_to_problems(broker_id: int, fired: Sequence[Alert]) -> None:
    """Link each newly fired alert to an entry on the Problems page, creating the entry if needed.

    If a user has already acknowledged the problem, the alert is marked as acknowledged too. This doesn't apply if the
    alert is more severe than the acknowledged problem, or if it had resolved and is now firing again.
    """
    if not fired:
        return
    rules = Rule.objects.in_bulk({alert.rule_id for alert in fired})
    for alert in fired:
        alert.rule = rules[alert.rule_id]
    worst_first = sorted(fired, key=lambda alert: RANKS[alert.severity])
    occurrences = [
        Occurrence.from_identity(
            get_problem_identity_for_alert(alert),
            source=Source.ALERT,
            severity=alert.severity,
            title=alert.rule.name,
            started_ms=alert.began_ms,
        )
        for alert in worst_first
    ]
    Occurrence.objects.bulk_create(occurrences, ignore_conflicts=True, batch_size=BATCH)
    _copy_acknowledgments_to_alerts(broker_id, fired)


def _copy_acknowledgments_to_alerts(broker_id: int, fired: Sequence[Alert]) -> None:
    oldest_ms = min(alert.fired_ms or 0 for alert in fired) - _CONFIRMED_MS
    rows = Occurrence.objects.filter(broker_id=broker_id, ended_ms=None, missing_ms=None, confirmed_ms__gte=oldest_ms)
    acknowledged = {row.problem_identity: row for row in rows.exclude(acknowledged_ms=None)}
    for alert in fired:
        row = acknowledged.get(get_problem_identity_for_alert(alert))
        if row is None or RANKS[alert.severity] < RANKS[row.acknowledged_severity]:
            continue
        # After a "resolved" notification, the same alert is news again.
        earlier = Alert.objects.filter(broker_id=broker_id, object=alert.object, rule=alert.rule, slot=alert.slot)
        if not earlier.filter(fired_ms__isnull=False, ended_ms__gte=row.started_ms).exists():
            Alert.objects.filter(pk=alert.pk, acknowledged_ms=None).update(
                acknowledged_ms=row.acknowledged_ms, acknowledged_by=row.acknowledged_by, comment=row.comment
            )
