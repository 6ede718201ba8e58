"""Exports broker, vhost and queue metrics to Prometheus.

To limit the number of series, the export covers only the largest vhosts, the least healthy queues and any queues that
the scrape requests. Metrics whose value is unknown are omitted. So are cumulative counters, because RabbitMQ's own
exporter provides them.
"""

import logging
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.definition import Form, MetricDefinition
from brokers.metrics.registry import list_metrics
from brokers.metrics.series.collected import COLLECTED, COLLECTED_METRICS
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.state import Condition, get_broker_state, is_data_expired
from brokers.registry.models import Broker
from dashboard.integrations.prometheus.queue_selection import QueueSelection

logger = logging.getLogger(__name__)

# The queue metrics needed to diagnose a problem. The others are available on Warren's pages and in the API.
QUEUE_MEASURES = (
    *("total", "ready", "unacked", "consumers", "time_lag", "lag_source", "growth", "drain_time", "consumer_state"),
    *("redeliver_ratio", "prefetch_used", "publish_rate", "ack_rate", "failure_state", "failure_ratio"),
    *COLLECTED_METRICS,
)
# Per broker. Each queue has up to 15 series, or 19 if it is collected.
MAX_SELECTED_QUEUES = 10_000
# Consumer states from this code upward are exported: falling behind, starved by prefetch, stalled and stopped.
_BAD_STATE = 2
_SUFFIXES = {
    "messages": "_messages",
    "messages/s": "_messages_per_second",
    "messages/min": "_messages_per_minute",
    "count": "",
    "count/s": "_per_second",
    "bytes": "_bytes",
    "ratio": "_ratio",
    "offsets": "_offsets",
    "s": "_seconds",
    "flag": "",
    "code": "",
}


@dataclass(frozen=True, slots=True)
class SeriesLimits:
    """Per-broker limits. `queues` is the number of worst queues for each ranking, such as consumer lag."""

    queues: int
    vhosts: int


@dataclass
class _MetricFamilies:
    """Prometheus metric families, in the order in which they were first added."""

    by_name: dict[str, GaugeMetricFamily] = field(default_factory=dict)

    def add_sample(self, kind: Kind, measure: MetricDefinition, labels: Mapping[str, str], value: float) -> None:
        if math.isnan(value):
            return
        name = build_prometheus_metric_name(kind, measure)
        family = self.by_name.get(name)
        if family is None:
            says = f"{measure.says}. Unit: {measure.unit}. {measure.formula}."
            family = self.by_name[name] = GaugeMetricFamily(name, says, labels=tuple(labels))
        family.add_metric(tuple(labels.values()), value)


