"""Reports the consumers that have stopped acking while a queue's other consumers work."""

import msgspec

from brokers.core.severity import Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.analysis.findings import (
    build_queue_findings,
    require_analysis,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.details import get_queue_traits
from brokers.status.steps import Step

_STUCK = Finding(
    code=Code.STUCK_CONSUMER,
    kind="queue",
    severity=Severity.WARNING,
    title="Consumers stuck",
    advice="Restart the stuck consumer, or close its connection so that its messages are redelivered.",
    unit="stuck consumers",
    weight=9,
)


def _detect(context: Context) -> Result:
    analysis = require_analysis(context, Step.STUCK_CONSUMERS)
    found = build_queue_findings(context.snapshot, analysis.list_queues(Step.STUCK_CONSUMERS), _STUCK)
    return Result(
        [msgspec.structs.replace(one, messages=None, level=analysis.stuck[slot]) for slot, one in found.items()]
    )


def _describe(finding: Finding, snapshot: LatestSnapshot, row: int) -> tuple[str, str]:
    stuck = get_queue_traits(snapshot.table(Kind.QUEUE).objects[row]).stuck
    if not stuck:
        return finding.title, ""
    names = format_names(stuck)
    verb = "has reached its prefetch limit and is" if len(stuck) == 1 else "are at their prefetch limit and"
    return f"{format_quantity(len(stuck), 'consumer')} stuck", f"{names} {verb} not acking."


DETECTOR = Detector(name="stuck_consumers", label=Step.STUCK_CONSUMERS.value, detect=_detect, describe=_describe)
