"""Records what ended the problems that didn't recover."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from brokers.alerts.causes import SLACK_MS
from brokers.alerts.models import Alert
from brokers.alerts.text.words import get_ending
from brokers.core.severity import RANKS
from brokers.findings.codes import Code
from brokers.findings.endings import TURNED_INTO, End, find_endings
from brokers.findings.faults import BACKLOG
from brokers.findings.models import Occurrence, Source
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.problems.queue_incidents import is_loss

# These stop an object's work, so its other faults can no longer be observed.
STOPPAGES = frozenset({Code.NO_CONSUMER, Code.STALLED, Code.QUEUE_DOWN, Code.NODE_DOWN})


def explain_endings(broker_id: int, ids: Sequence[int], current: Iterable[Problem], at_ms: int) -> dict[str, list[int]]:
    """Group the IDs of occurrences that ended at `at_ms` by their new ending. Recovered ones are left out."""
    # The problems from scans are meant to end when their queue is emptied.
    rows = Occurrence.objects.filter(ending="", is_event=False).exclude(source=Source.FAILURES).in_bulk(ids).values()
    ends = {row.pk: End(row.kind, row.vhost, row.name, at_ms) for row in rows}
    removals = find_endings(broker_id, set(ends.values()))
    ended = Alert.objects.filter(occurrence__in=Occurrence.objects.filter(broker_id=broker_id, ended_ms=None))
    alerts = {alert.occurrence_id: alert for alert in ended.order_by("ended_ms")}
    by_object: dict[End, list[Problem]] = defaultdict(list)
    for problem in current:
        fault = problem.fault
        if fault.is_queue_condition or fault.kind == Kind.NODE:
            by_object[End(fault.kind, fault.vhost, fault.name, at_ms)].append(problem)
    endings: dict[str, list[int]] = defaultdict(list)
    for row in rows:
        ending = (
            removals.get(ends[row.pk])
            or _describe_successor(row, by_object[ends[row.pk]], at_ms)
            or _describe_alert_ending(row, alerts.get(row.pk))
        )
        if ending:
            endings[ending].append(row.pk)
    return endings


def _describe_alert_ending(row: Occurrence, alert: Alert | None) -> str:
    if alert is None:
        # Its alerts have moved to another problem.
        return "The rule was changed." if row.source == Source.ALERT else ""
    return get_ending(alert) if row.source == Source.ALERT else alert.ending


def _describe_successor(row: Occurrence, others: Sequence[Problem], at_ms: int) -> str:
    if row.code in {Code.QUEUE_DOWN, Code.NODE_DOWN} or row.problem_identity.is_failure_group:
        return ""
    for other in others:
        detection = other.detection
        if detection is None or (other.finding and other.finding.is_event):
            continue
        is_new = (other.since_ms or at_ms) >= at_ms - SLACK_MS
        is_worse = RANKS[detection.severity] < RANKS[row.severity] or other.failed_health_check in STOPPAGES
        # A backlog also stops growing when the queue discards its messages.
        if is_new and (is_worse or (is_loss(other) and (row.code == BACKLOG or row.severity == detection.severity))):
            return f"{TURNED_INTO}“{detection.title}”."
    return ""
