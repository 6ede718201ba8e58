"""Which alert explains another: a broker that does not answer, a node that is down, or consumers that are gone."""

from __future__ import annotations

from collections.abc import Iterable

from django.db.models import Q

from brokers.alerts.models import OPEN, Alert, AlertPhase, AlertSeverity
from brokers.series.metrics import Kind

# What follows from a cause can be seen before it, since each figure is read at a pace of its own; and for a while
# after its end, until clients are back and have worked off what waited.
SLACK_MS = 120_000
# Consumers need longer for the backlog of a queue.
QUEUE_SLACK_MS = 1_800_000
# What begins later than this after a node went down has a reason of its own, and may not stay hidden behind it.
FOLLOWS_MS = 600_000

_OF_A_BROKER, _OF_A_NODE = (Kind.BROKER, "staleness"), (Kind.NODE, "running")
# What is wrong with one queue, the cause first: nobody consumes, so its backlog grows, so its messages wait.
OF_A_QUEUE = ("consumer_state", "growth", "time_lag")


class Causes:
    """The alerts that can explain others: open ones, and those that ended lately. Their rules must have been read."""

    def __init__(self, alerts: Iterable[Alert] = ()) -> None:
        self._wide: list[Alert] = []
        self._by_queue: dict[tuple[int, int], list[Alert]] = {}
        for alert in alerts:
            if alert.kind == Kind.QUEUE:
                self._by_queue.setdefault((alert.broker_id, alert.slot), []).append(alert)
            else:
                self._wide.append(alert)

    def of(self, alert: Alert, now_ms: int) -> Alert | None:
        """Return the alert that explains this one, None where it stands for itself."""
        wide_cause = next((cause for cause in self._wide if _explains(cause, alert, now_ms)), None)
        if wide_cause is not None or alert.kind != Kind.QUEUE:
            return wide_cause
        same = self._by_queue.get((alert.broker_id, alert.slot), ())
        return next((cause for cause in same if _explains_queue(cause, alert, now_ms)), None)


def may_be_causes(now_ms: int) -> Q:
    """Return the condition for alerts that can explain others now."""
    kinds = Q(kind=Kind.QUEUE.value, rule__measure__in=OF_A_QUEUE[:-1])
    for kind, measure in (_OF_A_BROKER, _OF_A_NODE):
        kinds |= Q(kind=kind.value, rule__measure=measure)
    lasting = Q(state__in=OPEN) | Q(fired_ms__isnull=False, ended_ms__gte=now_ms - QUEUE_SLACK_MS)
    return kinds & lasting


def _explains(cause: Alert, alert: Alert, now_ms: int) -> bool:
    if cause.broker_id != alert.broker_id or cause.pk == alert.pk or not _is_lasting(cause, now_ms, SLACK_MS):
        return False
    if alert.began_ms < cause.began_ms - SLACK_MS:
        return False
    if cause.kind == Kind.BROKER:
        # Of two rules on the same thing, say a warning and later a critical one, each is told.
        return (alert.kind, alert.rule.measure) != _OF_A_BROKER
    return alert.kind not in {Kind.BROKER, Kind.NODE} and alert.began_ms <= cause.began_ms + FOLLOWS_MS


def _explains_queue(cause: Alert, alert: Alert, now_ms: int) -> bool:
    """Tell whether two alerts on a queue are one fault, of which the same people were told already."""
    ranks, severities = OF_A_QUEUE, AlertSeverity.values
    if alert.rule.measure not in ranks or ranks.index(cause.rule.measure) >= ranks.index(alert.rule.measure):
        return False
    if cause.rule.notify != alert.rule.notify or severities.index(cause.severity) < severities.index(alert.severity):
        return False
    if cause.ended_ms is not None and alert.began_ms > cause.ended_ms:
        return False
    return _is_lasting(cause, now_ms, QUEUE_SLACK_MS) and alert.began_ms >= cause.began_ms - SLACK_MS


def _is_lasting(cause: Alert, now_ms: int, slack_ms: int) -> bool:
    if cause.ended_ms is not None and now_ms - cause.ended_ms > slack_ms:
        return False
    # A cause that never fires explains nothing: it gets two minutes to do so.
    return cause.state != AlertPhase.PENDING or now_ms - cause.began_ms <= SLACK_MS
