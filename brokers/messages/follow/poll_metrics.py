"""Adds the metrics of collected queues to a poll's snapshot.

The archive's count is current, but RabbitMQ's depth is several seconds old, so their sum counts recently collected
messages twice. The sum is an upper bound, and subtracting all recently collected messages gives a lower bound.
`collected_total` keeps its previous value as long as that lies between the bounds.
"""

from typing import Final

import numpy as np
from django.db.models import Exists, OuterRef

from brokers.core.arrays import Floats, fmax, maximum
from brokers.core.clock import MINUTE_MS
from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.errors import ArchiveUnreadableError, MessageGoneError
from brokers.messages.followed.collected import get_collected_queues, load_collected_counts
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store.contents import read_content
from brokers.messages.store.storage import get_stored_messages
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.derive import compute_latest_slope
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.collected import (
    ARCHIVED_BEFORE,
    COLLECTED,
    COLLECTED_AGE,
    COLLECTED_GROWTH,
    COLLECTED_TOTAL,
    include_collected,
)
from brokers.metrics.series.current import compute_total_messages, get_metric_values_for_objects
from brokers.metrics.series.metrics import STOCKS, Kind
from brokers.metrics.series.read import read_series_by_object
from brokers.polling.extra_metrics import MetricSource
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex, ObjectName

# A snapshot column, not a metric: when the oldest collected message was archived.
_OLDEST_MS: Final = "oldest_archived_ms"
# While more messages than this are left to collect, the bounds are too far apart to show arrivals.
_BACKLOG: Final = 500
# Warren's own deliveries and acks say nothing about an application.
_WITHOUT_CONSUMERS: Final[dict[str, int]] = {
    "consumers": 0,
    "consumer_state": ConsumerState.IDLE,
    "tentative": 0,
    "failure_state": FailureState.NONE,
    "failure_ratio": 0,
}


def has_collected_queues() -> Exists:
    """Return an annotation for a query of brokers, so that a broker without collected queues costs no extra query."""
    return Exists(get_collected_queues().filter(broker=OuterRef("pk")))


def add_collected_metrics(
    broker: Broker, snapshot: Snapshot, directory: ObjectIndex, last: Snapshot | None
) -> Snapshot:
    table = snapshot.table(Kind.QUEUE)
    known = directory.by_name.get(Kind.QUEUE, {})
    counts = {ObjectName(*name): count for name, count in load_collected_counts(broker).items()}
    names = {known[name]: name for name in counts if name in known}
    rows = np.flatnonzero(np.isin(table.slots, list(names)))
    if not len(rows):
        return snapshot
    polled = {slot: names[slot] for slot in table.slots[rows].tolist()}
    queues = _CollectedQueues(broker.pk, snapshot, last or Snapshot(snapshot.at_ms), polled)
    columns = dict(table.columns)
    for metric, values in queues.compute_columns(np.array([counts[one] for one in polled.values()], float)).items():
        columns[metric] = table.column(metric).copy()
        columns[metric][rows] = values
    return Snapshot(snapshot.at_ms, {**snapshot.tables, Kind.QUEUE: Table(table.slots, columns)}, snapshot.complete)


SOURCE: Final = MetricSource("is_collecting", has_collected_queues, add_collected_metrics)


