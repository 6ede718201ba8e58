"""Narrows down the time at which a queue's consumers changed.

The estimate uses the queue's metrics, because they are polled more often than the broker's definitions.
"""

from typing import Final

import numpy as np

from brokers.core.clock import HOUR_MS
from brokers.metrics.read import read_metrics
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.registry.models import Broker, BrokerObject
from brokers.timeline.compare import DetectedChange

# Each lookup reads stored history. Further changes in the same reading keep the reading's interval.
MAX_LOOKUPS: Final = 10
_LONGEST_INTERVAL_MS: Final = HOUR_MS


def estimate_consumer_change_time(
    broker: Broker, definitions: BrokerDefinitions, finding: DetectedChange, since_ms: int, until_ms: int
) -> tuple[int, int]:
    """Return the earliest and latest possible time of a consumer change, within `since_ms` to `until_ms`."""
    vhost, queue = finding.vhost, finding.objects[0][1]
    if finding.client is not None:
        own = (one for one in definitions.consumers or () if (one.queue.vhost, one.queue.name) == (vhost, queue))
        clients = (definitions.connections.get(consumer.channel.connection_name or "") for consumer in own)
        times = [one.connected_ms or 0 for one in clients if one and (one.product, one.version) == finding.client]
        # The time is from the broker's clock, so it counts only if it fits the interval.
        return (min(times), min(times)) if times and since_ms <= min(times) <= until_ms else (since_ms, until_ms)
    queues = BrokerObject.objects.filter(broker=broker, kind=Kind.QUEUE, vhost=vhost, name=queue)
    slots = list(queues.values_list("slot", flat=True))
    if not slots or finding.consumers is None or not 0 < until_ms - since_ms <= _LONGEST_INTERVAL_MS:
        return since_ms, until_ms
    step_ms = broker.cadence_s * 1000
    series = read_metrics(broker.pk, Kind.QUEUE, slots, ["consumers"], since_ms, until_ms, step_ms=step_ms)
    counts, (old, new) = series.values["consumers"], finding.consumers
    changed = np.flatnonzero(counts <= new if new < old else counts > old)
    if not len(changed):
        return since_ms, until_ms
    at_ms = min(max(int(series.times_ms[changed[0]]), since_ms), until_ms)
    unchanged = np.flatnonzero(~np.isnan(counts[: changed[0]]))
    # RabbitMQ's statistics can be a poll behind.
    earliest_ms = int(series.times_ms[unchanged[-1]]) - 2 * step_ms if len(unchanged) else since_ms
    return max(earliest_ms, since_ms), at_ms
