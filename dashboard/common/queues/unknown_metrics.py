"""Explains why a metric is unknown when the cause is the queue itself and not its broker."""

import math
from collections.abc import Callable

from brokers.metrics.counters.uncounted import COUNTERS, UNCOUNTED_TRAFFIC, MissedTraffic
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.collected import COLLECTED_METRICS
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import DOWN, QueueDetail

_QOS_0 = "RabbitMQ has no metrics for MQTT QoS 0 queues, which don’t store messages."
_DOWN = "The queue is down, so RabbitMQ reports no metrics for it."
_NO_FIGURES = "RabbitMQ lists this queue, but no node reports its metrics."
_NOT_COLLECTED = "Warren doesn’t move this queue’s messages to the archive."
_PACES = frozenset({"growth", "drain_time", "drain_time_recent"})
_NO_BACKLOG = "This metric doesn’t apply to streams, which keep messages after they are consumed."
_NO_CAPACITY = "Quorum queues don’t report this metric since RabbitMQ 4.3."
_BELOW_ZERO = "RabbitMQ reported an incomplete or negative message count for this queue."
_OF_DEPTH = frozenset({"ready", "unacked", "total", "growth", "drain_time", "drain_time_recent", "time_lag"})
_NOT_COUNTED = f"RabbitMQ doesn’t count {UNCOUNTED_TRAFFIC} per queue."
_NOT_COUNTED_OF_STREAM = "RabbitMQ doesn’t count deliveries per stream."
# Metrics that need all counters to be known.
_FROM_ALL = frozenset({"time_lag", "lag_source", "consumer_state", "failure_state", "failure_ratio"})


def explain_why_queue_metric_is_unknown(
    detail: QueueDetail, name: str, figure: Callable[[str], float], release: tuple[int, ...] = ()
) -> str:
    """Explain why a metric is unknown, if the cause is specific to this queue. Otherwise return "".

    `figure` is a function that takes a metric name and returns the queue's current value, or NaN. `release` is the
    RabbitMQ version as a tuple.
    """
    unknown = math.isnan(figure("ready")), math.isnan(figure("unacked"))
    if all(unknown):
        if detail.type == "rabbit_mqtt_qos0_queue":
            return _QOS_0
        if detail.type is None:  # The queue's definition has not been read yet.
            return ""
        return _DOWN if detail.state in DOWN else _NO_FIGURES
    if name in COLLECTED_METRICS and math.isnan(figure("collected")):
        return _NOT_COLLECTED
    # Both counts come in one response, so if only one is missing, it was rejected as invalid.
    if any(unknown) and name in _OF_DEPTH:
        return _BELOW_ZERO
    if name == "capacity" and detail.type == "quorum" and release >= (4, 3):
        return _NO_CAPACITY
    if detail.type == "stream" and name in _PACES:
        return _NO_BACKLOG
    return _explain_missing_traffic_counter(name, figure("uncounted"), stream=detail.type == "stream")


def _explain_missing_traffic_counter(name: str, code: float, *, stream: bool = False) -> str:
    """Return an explanation if a metric depends on traffic that RabbitMQ doesn't count, or else ""."""
    if math.isnan(code) or not code:
        return ""
    lacking = {counter for what in MissedTraffic if int(code) & what for counter in COUNTERS[what]}
    if name in _FROM_ALL or name in lacking or _list_metric_dependencies(name) & lacking:
        return _NOT_COUNTED_OF_STREAM if stream else _NOT_COUNTED
    return ""


def _list_metric_dependencies(name: str) -> frozenset[str]:
    """Return all metrics from which a metric is derived, directly or indirectly."""
    spec = get_metric_definition(Kind.QUEUE, name)
    if spec is None:
        return frozenset()
    return frozenset(spec.needs).union(*map(_list_metric_dependencies, spec.needs))