class _CollectedQueues:
    """One poll of a broker's collected queues. Each array has a row per queue."""

    def __init__(self, broker_id: int, snapshot: Snapshot, last: Snapshot, names: dict[int, ObjectName]) -> None:
        self._snapshot = snapshot
        self._last = last
        self._slots = np.array(list(names), dtype=np.uint32)
        self._places = [{"broker": broker_id, "vhost": one.vhost, "queue": one.name} for one in names.values()]
        # The oldest that a reported depth can be.
        self._delay_ms = 3 * int(np.fmax(1000 * snapshot.table(Kind.BROKER).value(0, "statistics_interval"), BEAT_MS))
        self._span_ms = max(MINUTE_MS, self._delay_ms) + min(snapshot.at_ms - last.at_ms, 5 * MINUTE_MS)
        self._history = read_series_by_object(
            broker_id,
            Kind.QUEUE,
            list(names),
            (*STOCKS, COLLECTED, COLLECTED_TOTAL),
            snapshot.at_ms - self._span_ms,
            snapshot.at_ms,
            step_ms=1,
            context_ms=0,
        )
        self._times_ms = np.append(self._history.times_ms, snapshot.at_ms)

    def compute_columns(self, counts: Floats) -> dict[str, Floats]:
        before = self._count_archived_before()
        moved = self._count_recently_collected(counts, before)
        totals = self._estimate_totals(counts, before, moved)
        growth = self._compute_growth(totals, before)
        is_catching_up = (moved > 0) & (totals - counts > _BACKLOG)
        oldest_ms = self._find_oldest_times(counts)
        columns = {
            COLLECTED: counts,
            COLLECTED_TOTAL: totals,
            COLLECTED_GROWTH: np.where(is_catching_up, fmax(growth, self._get_previous(COLLECTED_GROWTH)), growth),
            COLLECTED_AGE: self._compute_ages(oldest_ms),
            ARCHIVED_BEFORE: before,
            _OLDEST_MS: oldest_ms,
        }
        # Warren collects only from a queue that has no other consumers.
        is_alone = ((moved > 0) | (self._get_current("consumers") == 0)) & ~np.isnan(totals)
        for name in _WITHOUT_CONSUMERS.keys() & self._snapshot.table(Kind.QUEUE).columns.keys():
            columns[name] = np.where(is_alone, _WITHOUT_CONSUMERS[name], self._get_current(name))
        return columns

    def _get_current(self, name: str) -> Floats:
        return get_metric_values_for_objects(self._snapshot.table(Kind.QUEUE), self._slots, name)

    def _get_previous(self, name: str) -> Floats:
        return get_metric_values_for_objects(self._last.table(Kind.QUEUE), self._slots, name)

    def _count_archived_before(self) -> Floats:
        """Only a queue's first poll counts rows."""
        counts = self._get_previous(ARCHIVED_BEFORE)
        for row in np.flatnonzero(np.isnan(counts)).tolist():
            counts[row] = get_stored_messages().filter(**self._places[row], archived_ms__lte=self._last.at_ms).count()
        return counts

    def _count_recently_collected(self, counts: Floats, before: Floats) -> Floats:
        moved = np.zeros(len(counts))
        previous = before
        for at_ms, values in zip(self._times_ms, (*self._history.values[COLLECTED].T, counts), strict=True):
            if at_ms > self._snapshot.at_ms - self._delay_ms:
                increase: Floats = values - previous
                moved += fmax(increase, 0)
            previous = np.where(np.isnan(values), previous, values)
        return moved

    def _estimate_totals(self, counts: Floats, before: Floats, moved: Floats) -> Floats:
        depths = compute_total_messages({name: self._get_current(name) for name in STOCKS})
        previous = _add_archive({name: self._get_previous(name) for name in (*STOCKS, COLLECTED_TOTAL)}, before)
        removed = fmax(self._get_previous(COLLECTED) - counts, 0)
        expected = np.nan_to_num(previous - removed)
        still_queued = maximum(depths - moved, 0)
        return np.clip(expected, counts + still_queued, counts + depths)

    def _compute_growth(self, totals: Floats, before: Floats) -> Floats:
        levels = np.column_stack((_add_archive(self._history.values, before[:, None]), totals))
        return np.round(60 * compute_latest_slope(self._times_ms, levels, self._span_ms), 2)

    def _find_oldest_times(self, counts: Floats) -> Floats:
        """Query the archive if messages have left it, and once a minute because arrivals can hide that."""
        times_ms = np.where(counts > 0, self._get_previous(_OLDEST_MS), np.nan)
        is_new_minute = self._snapshot.at_ms // MINUTE_MS != self._last.at_ms // MINUTE_MS
        is_due = np.isnan(times_ms) | (counts < self._get_previous(COLLECTED)) | is_new_minute
        for row in np.flatnonzero(is_due & (counts > 0)).tolist():
            oldest = self._find_oldest_message(row)
            times_ms[row] = oldest.archived_ms if oldest else np.nan
        return times_ms

    def _find_oldest_message(self, row: int) -> ArchivedMessage | None:
        return ArchivedMessage.objects.filter(**self._places[row], place=Place.HERE).order_by("pk").first()

    def _read_oldest_failure_age(self, row: int) -> float:
        """Return the seconds since the oldest message failed, or NaN if that is unknown."""
        oldest = self._find_oldest_message(row)
        if oldest is None:
            return np.nan
        try:
            message = read_content(oldest)
        except ArchiveUnreadableError, MessageGoneError:
            return np.nan
        failed_s = read_failure_time(message.properties, message.body)
        return np.nan if failed_s is None else self._snapshot.at_ms / 1000 - failed_s

    def _compute_ages(self, oldest_ms: Floats) -> Floats:
        """The oldest message keeps the age that it had in the queue. Its successor can't be older than that."""
        previous = include_collected(self._get_previous, "time_lag")
        continued = np.where(previous > 0, previous + (self._snapshot.at_ms - self._last.at_ms) / 1000, np.nan)
        for row in np.flatnonzero(oldest_ms > self._get_previous(_OLDEST_MS)).tolist():
            continued_s: float = continued[row]
            continued[row] = np.minimum(continued_s, self._read_oldest_failure_age(row))
        archived = maximum(self._snapshot.at_ms - oldest_ms, 0) / 1000
        ages: Floats = np.where(np.isnan(oldest_ms), self._get_current("time_lag"), fmax(continued, archived))
        return np.round(ages, 1)


def _add_archive(columns: dict[str, Floats], before: Floats) -> Floats:
    """Return the totals with the archive, also for the time before collecting began."""
    totals = columns[COLLECTED_TOTAL]
    return np.where(np.isnan(totals), compute_total_messages(columns) + before, totals)
