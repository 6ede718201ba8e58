"""Why a figure of one queue is unknown, where the reason is the queue and not its broker. Pure."""

from __future__ import annotations

import math
from collections.abc import Callable

from brokers.lag.uncounted import COUNTERS, Uncounted
from brokers.measures.registry import measure
from brokers.registry.details import DOWN, QueueDetail
from brokers.series.metrics import Kind

_QOS_0 = "RabbitMQ has no metrics for MQTT QoS 0 queues, which don’t store messages."
_DOWN = "The queue is down, so RabbitMQ reports no metrics for it."
_NO_FIGURES = "RabbitMQ lists this queue, but no node reports its metrics."
_PACES = frozenset({"growth", "drain_time", "drain_time_recent"})
_NO_BACKLOG = "Streams have no backlog, because consuming doesn’t remove messages."
_NO_CAPACITY = "Quorum queues don’t report this metric since RabbitMQ 4.3."
_BELOW_ZERO = "RabbitMQ reported an incomplete or negative message count for this queue."
_OF_DEPTH = frozenset({"ready", "unacked", "total", "growth", "drain_time", "drain_time_recent", "time_lag"})
_NOT_COUNTED = "RabbitMQ doesn’t count AMQP 1.0 and MQTT traffic per queue."
_NOT_COUNTED_OF_STREAM = "RabbitMQ doesn’t count deliveries per stream."
# What is known from all counters together, or from none.
_FROM_ALL = frozenset({"time_lag", "lag_source", "consumer_state"})


def why_queue(detail: QueueDetail, name: str, figure: Callable[[str], float], release: tuple[int, ...] = ()) -> str:
    """Say why a measure of a queue is unknown, empty where the queue itself is no reason.

    `figure` returns what is known of the queue now, NaN for *unknown*; `release` is the broker's, as (4, 3).
    """
    unknown = math.isnan(figure("ready")), math.isnan(figure("unacked"))
    if all(unknown):
        if detail.type == "rabbit_mqtt_qos0_queue":
            return _QOS_0
        if detail.type is None:  # the definitions have not told of it yet
            return ""
        return _DOWN if detail.state in DOWN else _NO_FIGURES
    # Both come in one answer: one alone is missing where it was refused.
    if any(unknown) and name in _OF_DEPTH:
        return _BELOW_ZERO
    if name == "capacity" and detail.type == "quorum" and release >= (4, 3):
        return _NO_CAPACITY
    if detail.type == "stream" and name in _PACES:
        return _NO_BACKLOG
    return _why_uncounted(name, figure("uncounted"), stream=detail.type == "stream")


def _why_uncounted(name: str, code: float, *, stream: bool = False) -> str:
    """Say why a measure is unknown, empty where what RabbitMQ leaves out (a code of Uncounted, or NaN) is no reason."""
    if math.isnan(code) or not code:
        return ""
    lacking = {counter for what in Uncounted if int(code) & what for counter in COUNTERS[what]}
    if name in _FROM_ALL or name in lacking or _parts(name) & lacking:
        return _NOT_COUNTED_OF_STREAM if stream else _NOT_COUNTED
    return ""


def _parts(name: str) -> frozenset[str]:
    """Return the stored measures that a measure is computed from."""
    spec = measure(Kind.QUEUE, name)
    if spec is None:
        return frozenset()
    return frozenset(spec.needs).union(*map(_parts, spec.needs))
