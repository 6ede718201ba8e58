"""Computes the `failure_state` and `failure_ratio` columns of a new snapshot."""

from collections.abc import Mapping, Sequence

import numpy as np

from brokers.core.arrays import Floats
from brokers.metrics.exits.failure_state import classify_failures
from brokers.metrics.exits.ledger import MIN_READINGS, build_ledger, find_publishers, find_unbalanced_queues
from brokers.metrics.exits.readings import (
    RATIO,
    STATE,
    Reading,
    extract_reading,
    is_reading_due,
    load_readings,
    select_series,
)
from brokers.metrics.exits.routes import ExitRoutes, get_exit_routes
from brokers.metrics.series.codec import EMPTY, Snapshot
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from brokers.registry.slots import ObjectIndex


def compute_failure_columns(snapshot: Snapshot, directory: ObjectIndex, last: Snapshot | None) -> dict[str, Floats]:
    """Return both columns. Between counter readings, they keep their values from the `last` stored snapshot."""
    broker_id, slots = directory.broker_id, snapshot.table(Kind.QUEUE).slots
    previous = last.table(Kind.QUEUE) if last is not None and 0 < snapshot.at_ms - last.at_ms <= KEEP_MS else EMPTY
    before = {name: get_metric_values_for_objects(previous, slots, name) for name in (STATE, RATIO)}
    reading = extract_reading(snapshot)
    if reading is None and not (before[RATIO] > 0).any():
        return before
    readings = load_readings(broker_id, snapshot.at_ms - 1)
    if len(readings) < MIN_READINGS - 1:
        return {name: np.full(len(slots), np.nan) for name in before}
    if reading is None or not is_reading_due(readings, snapshot.at_ms):
        return before
    known = directory.by_slot.get(Kind.QUEUE, {})
    routes = get_exit_routes(broker_id, [known[slot] for slot in slots.tolist() if slot in known])
    read = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE, last_read_ms__gt=snapshot.at_ms - KEEP_MS)
    own_reads = {slot: at_ms or 0 for slot, at_ms in read.values_list("slot", "last_read_ms")}
    return judge_latest_reading([*readings, reading], routes, before[STATE], own_reads)


def judge_latest_reading(
    readings: Sequence[Reading], routes: ExitRoutes, before: Floats, own_reads_ms: Mapping[int, int]
) -> dict[str, Floats]:
    """Return both columns for the queues of the last reading. Only queues that may be failing are examined."""
    slots = readings[-1].slots
    series, publishers = select_series(readings[-2:], slots), find_publishers(readings, routes)
    state = np.where(np.isnan(series["delivered"] + series["total"]).any(axis=0), np.nan, 0.0)
    ratio = state.copy()
    republishes = np.isin(slots, [found[0] for found in publishers.values() if len(found) == 1])
    rows = np.flatnonzero(find_unbalanced_queues(readings) | republishes | (before > 0))
    if len(rows):
        own_read_s = np.array([own_reads_ms.get(slot, -np.inf) / 1000 for slot in slots[rows].tolist()])
        ledger = build_ledger(readings, routes, slots[rows], publishers)
        state[rows], ratio[rows] = classify_failures(ledger, before[rows], own_read_s)
    return {STATE: state, RATIO: ratio}
