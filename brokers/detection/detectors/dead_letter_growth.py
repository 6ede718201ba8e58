"""Reports the dead-letter queues that are growing."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.analysis.failure_text import format_names
from brokers.detection.analysis.findings import (
    add_up_messages,
    build_queue_findings,
    require_analysis,
)
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.collected import get_value_with_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.dead_letters import DeadLetters
from brokers.status.loss_evidence import ClusterHistory
from brokers.status.steps import Step

_GROWING = Finding(
    code=Code.DEAD_LETTERS_GROW,
    kind="queue",
    severity=Severity.WARNING,
    title="Dead-letter queue growing",
    advice="Fix the cause, then replay the messages.",
    unit="dead letters per minute",
    may_be_intended=True,
)


def _detect(context: Context) -> Result:
    analysis = require_analysis(context, Step.DEAD_LETTERS)
    findings: list[Finding] = []
    unhealthy = {slot for group in analysis.queues for slot in group.members}
    # A warning lasts for as long as its source has a problem. Lowering it would be reported as a recovery.
    warned = {one.slot for one in context.previous if one.severity is Severity.WARNING}
    kept = {slot for slot, own in analysis.dead_letter_sources.items() if slot in warned and unhealthy & set(own)}
    cluster = ClusterHistory(context.snapshot)
    for summary in analysis.dead_letters:
        new = summary.grown_by_slot.keys() - analysis.dead_letter_notices - warned
        doubtful = new if new and cluster.find_failover_ms(context.snapshot.at_ms) else set()
        notices = analysis.dead_letter_notices - kept | doubtful
        for severity in (Severity.WARNING, Severity.NOTICE):
            is_notice = severity is Severity.NOTICE
            grown = {slot: count for slot, count in summary.grown_by_slot.items() if (slot in notices) == is_notice}
            if grown:
                growth = replace(summary, grown_by_slot=grown)
                findings += _iter_findings(context.snapshot, growth, severity, analysis.dead_letter_sources)
    slots = (one.slot for one in findings if one.slot is not None and one.severity is Severity.WARNING)
    rates = {slot: get_value_with_collected(context.snapshot, Kind.QUEUE, slot, "growth") / 60 for slot in slots}
    return add_up_messages(context, findings, rates)


def _iter_findings(
    snapshot: LatestSnapshot, growth: DeadLetters, severity: Severity, sources: Mapping[int, Sequence[int]]
) -> Iterator[Finding]:
    table = snapshot.table(Kind.QUEUE)
    span = formats.format_duration(60 * max(1, round(growth.span_s / 60)))
    total = sum(growth.grown_by_slot.values())
    template = msgspec.structs.replace(_GROWING, severity=severity, weight=7 + math.log10(1 + total))
    for slot, finding in build_queue_findings(snapshot, growth.grown_by_slot, template).items():
        count = growth.grown_by_slot[slot]
        names = [table.objects[row].name for row in map(table.find_row, sources.get(slot, ())) if row is not None]
        origin = f", from {format_names(names)}" if names else ""
        # The average takes ten minutes to reach the rate of a new failure.
        average = 60 * count / growth.span_s
        latest = get_value_with_collected(snapshot, Kind.QUEUE, slot, "growth")
        yield msgspec.structs.replace(
            finding,
            detail=f"Grew by {format_quantity(count, 'message')} in the last {span}{origin}.",
            messages=round(count),
            level=float(latest if severity is Severity.WARNING and latest > average else average),
            source_queue=names[0] if len(names) == 1 else "",
        )


DETECTOR = Detector(name="dead_letter_growth", label=Step.DEAD_LETTERS.value, detect=_detect)
