"""Keeps a problem open for each collected queue whose messages stay in RabbitMQ, or outlive its new TTL."""

from django.urls import reverse

from brokers.core.severity import Severity
from brokers.core.text.formats import format_duration
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.faults import COLLECTING_STOPPED, SHORTER_RETENTION
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.follow.safety import ReasonCode
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import CollectedQueue

# These often end by themselves, so they notify only after a delay. The next attempt adds a code that is missing.
_PASSING = {ReasonCode.TEMPORARY, ReasonCode.REPLAYING, ReasonCode.CONSUMERS, ReasonCode.NONE}
_PASSING_MS = 120_000


def _detect(context: Context) -> Result:
    rows = get_collected_queues().filter(broker=context.broker).order_by("pk")
    since_ms = {(one.code, one.vhost, one.name): one.since_ms for one in context.previous}

    def get_start_ms(code: str, row: CollectedQueue) -> int:
        return since_ms.get((code, row.vhost, row.queue)) or context.now_ms

    findings = []
    for row in rows.exclude(reason="", shorter_ttl_ms=None):
        if row.reason and row.reason_code != ReasonCode.MISSING:
            findings.append(_build_stopped_finding(row, get_start_ms(COLLECTING_STOPPED, row)))
        if row.shorter_ttl_ms is not None:
            findings.append(_build_retention_finding(row, row.shorter_ttl_ms, get_start_ms(SHORTER_RETENTION, row)))
    return Result(findings)


def _build_retention_finding(row: CollectedQueue, ttl_ms: int, since_ms: int) -> Finding:
    kept = "without a TTL" if row.ttl_ms is None else f"for {format_duration(row.ttl_ms / 1000)}"
    return Finding(
        code=SHORTER_RETENTION,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Shorter retention not applied",
        detail=f"The queue’s TTL is now {format_duration(ttl_ms / 1000)}, but Warren keeps its messages {kept}.",
        advice="An administrator can preview what the new TTL would delete, and apply it.",
        links=(("Preview", reverse("pages:shorten_retention", args=[row.pk])),),
        since_ms=since_ms,
    )


def _build_stopped_finding(row: CollectedQueue, since_ms: int) -> Finding:
    risk = f" Messages can be lost in RabbitMQ, because the queue has {row.limits}." if row.limits else ""
    if row.other_reader:
        risk += " Any messages that Warren moved before it noticed are in the archive."
    return Finding(
        code=COLLECTING_STOPPED,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Collecting stopped",
        detail=f"{row.reason} New kinds of failure are not being reported.{risk}",
        advice=row.remedy,
        links=(("Open dead letters", build_dead_letters_url(row.broker_id, row.vhost, row.queue)),),
        since_ms=since_ms,
        delay_ms=_PASSING_MS if row.reason_code in _PASSING else 0,
    )


DETECTOR = Detector(name="stopped_collecting", label="Stopped collecting check", detect=_detect, source=Source.FAILURES)
