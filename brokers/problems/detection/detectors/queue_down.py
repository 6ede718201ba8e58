"""Reports the queues that are down or have no quorum."""

from __future__ import annotations

from brokers.core.severity import Severity
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.findings.health.problem import Code
from brokers.findings.health.steps import Step
from brokers.problems.detection.analyzed import (
    build_queue_findings,
    require_analysis,
)
from brokers.problems.detection.detector import Context, Detector, Result

_DOWN = Finding(
    code=Code.QUEUE_DOWN,
    kind="queue",
    severity=Severity.CRITICAL,
    title="Queue down",
    detail="Messages can’t be published or consumed.",
    advice="Start the nodes that host the queue. A quorum queue needs a majority of its replicas.",
    delay_ms=OUTAGE_DELAY_MS,
    weight=75,
)


def _detect(context: Context) -> Result:
    slots = require_analysis(context, Step.QUEUE_DOWN).list_queues(Step.QUEUE_DOWN)
    return Result(list(build_queue_findings(context.snapshot, slots, _DOWN).values()))


DETECTOR = Detector(name="queue_down", label=Step.QUEUE_DOWN.value, detect=_detect)
