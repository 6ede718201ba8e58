"""Provides the last ten minutes of queue counters.

The readings come from stored snapshots, so every process sees the same ones, also after a restart.
"""

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot
from brokers.metrics.series.collected import ARCHIVED_BEFORE, COLLECTED_TOTAL
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.current import find_common_indexes
from brokers.metrics.series.index import SnapshotRow, load_history_index
from brokers.metrics.series.metrics import DISCARDED, HAS_TAP_QUEUE, STOCKS, Kind
from brokers.metrics.series.snapshots import iter_payloads

logger = logging.getLogger(__name__)

STATE, RATIO = "failure_state", "failure_ratio"
COUNTERS = ("published", "delivered", "auto_acked", "acknowledged", "redelivered")
_COLUMNS = (*COUNTERS, *STOCKS, "consumers", STATE, RATIO)
_BROKER_COLUMNS = frozenset(
    {
        *DISCARDED.values(),
        *(f"dead_lettered_{reason}" for reason, _ in DISCARDED),
        "queues_deleted",
        HAS_TAP_QUEUE,
        "statistics_interval",
    }
)
_DECODED_COLUMNS = _BROKER_COLUMNS | {*_COLUMNS, COLLECTED_TOTAL, ARCHIVED_BEFORE}
# Only the first reading of each such period is used. RabbitMQ updates its statistics twice in that time.
STEP_MS = 10_000


@dataclass(frozen=True)
class Reading:
    """The queue metrics of one poll.

    `values` has a row per metric, and `columns` has each queue's column in it. Queues with equal values share a column,
    because most queues of a large broker are idle.
    """

    at_ms: int
    slots: NDArray[np.uint32]
    columns: NDArray[np.uint32]
    values: Floats
    # Metrics of the whole broker.
    totals: Mapping[str, float] = field(default_factory=dict)
    # The depths that collected queues would have without collecting, by queue ID.
    collected: Mapping[int, float] = field(default_factory=dict)

    @cached_property
    def balances(self) -> Floats:
        """Two rows: the messages that consumers returned, and the messages that were removed without an ack."""
        metrics = _name_metrics(self.values)
        acked = metrics["acknowledged"] + metrics["auto_acked"]
        return np.stack((metrics["delivered"] - metrics["unacked"], metrics["published"] - metrics["total"])) - acked


# By snapshot ID and time. A snapshot without counters is None.
_cache: BrokerCache[dict[tuple[int, int], Reading | None]] = BrokerCache()


def extract_reading(snapshot: Snapshot) -> Reading | None:
    """Return a snapshot's reading, or None if its poll fetched no queue counters."""
    table = snapshot.table(Kind.QUEUE)
    if any(name not in table.columns for name in COUNTERS):
        return None
    by_queue = np.stack([table.column(name) for name in _COLUMNS], axis=1, dtype=np.float64)
    # Compared as bytes, unknown values are equal.
    as_bytes = by_queue.view(f"V{by_queue.itemsize * len(_COLUMNS)}").ravel()
    _, distinct, columns = np.unique(as_bytes, return_index=True, return_inverse=True)
    totals = {name: snapshot.table(Kind.BROKER).value(0, name) for name in _BROKER_COLUMNS}
    return Reading(
        snapshot.at_ms,
        table.slots,
        columns.astype(np.uint32),
        by_queue[distinct].T.copy(),
        totals,
        _extract_collected_depths(table),
    )


def _extract_collected_depths(table: Table) -> dict[int, float]:
    if COLLECTED_TOTAL not in table.columns:
        return {}
    depths = table.column(COLLECTED_TOTAL) - table.column(ARCHIVED_BEFORE)
    rows = np.flatnonzero(~np.isnan(depths))
    return dict(zip(table.slots[rows].tolist(), depths[rows].tolist(), strict=True))


def is_reading_due(readings: Sequence[Reading], at_ms: int) -> bool:
    return not readings or at_ms // STEP_MS > readings[-1].at_ms // STEP_MS


def load_readings(broker_id: int, until_ms: int) -> list[Reading]:
    """Return the stored readings up to a time, oldest first. Each process decodes a snapshot only once."""
    first_ms = -(-(until_ms - KEEP_MS) // STEP_MS) * STEP_MS
    rows = [row for row in load_history_index(broker_id).snapshots if first_ms <= row.at_ms <= until_ms]
    cached, kept = _cache.get(broker_id, {}), {}
    readings: list[Reading] = []
    for row in rows:
        if is_reading_due(readings, row.at_ms):
            key = row.id, row.at_ms
            reading = kept[key] = cached[key] if key in cached else _load_reading(row)
            if reading is not None:
                readings.append(reading)
    _cache[broker_id] = kept
    return readings


def _load_reading(row: SnapshotRow) -> Reading | None:
    payload = dict(iter_payloads([row])).get(row.id)
    if payload is None:
        return None
    try:
        return extract_reading(decode_snapshot(payload, {Kind.QUEUE, Kind.BROKER}, metrics=_DECODED_COLUMNS))
    except CorruptSnapshotError as error:
        logger.warning("Message outcomes skip snapshot %s, which can't be read: %s", row.id, error)
        return None


def select_series(readings: Sequence[Reading], slots: NDArray[np.uint32]) -> dict[str, Floats]:
    """Return each metric and `total`, with a row per reading and a column per queue. Unknown values are NaN."""
    values = np.empty((len(_COLUMNS), len(readings), len(slots)))
    for index, aligned in enumerate(align_queues(((one, one.values) for one in readings), slots)):
        values[:, index] = aligned
    return _name_metrics(values)


def align_queues(tables: Iterable[tuple[Reading, Floats]], slots: NDArray[np.uint32]) -> Iterator[Floats]:
    """Given pairs of a reading and its values or balances, yield those with one column for each of `slots`."""
    previous = None
    for reading, values in tables:
        if np.array_equal(reading.slots, slots):
            yield values.take(reading.columns, axis=1)
            continue
        if previous is None or not np.array_equal(reading.slots, previous):
            previous, (queues, targets) = reading.slots, find_common_indexes(reading.slots, slots)
        aligned = np.full((len(values), len(slots)), np.nan)
        aligned[:, targets] = values.take(reading.columns[queues], axis=1)
        yield aligned


def _name_metrics(values: Floats) -> dict[str, Floats]:
    series = dict(zip(_COLUMNS, values, strict=True))
    return series | {"total": series["ready"] + series["unacked"] + np.fmax(series["held_back"], 0)}
