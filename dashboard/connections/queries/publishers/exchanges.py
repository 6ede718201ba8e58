"""Finds the exchanges whose messages are being nacked, returned or dropped."""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from brokers.core import clock
from brokers.detection.clients.drop_counts import count_drops, fetch_channel_counters
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.exits.nacks import estimate_nack_rates, list_rejecting_queues
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.client import Management
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject
from brokers.status.details import get_queue_traits
from dashboard.common.on_demand import FetchResult, OnDemandReader, compute_cache_ttl_seconds

# Each queue's bindings take one request.
_MOST_QUEUES = 20


@dataclass(frozen=True, slots=True)
class PublishFailure:
    """Messages that fail for one reason. `exchanges` is empty if the exchange is unknown.

    For nacks, `queue` is the queue that rejects the messages, and `rate` is the highest rate that it can explain.
    """

    outcome: str
    vhost: str
    exchanges: tuple[str, ...]
    rate: float
    queue: str = ""
    is_queue_down: bool = False


@dataclass(frozen=True, kw_only=True)
class FetchedFailures(FetchResult):
    """The failures in all of a broker's vhosts."""

    failures: tuple[PublishFailure, ...] = ()


def _fetch_failures(api: Management, broker: Broker) -> FetchedFailures:
    """Send no request to the broker unless messages are failing."""
    snapshot = get_latest_snapshot(broker.pk)
    if snapshot is None or np.isnan(get_metric_column(snapshot, Kind.VHOST, "unroutable_rate")).all():
        return FetchedFailures(at_ms=clock.now_ms(), problem="The broker has not reported message rates yet.")
    channels = int(np.nan_to_num(snapshot.table(Kind.BROKER).get_value(0, "channels")))
    return FetchedFailures(
        at_ms=clock.now_ms(),
        failures=(*_iter_nacks(api, snapshot), *_iter_unroutable(broker, snapshot)),
        kept_s=compute_cache_ttl_seconds(channels, broker.budget_percent),
    )


def _iter_nacks(api: Management, snapshot: LatestSnapshot) -> Iterator[PublishFailure]:
    vhosts = [vhost.name for vhost in snapshot.table(Kind.VHOST).objects]
    nacked = dict(zip(vhosts, estimate_nack_rates(snapshot).tolist(), strict=True))
    # Without Prometheus the rate is unknown, but the full queue is still worth showing.
    queues = [(queue, rate) for queue, rate in list_rejecting_queues(snapshot) if nacked.get(queue.vhost, 0) != 0]
    table = snapshot.table(Kind.EXCHANGE)
    # Before 4.0, confirms are not counted per exchange.
    is_suspect = (table.get_metric_values("publish_rate") > 0) & ~(
        get_metric_column(snapshot, Kind.EXCHANGE, "confirm_gap") <= 0
    )
    suspects = {(table.objects[row].vhost, table.objects[row].name) for row in np.flatnonzero(is_suspect).tolist()}
    for place, (queue, rate) in enumerate(sorted(queues, key=lambda pair: -np.nan_to_num(pair[1]))):
        try:
            bindings = api.list_queue_bindings(queue.vhost, queue.name) if place < _MOST_QUEUES else []
        except NotFoundError:
            continue  # The queue was deleted after the poll.
        bound = {binding.source for binding in bindings}
        # An exchange that receives its messages from another exchange has no publish rate.
        exchanges = {name for name in bound if (queue.vhost, name) in suspects} or bound - {""}
        most = min(nacked[queue.vhost], rate)
        is_down = get_queue_traits(queue).broken
        outcome = "Possibly nacked" if np.isnan(most) else "Nacked"
        yield PublishFailure(outcome, queue.vhost, tuple(sorted(exchanges)), most, queue.name, is_down)


def _iter_unroutable(broker: Broker, snapshot: LatestSnapshot) -> Iterator[PublishFailure]:
    table, explained = snapshot.table(Kind.EXCHANGE), set()
    if interval := count_drops(snapshot, 0, lambda: fetch_channel_counters(broker)):
        seconds = (interval.end_ms - interval.start_ms) / 1000
        for exchange in table.objects:
            if drops := interval.drops.get(exchange.slot):
                explained.add(exchange.vhost)
                outcome = _name_unroutable_outcome(snapshot, exchange, is_mostly_returned=drops.is_returned)
                yield PublishFailure(outcome, exchange.vhost, (exchange.name,), drops.messages / seconds)
    vhosts = snapshot.table(Kind.VHOST)
    for outcome, metric in (("Returned", "return_rate"), ("Dropped", "drop_rate")):
        for vhost, rate in zip(vhosts.objects, vhosts.get_metric_values(metric).tolist(), strict=True):
            if rate > 0 and vhost.name not in explained:
                yield PublishFailure(outcome, vhost.name, (), rate)


def _name_unroutable_outcome(snapshot: LatestSnapshot, exchange: KnownObject, *, is_mostly_returned: bool) -> str:
    table, slot = snapshot.table(Kind.EXCHANGE), exchange.slot
    if np.isnan(table.get_value(slot, "return_rate")):
        # Before 4.0, only the vhost's counters tell the two apart.
        table = snapshot.table(Kind.VHOST)
        slot = next((vhost.slot for vhost in table.objects if vhost.name == exchange.vhost), -1)
    if table.get_value(slot, "return_rate") > 0 and table.get_value(slot, "drop_rate") > 0:
        return "Returned or dropped"
    return "Returned" if is_mostly_returned else "Dropped"


PUBLISH_FAILURES = OnDemandReader(FetchedFailures, _fetch_failures)
