"""Reports the queues that will soon reach their length limit."""

import msgspec

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.detection.analysis.filling import CRITICAL_S, HORIZON_S, forecast_seconds_until_full
from brokers.detection.analysis.findings import (
    build_queue_findings,
    describe_consumers,
    read_consumer_metrics,
    require_analysis,
)
from brokers.detection.analysis.queue_groups import TROUBLES, get_consumer_state
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.exits.routes import get_exit_settings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.details import get_queue_traits
from brokers.status.steps import Step
from brokers.status.text.overflow import advise_on_full_queue

_FILLING = Finding(
    code=Code.FILLING,
    kind="queue",
    severity=Severity.WARNING,
    title="Filling up",
    weight=30,
)


def _detect(context: Context) -> Result:
    analysis = require_analysis(context, Step.FILLING)
    findings = build_queue_findings(context.snapshot, analysis.list_queues(Step.FILLING), _FILLING)
    table = context.snapshot.table(Kind.QUEUE)
    result = Result()
    for slot, finding in findings.items():
        own = get_exit_settings(table.objects[table.slots.searchsorted(slot)])
        # A queue that rejects publishes keeps the messages that it has, so only the rejections are critical.
        is_urgent = analysis.filling[slot] <= CRITICAL_S and not own.rejects_when_full
        severity = Severity.CRITICAL if is_urgent else Severity.WARNING
        is_stalled = table.get_value(slot, "consumer_state") == ConsumerState.STALLED
        advice = advise_on_full_queue(refuses=own.rejects_when_full, is_stalled=is_stalled)
        is_read = table.get_value(slot, "consumers") > 0 or table.get_value(slot, "deliver_rate") > 0
        result.findings.append(
            msgspec.structs.replace(finding, severity=severity, advice=advice, may_be_intended=is_read)
        )
    for finding in context.previous:
        if finding.slot is None or finding.slot in findings or (row := table.find_row(finding.slot)) is None:
            continue
        is_full = table.get_value(finding.slot, "ready") >= get_exit_settings(table.objects[row]).max_length
        if is_full or finding.slot in analysis.lost:
            result.endings[finding.get_identity(context.broker.pk)] = "The queue reached its length limit."
    return result


def _describe(finding: Finding, snapshot: LatestSnapshot, row: int) -> tuple[str, str]:
    full_in_s = forecast_seconds_until_full(snapshot, row)
    if full_in_s > HORIZON_S:
        return finding.title, ""
    seen = read_consumer_metrics(snapshot, row)
    title = f"Full in {max(1, round(full_in_s / 60))} min"
    if seen.consumers == 0:
        title = f"No consumers, {title.lower()}"
    limit = get_queue_traits(snapshot.table(Kind.QUEUE).objects[row]).loses_above
    ready = formats.format_count(seen.ready)
    of = f" of {formats.format_count(limit.messages)}" if limit and limit.messages is not None else ""
    overflow = "rejects new messages" if limit and limit.refuses else "drops its oldest messages"
    detail = (
        f"{ready}{of} messages, growing by {formats.format_count(seen.growth)}/min. When full, the queue {overflow}."
    )
    state = get_consumer_state(snapshot, row)
    if seen.consumers != 0 and state is not None and state in TROUBLES:
        detail += f" {describe_consumers(snapshot, row, state)}"
    return title, detail


DETECTOR = Detector(name="filling", label=Step.FILLING.value, detect=_detect, describe=_describe)
