"""Shared code of the detectors that report what `analyze_snapshot` measured."""

import math
from collections.abc import Iterable, Mapping, Sequence

import msgspec
import numpy as np

from brokers.core.clock import MINUTE_MS
from brokers.detection.analysis.snapshot import HealthAnalysis, analyze_snapshot
from brokers.detection.detector import Context, MissingInputError, Result
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.jobs.periodic.parts import has_part_failed
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import EventKind
from brokers.registry.details import decode_queue_detail
from brokers.status.nodes import MAINTENANCE_MINUTES, NodeHealth
from brokers.status.steps import Step
from brokers.status.text.consumers import describe_consumer_state

# A rate says nothing about a longer gap in the polls.
_LONGEST_GAP_S = 600
RETURNS = (EventKind.NODE_UP, EventKind.NODE_RESTARTED, EventKind.NODE_JOINED)


def require_analysis(context: Context, step: Step) -> HealthAnalysis:
    """Return the snapshot's analysis. Raises MissingInputError if it lacks the results of `step`."""
    analysis = analyze_snapshot(context.snapshot)
    if step in analysis.failed:
        raise MissingInputError(step)
    return analysis


def require_poll_part(context: Context, part: str) -> None:
    """Raise MissingInputError if the part of the poll that computes a detector's metrics is failing."""
    if has_part_failed(part, context.broker.pk):
        raise MissingInputError(part)


def list_running_nodes(context: Context) -> list[NodeHealth]:
    return [node for node in require_analysis(context, Step.NODE_SUMMARY).nodes if node.running != 0]


def list_returned_nodes(context: Context) -> set[str]:
    """Return the nodes that came back so recently that the stored replicas can still list them as offline."""
    since_ms = context.now_ms - MAINTENANCE_MINUTES * MINUTE_MS
    events = BrokerEvent.objects.filter(broker=context.broker, kind__in=RETURNS, at_ms__gte=since_ms)
    return set(events.values_list("node", flat=True))


def list_cut_off_nodes(context: Context) -> set[str]:
    return {one.name for one in get_current_findings(context.broker.pk).findings if one.is_cut_off}


def find_event_start(context: Context, code: Code, node: str = "") -> int | None:
    """Return when polling last saw an alarm, an outage or a partition begin."""
    events = BrokerEvent.objects.filter(broker=context.broker, kind=code, **({"node": node} if node else {}))
    return events.order_by("-at_ms").values_list("at_ms", flat=True).first()


def build_queue_findings(snapshot: LatestSnapshot, slots: Iterable[int], template: Finding) -> dict[int, Finding]:
    """Return a copy of `template` for each queue, by ID. Its `messages` and `level` are the queue's depth."""
    table = snapshot.table(Kind.QUEUE)
    rows = np.searchsorted(table.slots, sorted(slots))
    ready = table.get_metric_values("ready")[rows]
    unacked = table.get_metric_values("unacked")[rows]
    depths = ready + np.nan_to_num(unacked)
    # Among equal faults, the longest queue comes first.
    weights = math.floor(template.weight) + np.log10(1 + np.nan_to_num(ready)) / 20
    findings = {}
    for row, depth, weight in zip(rows.tolist(), depths.tolist(), weights.tolist(), strict=True):
        queue = table.objects[row]
        messages = None if math.isnan(depth) else int(depth)
        findings[queue.slot] = msgspec.structs.replace(
            template,
            vhost=queue.vhost,
            name=queue.name,
            slot=queue.slot,
            messages=messages,
            level=messages if template.unit else None,
            weight=weight,
        )
    return findings


class _Totals(msgspec.Struct):
    at_ms: int = 0
    by_slot: dict[int, float] = {}


def add_up_messages(context: Context, findings: Sequence[Finding], rates: Mapping[int, float]) -> Result:
    """Extend each finding's count from its window to its whole duration. `rates` are per second, by queue ID."""
    before = context.load_state(_Totals)
    elapsed_s = min(max(context.snapshot.at_ms - before.at_ms, 0) / 1000, _LONGEST_GAP_S)
    totals = _Totals(context.snapshot.at_ms if rates else 0)
    result = Result(state=totals)
    for finding in findings:
        messages = finding.messages
        if (slot := finding.slot) is not None and slot in rates:
            total = before.by_slot.get(slot, -math.inf) + float(np.fmax(rates[slot], 0)) * elapsed_s
            totals.by_slot[slot] = max(total, messages or 0)
            messages = round(totals.by_slot[slot]) or None
        result.findings.append(msgspec.structs.replace(finding, messages=messages))
    return result


def read_consumer_metrics(snapshot: LatestSnapshot, row: int) -> ConsumerStateMetrics:
    names = ConsumerStateMetrics.__dataclass_fields__
    return ConsumerStateMetrics(**{name: float(get_metric_column(snapshot, Kind.QUEUE, name)[row]) for name in names})


def describe_consumers(snapshot: LatestSnapshot, row: int, state: ConsumerState) -> str:
    detail = decode_queue_detail(snapshot.table(Kind.QUEUE).objects[row].detail)
    seen = read_consumer_metrics(snapshot, row)
    return describe_consumer_state(float(state), seen, has_standbys=detail.has_single_active_consumer)
