"""Keeps a problem open for each collected queue whose messages stay in RabbitMQ."""

from __future__ import annotations

from brokers.core.severity import Severity
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.findings.faults import COLLECTING_STOPPED
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.auto_scans.collected import get_collected_queues
from brokers.messages.auto_scans.collecting import checks
from brokers.messages.auto_scans.models import CollectedQueue
from brokers.problems.detection.detector import Context, Detector, Result

_EXPECTED = ("", checks.MISSING.reason)
# These often end by themselves, so they notify only after a delay.
_PASSING = {
    checks.REPLAYING.reason,
    checks.CONSUMERS.reason,
    checks.FAILED.reason,
    checks.UNREACHABLE.reason,
    checks.NOT_RUNNING.reason,
    checks.LEFTOVER_POLICY.reason,
    checks.ROUTE_CHANGED.reason,
}
_PASSING_MS = 120_000


def _detect(context: Context) -> Result:
    stopped = get_collected_queues().filter(broker=context.broker).exclude(reason__in=_EXPECTED)
    since_ms = {(one.vhost, one.name): one.since_ms for one in context.previous}
    return Result(
        [_build_finding(row, since_ms.get((row.vhost, row.queue)) or context.now_ms) for row in stopped.order_by("pk")]
    )


def _build_finding(row: CollectedQueue, since_ms: int) -> Finding:
    return Finding(
        code=COLLECTING_STOPPED,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Collecting stopped",
        detail=f"{row.reason} New kinds of failure are not being reported.",
        advice=row.remedy,
        links=(("Open dead letters", build_dead_letters_url(row.broker_id, row.vhost, row.queue)),),
        since_ms=since_ms,
        delay_ms=_PASSING_MS if row.reason in _PASSING else 0,
    )


DETECTOR = Detector(name="stopped_collecting", label="Stopped collecting check", detect=_detect, source=Source.FAILURES)
