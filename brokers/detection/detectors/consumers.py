"""Reports the queues whose consumers are missing, stalled or too slow."""

import math
from collections.abc import Iterator
from functools import partial

import msgspec

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.detection.advice.consumers import UNACKED_GROWING, describe_unacked_growth, fit_advice_to_evidence
from brokers.detection.analysis.findings import (
    build_queue_findings,
    describe_consumers,
    find_event_start,
    require_analysis,
    require_poll_part,
)
from brokers.detection.analysis.onsets import add_onsets
from brokers.detection.analysis.slowdowns import Activities, read_baselines, read_recent_activity
from brokers.detection.analysis.unused_queues import flag_unused_queues
from brokers.detection.detector import Context, Detector, Result
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.findings.silences.levels import WAITING
from brokers.metrics.consumer_states.pace_store import get_broker_paces
from brokers.metrics.consumer_states.pauses import FIRST_GRACE_S
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.derived_columns import STATES_PART
from brokers.metrics.exits.routes import ExitSettings, get_exit_settings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import decode_queue_detail
from brokers.status.details import get_queue_traits
from brokers.status.loss_evidence import ClusterHistory
from brokers.status.nodes import has_resource_alarm
from brokers.status.queue_capacity import find_reached_length_limit
from brokers.status.steps import Step
from brokers.status.text.overflow import describe_full_queue
from brokers.status.text.work import describe_missed_pace, get_queue_work

_build_template = partial(Finding, kind="queue", severity=Severity.WARNING, unit=WAITING)
_TEMPLATES = {
    ConsumerState.STOPPED: _build_template(
        code=Code.NO_CONSUMER,
        title="No consumers",
        advice="Start the application that consumes the queue, and check its logs to see why it stopped. "
        "If the queue is processed in batches or is unused, silence this until it gets worse.",
        weight=10,
    ),
    ConsumerState.STALLED: _build_template(
        code=Code.STALLED,
        title="Stalled",
        advice="Check the consumer’s logs and dependencies. If it hangs, restart it or close its connection. "
        "If it is idle, check for a missing ack. "
        "If jobs normally take this long, silence this until it gets worse.",
        weight=8,
    ),
    ConsumerState.FALLING_BEHIND: _build_template(code=Code.FALLING_BEHIND, title="Falling behind", weight=5),
    ConsumerState.STARVED: _build_template(
        code=Code.STARVED, title="Limited by prefetch", severity=Severity.NOTICE, weight=3
    ),
}
CONSUMER_STATES = {template.code: state for state, template in _TEMPLATES.items()}
# The effects of one failover are over after this long.
_FAILOVER_MS = 300_000
# A past depth is shown for comparison only if it is at least this old.
_PAST_MS = 120_000


class _State(msgspec.Struct):
    # When each queue was first found stalled during a failover, by ID.
    stalled_ms: dict[int, int] = {}
    baselines: Activities = {}
    recent: Activities = {}
    # The start and end of the time in which alarms last distorted the input.
    blocked_s: tuple[float, float] = (0, 0)

    def record_alarm(self, at_s: float) -> None:
        """An alarm is noticed late, and publishers catch up after it. Alarms that recur within 10 minutes are one."""
        start_s, end_s = self.blocked_s
        self.blocked_s = start_s if at_s - end_s < 600 else at_s - 15, at_s + 60


def _detect(context: Context) -> Result:
    require_poll_part(context, STATES_PART)
    findings: list[Finding] = []
    analysis = require_analysis(context, Step.CONSUMERS)
    for group in analysis.groups[Step.CONSUMERS]:
        template = _TEMPLATES[group.state or ConsumerState.STOPPED]
        template = msgspec.structs.replace(template, weight=template.weight + math.log10(1 + group.messages))
        findings += build_queue_findings(context.snapshot, group.members, template).values()
    state = context.load_state(_State)
    if has_resource_alarm(context.snapshot):
        state.record_alarm(context.snapshot.at_ms / 1000)
    reported = {slot for group in analysis.queues for slot in group.members}
    findings += _keep_unrecovered(context, reported, is_blocked=context.snapshot.at_ms / 1000 < state.blocked_s[1])
    findings = _skip_stalls_in_failover(context, state, findings)
    findings = flag_unused_queues(context.snapshot, _skip_expiring_by_design(context, findings))
    is_down = any(node.running == 0 and node.drained_ms is None for node in analysis.nodes)
    if is_down and context.now_ms - (find_event_start(context, Code.NODE_DOWN) or 0) < _FAILOVER_MS:
        # RabbitMQ takes a minute to notice a frozen node, and the consumers have had their time to reconnect since.
        findings = [
            msgspec.structs.replace(one, delay_ms=OUTAGE_DELAY_MS) if one.code == Code.NO_CONSUMER else one
            for one in findings
        ]
    findings = add_onsets(context, _skip_delay_after_surges(context, findings), CONSUMER_STATES)
    behind = (one for one in findings if one.code == Code.FALLING_BEHIND)
    onsets = {one.slot: one.onset_ms for one in behind if one.slot is not None and one.onset_ms}
    state.baselines = read_baselines(context.snapshot, onsets, state.baselines, state.blocked_s)
    state.recent = read_recent_activity(context.snapshot, onsets, state.recent, state.blocked_s)
    return Result(fit_advice_to_evidence(context, findings, state.baselines, state.recent), state=state)


