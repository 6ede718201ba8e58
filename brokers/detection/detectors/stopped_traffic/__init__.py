"""Reports queues whose steady traffic stopped beside an event that explains it."""

from collections.abc import Callable, Iterator
from functools import cache
from itertools import pairwise
from typing import Final

import msgspec
import numpy as np

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.detection.clients.reading import get_api, load_definitions
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.detection.detectors.stopped_traffic.arrivals import count_arrivals, flag_measurable_queues
from brokers.detection.detectors.stopped_traffic.publisher_causes import PROTOCOLS, find_publisher_cause
from brokers.detection.detectors.stopped_traffic.replacements import has_replacement
from brokers.detection.detectors.stopped_traffic.retries import CounterHistory
from brokers.detection.detectors.stopped_traffic.route_causes import (
    find_changed_policy,
    find_removed_route,
    find_unlisted_shovel,
)
from brokers.detection.detectors.stopped_traffic.runs import Runs
from brokers.detection.detectors.stopped_traffic.stop import LEAD_MS, Cause, Stop, VhostEvents
from brokers.detection.routes import Routes
from brokers.findings.current import get_current_findings
from brokers.findings.faults import ACCESS_REFUSED, LINK_DOWN, SHOVEL_UNLISTED
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import BrokerError, ResponseError
from brokers.rabbitmq.management.client import NO_SUCH_ADDRESS
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.registry.models import BrokerObject
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.details import get_queue_traits
from brokers.status.nodes import has_resource_alarm

TRAFFIC_STOPPED: Final = "traffic_stopped"
# A large broker's changes are found up to ten minutes late.
_SEARCH_S: Final = 600
# How often the search is repeated, and a replacement is looked for.
_RECHECK_S: Final = 120
# One test message is not the return of the traffic.
_RETURNED_READINGS: Final = 3
# If more queues stop at once, the busiest come first.
_MAX_INVESTIGATIONS: Final = 300
_REFUSED_MS: Final = 3_600_000
# These findings already notify a queue's owner that its messages aren't arriving.
_SAME_FAULT: Final = frozenset({"unroutable", LINK_DOWN, ACCESS_REFUSED})
_GetEvents = Callable[[str], VhostEvents]


class _Report(msgspec.Struct):
    finding: Finding
    began_ms: int
    at_ms: int
    rate: float
    exchange: str


class _State(msgspec.Struct):
    runs: bytes = b""
    # The last counter reading, and since when Warren has been polling while clients could publish.
    read_ms: int = 0
    watched_since_ms: int = 0
    # By protocol.
    sign_in_failures: dict[str, CounterHistory] = {}
    sign_ins_refused_ms: int = 0
    closed_channels: CounterHistory = msgspec.field(default_factory=CounterHistory)
    # By queue ID.
    reports: dict[int, _Report] = {}


