"""Counts the messages that reach each queue, although RabbitMQ has no publish counter for AMQP 1.0 and MQTT."""

import numpy as np

from brokers.core.arrays import Flags, Floats
from brokers.core.clock import MINUTE_MS
from brokers.metrics.series.codec import Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL


def count_arrivals(before: Table, after: Table) -> Floats:
    """Return the new messages of each queue in `after`, or NaN if they are unknown."""
    published = after.column("published")
    counts: Floats = published - get_metric_values_for_objects(before, after.slots, "published")
    rows = np.flatnonzero(~(published > 0) & (after.column("delivered") > 0))
    if not len(rows):
        return counts

    def get_increase(name: str) -> Floats:
        increase: Floats = after.column(name)[rows] - get_metric_values_for_objects(before, after.slots[rows], name)
        return increase

    growth = get_increase(TOTAL)
    first_deliveries = get_increase("delivered") - np.nan_to_num(get_increase("redelivered"))
    # Depths and counters are sampled at different times, so a backlog that drains would seem to have arrivals.
    is_fed = (growth > 0) | (first_deliveries + growth >= after.column(TOTAL)[rows])
    counts[rows] = np.where(is_fed, first_deliveries + growth, np.nan)
    return counts


def flag_measurable_queues(snapshot: LatestSnapshot) -> Flags:
    """Return a mask of the queues in which an arrival would have been counted."""
    published = snapshot.get_last_counter_values(Kind.QUEUE, "published")
    delivered = snapshot.get_last_counter_values(Kind.QUEUE, "delivered")
    _, depths = snapshot.get_recent_message_counts(Kind.QUEUE, MINUTE_MS)
    is_empty = ~(depths > 0).any(axis=1)
    return np.where(~(published > 0) & (delivered > 0), is_empty, ~np.isnan(published))
