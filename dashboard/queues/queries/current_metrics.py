"""Reads a queue's current metrics, noting when each value was measured or why it is unknown."""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.versions import parse_major_minor_version
from dashboard.common.metrics.cell_builders import explain_missing_data
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip, get_metric_last_read_time_ms
from dashboard.common.queues.unknown_metrics import explain_why_queue_metric_is_unknown
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import Cell

CLOSED = "The monitoring user has no permissions in this vhost."
_GONE = "The queue no longer exists."
_PURGED = "Waiting for the first poll after the purge."
_NEW = "Waiting for the first poll of this queue."


@dataclass(frozen=True, slots=True)
class CurrentMetrics:
    """A queue's current metrics.

    Each of these fields is keyed by metric name:
    - `now` holds the value, or NaN if it is unknown.
    - `why` explains why the value is unknown.
    - `read_ms` holds the time at which the value was measured, if some polls skip the metric.
    """

    now: Mapping[str, float]
    why: Mapping[str, str]
    read_ms: Mapping[str, int | None]
    no_figures: str = ""

    def add_measurement_time_to_tooltip(self, metric: str, cell: Cell) -> Cell:
        """Add the time of measurement to a metric's tooltip if some polls skip the metric."""
        return add_read_time_to_tooltip(cell, self.read_ms[metric])


def read_current_metrics(queue: VisibleQueue, metrics: tuple[str, ...]) -> CurrentMetrics:
    now = {name: queue.get_metric(name) for name in metrics}
    facts = queue.facts
    read = run_query_once_per_batch(
        ("read times", facts.id, metrics),
        lambda: {name: get_metric_last_read_time_ms(facts.snapshot, Kind.QUEUE, name) for name in metrics},
    )
    if queue.gone_ms is not None:
        return CurrentMetrics(now, dict.fromkeys(metrics, _GONE), read)
    if queue.is_purged:
        return CurrentMetrics(now, dict.fromkeys(metrics, _PURGED), read)
    if queue.is_new and math.isnan(now["ready"]):
        return CurrentMetrics(now, dict.fromkeys(metrics, _NEW), read)
    usual = CLOSED if queue.closed else explain_missing_data(facts)
    reasons = facts.unknown if facts.has_fresh_data else {}
    of_queue = _explain_unknown_metrics(queue, now)
    of_broker = run_query_once_per_batch(
        ("unknown metrics", facts.id, metrics),
        lambda: {name: explain_why_metric_is_unknown(Kind.QUEUE, name, reasons) for name in metrics},
    )
    why = {name: of_queue.get(name) or of_broker[name] or usual for name in metrics}
    return CurrentMetrics(now, why, read, of_queue.get("ready", ""))


def _explain_unknown_metrics(queue: VisibleQueue, now: Mapping[str, float]) -> dict[str, str]:
    """Explain each unknown metric, if the cause is specific to the queue."""
    facts = queue.facts
    if queue.closed or not facts.has_fresh_data or facts.snapshot is None or not facts.snapshot.complete:
        return {}
    release = parse_major_minor_version(facts.version)
    return {
        name: explain_why_queue_metric_is_unknown(queue.detail, name, queue.get_metric, release)
        for name, value in now.items()
        if math.isnan(value)
    }
