"""Finds the unhealthy queues in a snapshot and groups them by problem and vhost."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import flag_streams, get_metric_column
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.details import get_queue_traits

TROUBLES = (ConsumerState.STOPPED, ConsumerState.STALLED, ConsumerState.STARVED, ConsumerState.FALLING_BEHIND)


@dataclass(frozen=True, slots=True)
class QueueGroup:
    """The IDs of one vhost's queues that have the same problem, such as being down or stalled."""

    members: frozenset[int]
    state: ConsumerState | None
    # Their total depth. For a group without consumers, only the ready messages.
    messages: float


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


def group_queues(snapshot: LatestSnapshot, rows: Iterable[int], state: ConsumerState | None = None) -> list[QueueGroup]:
    return [_build_group(snapshot, own, state) for own in group_rows_by_vhost(snapshot, rows).values()]


def group_queues_by_harm(snapshot: LatestSnapshot, harm: Mapping[int, float]) -> list[QueueGroup]:
    """Group the rows in `harm`. A group has the consumer state of its worst affected queue."""
    groups = []
    for rows in group_rows_by_vhost(snapshot, harm).values():
        worst = max(rows, key=harm.__getitem__)
        groups.append(_build_group(snapshot, rows, get_consumer_state(snapshot, worst)))
    return groups


def group_rows_by_vhost(snapshot: LatestSnapshot, rows: Iterable[int]) -> dict[str, list[int]]:
    objects = snapshot.table(Kind.QUEUE).objects
    grouped: dict[str, list[int]] = {}
    for row in rows:
        grouped.setdefault(objects[row].vhost, []).append(row)
    return grouped


def get_consumer_state(snapshot: LatestSnapshot, row: int) -> ConsumerState | None:
    named = snapshot.table(Kind.QUEUE).get_metric_values("consumer_state")[row]
    return None if np.isnan(named) else ConsumerState(int(named))


def _build_group(snapshot: LatestSnapshot, rows: list[int], state: ConsumerState | None) -> QueueGroup:
    depths = get_metric_column(snapshot, Kind.QUEUE, "ready" if state is ConsumerState.STOPPED else "total")
    members = frozenset(snapshot.table(Kind.QUEUE).slots[rows].tolist())
    return QueueGroup(members, state, float(np.nansum(depths[rows])))