class BrokerMetricsCollector(Collector):
    """Collects the current metrics of all brokers, with one or two database queries per broker."""

    def __init__(self, now_ms: int, bounds: SeriesLimits, selection: QueueSelection | None = None) -> None:
        self.now_ms = now_ms
        self.bounds = bounds
        self.selection = selection or QueueSelection()

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of all brokers, plus a gauge that flags brokers whose data could not be read."""
        families = _MetricFamilies()
        left_out = GaugeMetricFamily(
            "warren_broker_vhosts_left_out",
            "Number of smaller vhosts omitted because of the series limit.",
            labels=["broker"],
        )
        failed = GaugeMetricFamily(
            "warren_broker_figures_failed",
            "1 if Warren could not read its stored metrics for the broker.",
            labels=["broker"],
        )
        matched = GaugeMetricFamily(
            "warren_broker_queues_selected",
            f"Number of queues that match the scrape's parameters. The first {MAX_SELECTED_QUEUES:,} are exported.",
            labels=["broker"],
        )
        for broker in Broker.objects.select_related("poll_state").order_by("id"):
            if get_broker_state(broker, self.now_ms).condition not in {Condition.LIVE, Condition.LATE}:
                continue
            try:
                snapshot = get_latest_snapshot(broker.pk)
                if snapshot is None or is_data_expired(broker, snapshot.at_ms, self.now_ms):
                    continue
                self._add_broker_metrics(families, broker.name, snapshot)
                left_out.add_metric([broker.name], self._add_vhost_metrics(families, broker.name, snapshot))
                selected = self.selection.find_matching_row_indexes(broker.name, snapshot)
                matched.add_metric([broker.name], len(selected))
                self._add_queue_metrics(families, broker.name, snapshot, selected[:MAX_SELECTED_QUEUES])
            except Exception:
                # A failure for one broker must not break the whole scrape.
                logger.exception("Could not export the metrics of %s to Prometheus.", broker.name)
                failed.add_metric([broker.name], 1)
                continue
            failed.add_metric([broker.name], 0)
        yield from families.by_name.values()
        yield from (left_out, failed)
        if self.selection:
            yield matched

    @staticmethod
    def _add_broker_metrics(families: _MetricFamilies, broker: str, snapshot: LatestSnapshot) -> None:
        for measure in _list_exported_metrics(Kind.BROKER):
            values = get_metric_column(snapshot, Kind.BROKER, measure.name)
            if len(values):
                families.add_sample(Kind.BROKER, measure, {"broker": broker}, float(values[0]))

    def _add_vhost_metrics(self, families: _MetricFamilies, broker: str, snapshot: LatestSnapshot) -> int:
        table = snapshot.table(Kind.VHOST)
        chosen = find_indices_of_largest_values(
            get_metric_column(snapshot, Kind.VHOST, "total"), self.bounds.vhosts, unknown_too=True
        )
        for measure in _list_exported_metrics(Kind.VHOST):
            values = get_metric_column(snapshot, Kind.VHOST, measure.name)
            for row in chosen.tolist():
                families.add_sample(
                    Kind.VHOST, measure, {"broker": broker, "vhost": table.objects[row].name}, float(values[row])
                )
        return len(table.objects) - len(chosen)

    def _add_queue_metrics(
        self, families: _MetricFamilies, broker: str, snapshot: LatestSnapshot, selected: list[int]
    ) -> None:
        objects = snapshot.table(Kind.QUEUE).objects
        # RabbitMQ reports collected queues as empty, so outside alerts need all of them.
        collected = np.flatnonzero(get_metric_column(snapshot, Kind.QUEUE, COLLECTED) >= 0)[:MAX_SELECTED_QUEUES]
        rows = sorted(
            {
                *selected,
                *collected.tolist(),
                *find_indices_of_unhealthiest_queues(snapshot, self.bounds.queues).tolist(),
            }
        )
        labels = [{"broker": broker, "vhost": objects[row].vhost, "queue": objects[row].name} for row in rows]
        for measure in _list_exported_metrics(Kind.QUEUE):
            values = get_metric_column(snapshot, Kind.QUEUE, measure.name)[rows].tolist()
            for queue, value in zip(labels, values, strict=True):
                families.add_sample(Kind.QUEUE, measure, queue, value)


def find_indices_of_unhealthiest_queues(snapshot: LatestSnapshot, most: int) -> NDArray[np.intp]:
    """Return the row numbers of the queues with the worst consumer lag, drain time, consumer state or failures."""
    lag = get_metric_column(snapshot, Kind.QUEUE, "time_lag")
    total = get_metric_column(snapshot, Kind.QUEUE, "total")
    state = get_metric_column(snapshot, Kind.QUEUE, "consumer_state")
    drain = get_metric_column(snapshot, Kind.QUEUE, "drain_time")
    failure = get_metric_column(snapshot, Kind.QUEUE, "failure_state")
    lists = (
        find_indices_of_largest_values(np.where(failure > 0, failure, np.nan), most, then=total),
        find_indices_of_largest_values(np.where(lag > 0, lag, np.nan), most),
        find_indices_of_largest_values(np.where(drain > 0, drain, np.nan), most, then=total),
        find_indices_of_largest_values(np.where(state >= _BAD_STATE, state, np.nan), most, then=total),
    )
    return np.unique(np.concatenate(lists))


def find_indices_of_largest_values(
    values: NDArray[np.float64], count: int, *, then: NDArray[np.float64] | None = None, unknown_too: bool = False
) -> NDArray[np.intp]:
    """Return `count` indices, largest value first. Ties are ordered by `then` (largest first), and then by index."""
    places = np.arange(len(values)) if unknown_too else np.flatnonzero(~np.isnan(values))
    least = np.where(np.isnan(values), -np.inf, values)
    second = np.zeros(len(values)) if then is None else np.where(np.isnan(then), -np.inf, then)
    order = np.lexsort((places, -second[places], -least[places]))
    top: NDArray[np.intp] = places[order[:count]].astype(np.intp)
    return top


def build_prometheus_metric_name(kind: Kind, measure: MetricDefinition) -> str:
    """Return the Prometheus name of a metric, in the form `warren_KIND_METRIC_UNIT`."""
    suffix = _SUFFIXES[measure.unit]
    return f"warren_{kind}_{measure.name}{'' if measure.name.endswith(suffix) else suffix}"


def _list_exported_metrics(kind: Kind) -> list[MetricDefinition]:
    every = [measure for measure in list_metrics(kind) if measure.form is not Form.COUNTER]
    return [measure for measure in every if measure.name in QUEUE_MEASURES] if kind is Kind.QUEUE else every