def _skip_stalls_in_failover(context: Context, state: _State, findings: list[Finding]) -> list[Finding]:
    """A node that rejoins reports its old unacked messages again, which nobody can ack."""
    stalled = {one.slot for one in findings if one.code == Code.STALLED and one.slot is not None}
    new = stalled.difference(one.slot for one in context.previous)
    is_unsettled = bool(new) and context.snapshot.at_ms < ClusterHistory(context.snapshot).settled_ms
    state.stalled_ms = {slot: state.stalled_ms.get(slot, context.now_ms) for slot in new if is_unsettled}
    # A node that keeps restarting must not hide a stall for good.
    skipped = {slot for slot, since_ms in state.stalled_ms.items() if context.now_ms - since_ms < _FAILOVER_MS}
    return [one for one in findings if one.slot not in skipped]


def _skip_expiring_by_design(context: Context, findings: list[Finding]) -> list[Finding]:
    """Expiry is only a recommendation if no consumer is expected, as on the queue of an offline device."""
    new = {one.slot for one in findings if one.code == Code.NO_CONSUMER} - {one.slot for one in context.previous}
    current = get_current_findings(context.broker.pk).reported if new else ()
    routine = new & {one.slot for one in current if one.code == Code.EXPIRING and one.severity is Severity.NOTICE}
    # Expiry can't be measured during a failover, but a short TTL has passed before a missing consumer is reported.
    queues = context.snapshot.table(Kind.QUEUE).objects if new else ()
    routine |= {queue.slot for queue in queues if queue.slot in new and _discards_soon(get_exit_settings(queue))}
    unused = {slot for slot in routine if slot is not None and not get_queue_work(context.snapshot, slot).worked_ms}
    return [one for one in findings if one.slot not in unused]


def _discards_soon(own: ExitSettings) -> bool:
    return own.ttl_s < FIRST_GRACE_S and own.exchange is None and not own.detail.last_clients


def _keep_unrecovered(context: Context, reported: set[int], *, is_blocked: bool) -> Iterator[Finding]:
    """A state that is unknown, or tentative again after a gap in the polls, is no recovery. Nor is blocked input."""
    table = context.snapshot.table(Kind.QUEUE)
    for old in context.previous:
        if old.slot is None or old.slot in reported or old.severity is Severity.NOTICE:
            continue
        row = table.find_row(old.slot)
        if row is None or table.objects[row].gone_ms or get_queue_traits(table.objects[row]).paused:
            continue
        state = table.get_value(old.slot, "consumer_state")
        is_unknown = math.isnan(state) or (is_blocked and old.code == Code.FALLING_BEHIND)
        if is_unknown and table.get_value(old.slot, "ready") != 0:
            yield old
        elif state in _TEMPLATES and table.get_value(old.slot, "tentative") == 1:
            yield build_queue_findings(context.snapshot, [old.slot], _TEMPLATES[ConsumerState(int(state))])[old.slot]


def _skip_delay_after_surges(context: Context, findings: list[Finding]) -> list[Finding]:
    """A surge of publishes has lasted for over four minutes when it is first reported."""
    delays = {one.slot: one.delay_ms for one in context.previous if one.code == Code.FALLING_BEHIND}
    if new := {one.slot for one in findings if one.code == Code.FALLING_BEHIND} - delays.keys():
        delays |= dict.fromkeys(new & get_broker_paces(context.broker.pk, context.snapshot.at_ms).surging, 0)
    return [
        msgspec.structs.replace(one, delay_ms=0)
        if one.code == Code.FALLING_BEHIND and delays.get(one.slot) == 0
        else one
        for one in findings
    ]


def _describe(finding: Finding, snapshot: LatestSnapshot, row: int) -> tuple[str, str]:
    if finding.title == UNACKED_GROWING:
        return finding.title, describe_unacked_growth(snapshot, row)
    slot = snapshot.table(Kind.QUEUE).objects[row].slot
    state = CONSUMER_STATES[finding.code]
    if state is ConsumerState.STOPPED:
        detail = _describe_backlog(snapshot, row)
    else:
        detail = describe_consumers(snapshot, row, state)
    if state in {ConsumerState.STOPPED, ConsumerState.STALLED}:
        detail += f" {describe_missed_pace(snapshot, slot)}"
    return finding.title, detail.strip()


def _describe_backlog(snapshot: LatestSnapshot, row: int) -> str:
    table = snapshot.table(Kind.QUEUE)
    queue = table.objects[row]
    ready = table.get_value(queue.slot, "ready")
    size = table.get_value(queue.slot, "message_bytes")
    full = find_reached_length_limit(decode_queue_detail(queue.detail), ready, size)
    change = _describe_change(snapshot, queue.slot, ready)
    return f"{format_quantity(ready, 'message')} waiting{change}. {describe_full_queue(full)}".strip()


def _describe_change(snapshot: LatestSnapshot, slot: int, ready: float) -> str:
    """Compare a backlog with that of about an hour ago. The period starts at the last reading with that depth."""
    frames = snapshot.spark_frames
    if not frames or snapshot.at_ms - frames[0].at_ms < _PAST_MS:
        return ""
    before = frames[0].table(Kind.QUEUE).value(slot, "ready")
    if math.isnan(before) or before == ready:
        return ""
    start = next(frame for frame in reversed(frames) if frame.table(Kind.QUEUE).value(slot, "ready") == before)
    span_s = max(60, (snapshot.at_ms - start.at_ms) / 1000)
    ago = formats.format_duration(60 * round(span_s / 60))
    sign = "+" if ready > before else "−"
    return f" ({sign}{formats.format_count(abs(ready - before))} in the last {ago})"


DETECTOR = Detector(name="consumers", label=Step.CONSUMERS.value, detect=_detect, describe=_describe)
