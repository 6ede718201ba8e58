"""Combines the metrics of a super stream's partitions."""

from dataclasses import dataclass

import numpy as np

from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.streams import ReaderLag, find_partition_rows, list_reader_lags, load_stream_summary


@dataclass(frozen=True, slots=True)
class SuperStream:
    """Unknown values are None."""

    partitions: list[str]
    messages: float | None
    publish_rate: float | None
    # The age of the oldest unread message in any partition, and whether that is a lower bound.
    time_lag: float | None
    time_lag_at_least: bool
    consumers: list[ReaderLag]

    @property
    def slowest_consumer(self) -> ReaderLag | None:
        known = [one for one in self.consumers if one.behind is not None]
        return max(known, key=lambda one: one.behind or 0, default=None)


def load_super_stream(snapshot: LatestSnapshot, vhost: str, name: str, *, is_fresh: bool) -> SuperStream | None:
    """Return None if the exchange is not a super stream."""
    rows = find_partition_rows(snapshot, vhost, name) if name else []
    if not rows:
        return None
    table = snapshot.table(Kind.QUEUE)
    names = sorted(table.objects[row].name for row in rows)
    if not is_fresh:
        return SuperStream(names, None, None, None, time_lag_at_least=False, consumers=[])
    summary = load_stream_summary(snapshot.broker_id)
    ages = []
    at_least = False
    for row in rows:
        age = table.get_metric_values("time_lag")[row]
        if np.isnan(age):
            # Without Prometheus, only the list of consumers has a lag.
            readers = summary.filter_by_stream(vhost, table.objects[row].name)
            known = [one for one in readers if one.active is not False and one.behind_s is not None]
            ages += [one.behind_s or 0.0 for one in known]
            at_least |= not known or any(one.at_least for one in known)
        else:
            ages.append(float(age))
            at_least |= bool(table.get_metric_values("lag_source")[row] == LagSource.AT_LEAST)

    def add_up(metric: str) -> float | None:
        total = float(table.get_metric_values(metric)[rows].sum())
        return None if np.isnan(total) else total

    consumers = list_reader_lags(snapshot, summary, rows)
    return SuperStream(names, add_up("ready"), add_up("publish_rate"), max(ages, default=None), at_least, consumers)