def detect_stopped_traffic(context: Context) -> Result:
    """Open a finding when a stop has a cause, and keep it until the traffic returns."""
    state = context.load_state(_State)
    result = Result(state=state)
    runs = Runs.decode(state.runs)
    previous_s = state.read_ms // 1000
    if _record_arrivals(context, state, runs):
        now_s = state.read_ms // 1000
        overdue_s = now_s - np.maximum(runs.last_s, state.watched_since_ms // 1000) - runs.allowed_silence_s
        # An outage restarts the clock, but must not revive old stops.
        is_recent = (overdue_s < _SEARCH_S) & (now_s - runs.last_s < runs.allowed_silence_s + 6 * _SEARCH_S)
        is_recheck = now_s // _RECHECK_S != previous_s // _RECHECK_S
        is_due = (overdue_s >= 0) & (is_recheck | (overdue_s < now_s - previous_s + 30))
        rows = np.flatnonzero(runs.is_steady & is_recent & is_due & ~np.isin(runs.slots, list(state.reports)))
        rows = rows[np.argsort(-runs.messages[rows])][:_MAX_INVESTIGATIONS]
        get_events = _prepare_events(context, 1000 * int(runs.last_s[rows].min(initial=now_s)) - 2 * LEAD_MS)
        _end_reports(context, state, runs, result, get_events if is_recheck else None)
        state.reports |= dict(_investigate_stops(context, state, runs, rows.tolist(), get_events))
        state.runs = runs.encode()
    if (runs.last_s > context.now_ms // 1000 - _SEARCH_S).any():
        result.error = _record_retries(context, state)
    result.findings = [report.finding for report in state.reports.values()]
    return result


def _record_arrivals(context: Context, state: _State, runs: Runs) -> bool:
    """Add the counter readings since the last run, and return whether there were any."""
    snapshot = context.snapshot
    frames = [frame for frame in snapshot.recent if "published" in frame.table(Kind.QUEUE).columns]
    if not frames or frames[-1].at_ms == state.read_ms:
        return False
    if not frames[0].at_ms <= state.read_ms <= snapshot.at_ms:
        state.watched_since_ms = frames[0].at_ms
        state.read_ms = frames[0].at_ms
    for before, after in pairwise(snapshot.recent):
        if after.at_ms - before.at_ms > max(30_000, 3 * snapshot.cadence_ms):
            state.watched_since_ms = max(state.watched_since_ms, after.at_ms)
    for before, after in pairwise(frame for frame in frames if frame.at_ms >= state.read_ms):
        table = after.table(Kind.QUEUE)
        counts = count_arrivals(before.table(Kind.QUEUE), table)
        rows = np.flatnonzero(counts >= 1)
        slots = table.slots[rows].astype(np.int64)
        runs.add_arrivals(slots, counts[rows].astype(np.int64), after.at_ms // 1000, state.watched_since_ms // 1000)
    state.read_ms = frames[-1].at_ms
    latest = frames[-1].table(Kind.QUEUE)
    # During an alarm, nobody can publish. Without a node's counters, nothing is known.
    if has_resource_alarm(snapshot) or all(np.isnan(latest.column(name)).all() for name in ("published", "delivered")):
        state.watched_since_ms = state.read_ms
    runs.forget_old_runs(snapshot.table(Kind.QUEUE).slots, state.read_ms // 1000)
    return True


def _record_retries(context: Context, state: _State) -> str:
    """Read the counters of closed channels and failed sign-ins. Return an error message, or an empty string."""
    closed = context.snapshot.get_last_counter_values(Kind.BROKER, "channels_closed")
    if np.isfinite(closed).any():
        state.closed_channels.add_reading({"": int(closed[0])}, state.read_ms)
    if 0 <= context.now_ms - state.sign_ins_refused_ms < _REFUSED_MS:
        return ""
    nodes = context.snapshot.table(Kind.NODE)
    failures: dict[str, dict[str, int]] = {protocol: {} for protocol in PROTOCOLS}
    try:
        for row in np.flatnonzero(nodes.get_metric_values("running") == 1).tolist():
            name = nodes.objects[row].name
            attempts = get_api(context.broker).list_auth_attempts(name)
            for protocol, by_node in failures.items():
                by_node[name] = sum(one.auth_attempts_failed or 0 for one in attempts if one.protocol == protocol)
    except BrokerError as error:
        # A hosted broker or a proxy may not offer the counters. The other causes don't need them.
        if isinstance(error, ResponseError) and error.status in {401, 403, *NO_SUCH_ADDRESS}:
            state.sign_ins_refused_ms = 0 if state.sign_in_failures else context.now_ms
            state.sign_in_failures = {}
            return ""
        return error.detail
    for protocol, by_node in failures.items():
        state.sign_in_failures.setdefault(protocol, CounterHistory()).add_reading(by_node, context.now_ms)
    return ""


def _prepare_events(context: Context, since_ms: int) -> _GetEvents:
    get_definitions = cache(lambda: load_definitions(context.broker))
    return cache(lambda vhost: VhostEvents(context, vhost, Routes(get_definitions().get(vhost)), since_ms))


def _end_reports(context: Context, state: _State, runs: Runs, result: Result, get_events: _GetEvents | None) -> None:
    """Remove the reports whose traffic is back or whose queue is gone. With `get_events`, also those that moved."""
    table = context.snapshot.table(Kind.QUEUE)
    deleted = BrokerObject.objects.filter(broker=context.broker, kind=Kind.QUEUE, gone_ms__isnull=False)
    for slot, report in list(state.reports.items()):
        identity = report.finding.get_identity(context.broker.pk)
        row = runs.find_row(slot)
        place = table.find_row(slot)
        if row is not None and runs.last_s[row] * 1000 > report.at_ms and runs.readings[row] >= _RETURNED_READINGS:
            del state.reports[slot]
            # An outage is not a normal pause.
            runs.previous_s[row] = 0
        elif place is None:
            if deleted.filter(slot=slot).exists():
                del state.reports[slot]
                result.endings[identity] = "The queue was deleted."
        elif get_events:
            stop = Stop(table.objects[place], report.began_ms, report.at_ms, 0, report.rate, get_events(identity.vhost))
            if has_replacement(stop, runs, report.exchange):
                del state.reports[slot]
                result.endings[identity] = "The traffic moved to another queue."


def _investigate_stops(
    context: Context, state: _State, runs: Runs, rows: list[int], get_events: _GetEvents
) -> Iterator[tuple[int, _Report]]:
    if not rows:
        return
    table = context.snapshot.table(Kind.QUEUE)
    published = context.snapshot.get_last_counter_values(Kind.QUEUE, "published")
    is_measurable = flag_measurable_queues(context.snapshot)
    consumers = table.get_metric_values("consumers")
    ready = table.get_metric_values("ready")
    findings = get_current_findings(context.broker.pk).findings
    shovels = [one for one in findings if one.code == SHOVEL_UNLISTED]
    others = [one for one in findings if one.code in _SAME_FAULT]
    reported = {queue for one in others if one.severity is not Severity.NOTICE for queue in one.queues}
    for row in rows:
        place = table.find_row(int(runs.slots[row]))
        if place is None or not is_measurable[place]:
            continue
        queue = table.objects[place]
        if (queue.vhost, queue.name) in reported or not _expects_traffic(queue):
            continue
        began_ms, at_ms, gap_ms = (1000 * int(column[row]) for column in (runs.first_s, runs.last_s, runs.gap_s))
        stop = Stop(queue, began_ms, at_ms, gap_ms, runs.get_rate(row), get_events(queue.vhost))
        stop.is_counted = bool(published[place] > 0)
        cause = find_removed_route(stop) or find_changed_policy(stop) or find_unlisted_shovel(stop, shovels)
        if cause is None and not _ends_as_usual(runs, row):
            cause = find_publisher_cause(stop, state.sign_in_failures, state.closed_channels)
        traits = get_queue_traits(queue)
        # A queue that was drained and whose subscribers have left is being retired.
        is_retired = consumers[place] == 0 and bool(traits.last_consumers) and (ready[place] == 0 or traits.stream)
        if cause and not (is_retired and cause.may_be_planned) and not has_replacement(stop, runs, cause.exchange):
            yield queue.slot, _Report(_build_finding(stop, cause), began_ms, at_ms, stop.rate, cause.exchange)


def _expects_traffic(queue: KnownObject) -> bool:
    """It is good news if an error or retry queue stops receiving messages."""
    traits = get_queue_traits(queue)
    is_temporary = is_known_as_temporary(queue) or is_own_queue(queue.name)
    return not (traits.holds_dead_letters or traits.delays or traits.broken or is_temporary)


def _ends_as_usual(runs: Runs, row: int) -> bool:
    """Return whether a run lasted about as long as the previous one, as a periodic job's does."""
    return bool(0.75 * runs.previous_s[row] <= runs.last_s[row] - runs.first_s[row] <= 1.33 * runs.previous_s[row])


def _build_finding(stop: Stop, cause: Cause) -> Finding:
    pace = formats.format_per_second(stop.rate) if stop.rate >= 0.5 else f"{formats.format_rate(60 * stop.rate)}/min"
    return Finding(
        code=TRAFFIC_STOPPED,
        kind=Kind.QUEUE.value,
        vhost=stop.queue.vhost,
        name=stop.queue.name,
        severity=Severity.WARNING,
        title="Traffic stopped",
        detail=f"No messages are arriving, down from about {pace}. {cause.text}",
        advice=cause.advice,
        links=cause.links,
        since_ms=stop.at_ms,
        caused_by=cause.member,
        # The silence was the delay.
        delay_ms=0,
    )


DETECTOR = Detector(
    name="stopped_traffic", label="Stopped traffic check", detect=detect_stopped_traffic, schedule=Schedule.URGENT
)
