"""Summarizes the size and growth of a broker's dead-letter queues."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.collected import ARCHIVED_BEFORE, COLLECTED_TOTAL
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.status.details import get_queue_traits

# Growth is measured over the first span, or over the available history if it is at least as long as the second.
_SPAN_MS, _LEAST_MS = 600_000, 60_000


@dataclass(frozen=True, slots=True)
class DeadLetters:
    """The size and growth of one vhost's dead-letter queues. Counts include unacked and collected messages.

    - `messages`: the total number of messages, or NaN if any queue's depth is unknown.
    - `known`: the total for only the queues whose depth is known.
    - `queues`: the number of non-empty queues.
    - `grown_by_slot`: the growth of each queue that grew in the last `span_s` seconds, by queue ID.
    """

    vhost: str
    queues: int
    messages: float
    known: float = 0.0
    span_s: float = 0.0
    grown_by_slot: Mapping[int, float] = field(default_factory=dict)


def summarize_dead_letters(snapshot: LatestSnapshot) -> tuple[DeadLetters, ...]:
    """Return a summary for each vhost whose dead-letter queues are non-empty or have unknown depths."""
    table = snapshot.table(Kind.QUEUE)
    total = (
        table.get_metric_values("ready")
        + np.nan_to_num(table.get_metric_values("unacked"))
        + np.nan_to_num(table.get_metric_values("held_back"))
    )
    with_collected = table.get_metric_values(COLLECTED_TOTAL)
    total = np.where(np.isnan(with_collected), total, with_collected)
    filled = np.flatnonzero(~(total <= 0))
    rows = np.array(
        [row for row in filled.tolist() if get_queue_traits(table.objects[row]).holds_dead_letters], dtype=np.intp
    )
    grown, span_s = _compute_recent_queue_growth(snapshot, rows, total[rows])
    vhosts = np.array([table.objects[row].vhost for row in rows.tolist()], dtype=object)
    by_vhost = []
    for vhost in dict.fromkeys(vhosts.tolist()):
        here = np.flatnonzero(vhosts == vhost)
        more = grown[here]
        vhost_rows = rows[here]
        depths = total[vhost_rows]
        is_growing = more > 0
        growth = more[is_growing]
        growing_slots = table.slots[vhost_rows[is_growing]]
        by_vhost.append(
            DeadLetters(
                vhost=vhost,
                queues=int((depths > 0).sum()),
                messages=float(depths.sum()),
                known=float(np.nansum(depths)),
                span_s=span_s,
                grown_by_slot=dict(zip(growing_slots.tolist(), growth.tolist(), strict=True)),
            )
        )
    return tuple(by_vhost)


def _compute_recent_queue_growth(
    snapshot: LatestSnapshot, rows: NDArray[np.intp], now: NDArray[np.float64]
) -> tuple[NDArray[np.float64], float]:
    """Return each queue's recent growth in messages (0 if unknown), and the seconds that this covers."""
    past = [frame for frame in snapshot.spark_frames if frame.at_ms <= snapshot.at_ms - _LEAST_MS]
    if not past or not len(rows):
        return np.zeros(len(rows)), 0.0
    then = next((frame for frame in reversed(past) if frame.at_ms <= snapshot.at_ms - _SPAN_MS), past[0])
    table = snapshot.table(Kind.QUEUE)
    slots = table.slots[rows]
    before = get_metric_values_for_objects(then.table(Kind.QUEUE), slots, TOTAL)
    before += np.nan_to_num(snapshot.get_last_counter_values(Kind.QUEUE, ARCHIVED_BEFORE)[rows])
    with_collected = get_metric_values_for_objects(then.table(Kind.QUEUE), slots, COLLECTED_TOTAL)
    before = np.where(np.isnan(with_collected), before, with_collected)
    born = np.array([table.objects[row].first_seen_ms > then.at_ms for row in rows.tolist()], dtype=np.bool_)
    before = np.where(np.isnan(before) & born, 0.0, before)
    # Past values are stored as float32.
    return np.nan_to_num(now.astype(np.float32) - before), (snapshot.at_ms - then.at_ms) / 1000
