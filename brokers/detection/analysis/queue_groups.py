"""Finds the unhealthy queues in a snapshot and groups them by problem and vhost."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.detection.analysis.failures import QueueFailure
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import flag_streams, get_metric_column
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import decode_queue_detail
from brokers.status.details import get_queue_traits
from brokers.status.queue_capacity import LengthLimit, find_reached_length_limit

# A past depth is shown for comparison only if it is at least this old.
_PAST_S = 120
TROUBLES = (ConsumerState.STOPPED, ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND)


@dataclass(frozen=True, slots=True)
class QueueGroup:
    """A group of queues in one vhost that have the same problem, such as being down or stalled.

    - `members` holds the IDs of the queues.
    - `messages` is their total depth. For a group without consumers, it counts only ready messages.
    - `hour_ago` is their total depth about an hour ago, if known. `hour_span_s` is the exact age of that value.
    - `largest` is the name of the worst affected queue. The optional details, such as the length limit and the stuck
      consumers, refer to that queue only.
    """

    state: ConsumerState | None
    vhost: str
    queues: int
    messages: float
    largest: str
    seen: ConsumerStateMetrics = field(default_factory=ConsumerStateMetrics)
    has_standbys: bool = False
    full: LengthLimit | None = None
    hour_ago: float | None = None
    hour_span_s: float = 0
    broken: bool = False
    members: frozenset[int] = frozenset()
    full_in_s: float | None = None
    limit: LengthLimit | None = None
    stuck: tuple[str, ...] = ()
    failure: QueueFailure | None = None


def group_queues_by_consumer_problem(snapshot: LatestSnapshot) -> dict[ConsumerState, NDArray[np.intp]]:
    """Return a mapping from each unhealthy consumer state to the snapshot rows of the queues in that state.

    Paused queues and tentative states are omitted. Dead-letter queues, streams and delay queues are not reported for
    having no consumers, because that is normal for them.
    """
    table = snapshot.table(Kind.QUEUE)
    named = table.get_metric_values("consumer_state")
    tentative = table.get_metric_values("tentative")
    # A low prefetch limit is only a notice, unless the backlog keeps growing.
    named = np.where((named == ConsumerState.STARVED) & (tentative == 0), ConsumerState.FALLING_BEHIND, named)
    is_due = (tentative != 1) | (named == ConsumerState.STARVED)
    # Streams have their own detector.
    is_due &= flag_streams(snapshot) == 0
    by_state = {state: np.flatnonzero((named == state) & is_due) for state in TROUBLES}
    # A newly seen queue has no state yet, so use its consumer count.
    stopped = np.where(np.isnan(named), table.get_metric_values("consumers") == 0, named == ConsumerState.STOPPED)
    with np.errstate(invalid="ignore"):
        rows = np.flatnonzero(stopped & is_due & (table.get_metric_values("ready") > 0))
    needs = [get_queue_traits(table.objects[row]).needs_consumer for row in rows.tolist()]
    by_state[ConsumerState.STOPPED] = rows[np.array(needs, dtype=np.bool_)]
    paused = {row for rows in by_state.values() for row in rows.tolist() if get_queue_traits(table.objects[row]).paused}
    return {state: rows[~np.isin(rows, list(paused))] for state, rows in by_state.items()} if paused else by_state


def group_failing_queues(snapshot: LatestSnapshot, failing: Mapping[int, QueueFailure]) -> list[QueueGroup]:
    alike: dict[tuple[FailureState, bool], list[int]] = {}
    for row, failure in failing.items():
        alike.setdefault((failure.state, failure.is_critical), []).append(row)
    return [
        replace(build_queue_group(snapshot, vhost, rows), state=None, failure=failing[rows[0]])
        for same in alike.values()
        for vhost, rows in group_rows_by_vhost(snapshot, same).items()
    ]


def group_nearly_full_queues(
    snapshot: LatestSnapshot, vhost: str, rows: list[int], seconds: Mapping[int, float]
) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    first = min(rows, key=seconds.__getitem__)
    return replace(
        build_queue_group(snapshot, vhost, [first]),
        queues=len(rows),
        members=frozenset(table.slots[rows].tolist()),
        full_in_s=seconds[first],
        limit=get_queue_traits(table.objects[first]).loses_above,
    )


def group_queues_with_stuck_consumers(snapshot: LatestSnapshot, vhost: str, rows: list[int]) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    group = build_queue_group(snapshot, vhost, rows)
    largest = next(table.objects[row] for row in rows if table.objects[row].name == group.largest)
    return replace(group, state=None, stuck=get_queue_traits(largest).stuck)


def group_rows_by_vhost(snapshot: LatestSnapshot, rows: Iterable[int]) -> dict[str, list[int]]:
    objects = snapshot.table(Kind.QUEUE).objects
    grouped: dict[str, list[int]] = {}
    for row in rows:
        grouped.setdefault(objects[row].vhost, []).append(row)
    return grouped


def build_queue_group(
    snapshot: LatestSnapshot,
    vhost: str,
    rows: list[int],
    *,
    state: ConsumerState | None = None,
    lost: Mapping[int, float] | None = None,
    broken: bool = False,
) -> QueueGroup:
    table = snapshot.table(Kind.QUEUE)
    alone = state is ConsumerState.STOPPED
    depths = (
        table.get_metric_values("ready")[rows]
        if alone
        else np.nan_to_num(get_metric_column(snapshot, Kind.QUEUE, "total")[rows])
    )
    rates = None if lost is None else np.array([lost[row] for row in rows])
    order = np.argsort(-(depths if rates is None else rates), kind="stable")
    largest = rows[int(order[0])]
    detail = decode_queue_detail(table.objects[largest].detail)
    signs = ConsumerStateMetrics(
        **{
            name: float(get_metric_column(snapshot, Kind.QUEUE, name)[largest])
            for name in ConsumerStateMetrics.__dataclass_fields__
        }
    )
    before, span_s = _get_depth_an_hour_ago(snapshot, table.slots[rows]) if alone else (None, 0.0)
    named = table.get_metric_values("consumer_state")[largest]
    return QueueGroup(
        state=state if state is not None or np.isnan(named) else ConsumerState(int(named)),
        vhost=vhost,
        queues=len(rows),
        messages=float(depths.sum()),
        largest=table.objects[largest].name,
        seen=signs,
        has_standbys=detail.has_single_active_consumer,
        full=find_reached_length_limit(
            detail, signs.ready, float(table.get_metric_values("message_bytes")[largest]), loses=rates is not None
        ),
        hour_ago=before,
        hour_span_s=span_s,
        broken=broken,
        members=frozenset(table.slots[rows].tolist()),
    )


def _get_depth_an_hour_ago(snapshot: LatestSnapshot, slots: NDArray[np.uint32]) -> tuple[float | None, float]:
    """Return the queues' ready messages about an hour ago, or None if unknown, and that reading's age in seconds.

    If a single queue's backlog began later, the last reading before it is used.
    """
    frames = snapshot.spark_frames
    if not frames or (snapshot.at_ms - frames[0].at_ms) / 1000 < _PAST_S:
        return None, 0.0
    ready = get_metric_values_for_objects(frames[0].table(Kind.QUEUE), slots, "ready")
    if np.isnan(ready).all():
        return None, 0.0
    start = frames[0]
    for frame in reversed(frames) if len(slots) == 1 else ():
        if get_metric_values_for_objects(frame.table(Kind.QUEUE), slots, "ready")[0] == ready[0]:
            start = frame
            break
    return float(np.nansum(ready)), max(60, (snapshot.at_ms - start.at_ms) / 1000)
