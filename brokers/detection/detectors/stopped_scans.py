"""Keeps a problem open for each queue whose automatic scans stay stopped, because its new failures go unreported."""

from django.db.models import Exists, OuterRef

from brokers.core.severity import Severity
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.faults import SCANS_STOPPED
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.messages.follow.safety import ReasonCode
from brokers.messages.followed.models import AutoScanQueue
from brokers.messages.models import ScanBaseline

_COLLECT = "Replay or archive its messages. At any length, Warren can follow it by moving messages to the archive."


def _detect(context: Context) -> Result:
    """A queue that was never scanned has no problem, so that a new rule floods nobody."""
    stopped = AutoScanQueue.objects.filter(broker=context.broker).exclude(reason="")
    if not stopped.exists():
        return Result()
    previous = {(one.vhost, one.name): one for one in context.previous}
    scanned = ScanBaseline.objects.filter(**{name: OuterRef(name) for name in ("broker", "vhost", "queue")})
    findings = []
    for row in stopped.filter(Exists(scanned)).order_by("pk"):
        # Any other obstacle keeps the problem open, because scans haven't resumed.
        if known := previous.get((row.vhost, row.queue)):
            findings.append(known)
        elif row.reason_code in {ReasonCode.TOO_LARGE, ReasonCode.INTERRUPTED}:
            findings.append(_build_finding(row, context.now_ms))
    return Result(findings)


def _build_finding(row: AutoScanQueue, now_ms: int) -> Finding:
    return Finding(
        code=SCANS_STOPPED,
        kind="queue",
        vhost=row.vhost,
        name=row.queue,
        severity=Severity.WARNING,
        title="Automatic scans stopped",
        detail=f"{row.reason} New kinds of failure are not being reported.",
        advice=_COLLECT if row.reason_code == ReasonCode.TOO_LARGE else row.remedy,
        links=(("Open dead letters", build_dead_letters_url(row.broker_id, row.vhost, row.queue)),),
        since_ms=now_ms,
        delay_ms=0,
    )


DETECTOR = Detector(name="stopped_scans", label="Stopped scan check", detect=_detect, source=Source.FAILURES)
