"""Counts each exchange's unroutable messages between two polls.

Since 4.0, Prometheus has these counters. Otherwise, RabbitMQ counts them per vhost, and they are attributed to
exchanges by the counters of open channels in Prometheus, and by how many messages each exchange received and routed.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.stored_capabilities import load_capabilities
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.client import Prometheus
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker

# By vhost and exchange name.
ExchangeCounts = dict[tuple[str, str], float]
_SHORTEST_MS, _FIRST_MS = 18_000, 30_000
# RabbitMQ updates its counters at different moments, so their increases can disagree by this share.
_SKEW: Final = 0.25
_CHANNEL_COUNTERS: Final = tuple(
    f"rabbitmq_detailed_channel_messages_unroutable_{name}_total" for name in ("dropped", "returned")
)


class Traffic(NamedTuple):
    """An exchange's messages in an interval. A message is `routed` once for each queue that it reaches."""

    published: float
    routed: float
    # The unroutable messages of the channels that are still open.
    counted: float = 0


class Drops(NamedTuple):
    """An exchange's unroutable messages in an interval, and whether most were returned instead of dropped."""

    messages: float
    published: float
    is_returned: bool
    # The exchange's own count of earlier drops. None if it has no such counter, so that `messages` is an estimate.
    earlier: float | None = None


@dataclass(frozen=True, slots=True)
class Interval:
    """The unroutable messages between two polls, by exchange ID.

    `surplus` has the exchanges that routed more messages than they received, and dropped none.
    """

    start_ms: int
    end_ms: int
    drops: dict[int, Drops] = field(default_factory=dict)
    surplus: set[int] = field(default_factory=set)


def count_drops(
    snapshot: LatestSnapshot, since_ms: int, count_by_channel: Callable[[], ExchangeCounts]
) -> Interval | None:
    """Return the unroutable messages since a poll, or None if no later poll has counters yet.

    `count_by_channel` is called only if a vhost has unroutable messages that the polls don't attribute.
    """
    frames = _list_frames(snapshot, Kind.EXCHANGE, "published")
    if not frames:
        return None
    start, end = _find_frame(frames, since_ms or frames[-1].at_ms - _FIRST_MS), frames[-1]
    if end.at_ms - start.at_ms < _SHORTEST_MS:
        return None
    interval, slots = Interval(start.at_ms, end.at_ms), snapshot.table(Kind.EXCHANGE).slots
    published, routed, dropped, returned = (
        _compute_increase(start, end, Kind.EXCHANGE, slots, name)
        for name in ("published", "routed", "dropped", "returned")
    )
    if "dropped" in end.table(Kind.EXCHANGE).columns:
        earlier = get_metric_values_for_objects(start.table(Kind.EXCHANGE), slots, "dropped")
        for row in np.flatnonzero(dropped + returned > 0):
            total = float(dropped[row] + returned[row])
            interval.drops[int(slots[row])] = Drops(
                total, float(published[row]), bool(returned[row] > dropped[row]), float(earlier[row])
            )
    else:
        _add_vhost_drops(snapshot, interval, published, routed, count_by_channel)
        interval.surplus.update(set(slots[routed > published].tolist()) - interval.drops.keys())
    return interval


def attribute_drops(total: float, exchanges: Mapping[int, Traffic]) -> dict[int, float]:
    """Divide a vhost's unroutable messages among its exchanges. Messages of uncertain origin are left out."""
    found = {}
    for slot, (published, routed, counted) in exchanges.items():
        missing = published - routed
        is_certain = _SKEW * published <= missing <= 2 * total
        if messages := max(min(counted, total, published), missing if is_certain else 0):
            found[slot] = messages
    rest = total - sum(found.values())
    if rest <= 2 * _SKEW * total:
        return found
    # The rest is a small share of a busy exchange, or is hidden by messages that reach several queues.
    possible = {slot: one for slot, one in exchanges.items() if one.published >= (1 - _SKEW) * rest}
    matching = [slot for slot, one in possible.items() if abs(one.published - one.routed - rest) <= _SKEW * rest]
    uneven = [slot for slot, one in possible.items() if slot in found or one.routed % one.published > 0]
    if len(suspects := matching or uneven or list(possible)) == 1:
        found[suspects[0]] = found.get(suspects[0], 0) + rest
    return found


def fetch_channel_counters(broker: Broker) -> ExchangeCounts:
    """Return the unroutable messages of all open channels, or nothing without Prometheus. Raises BrokerError."""
    capabilities, totals = load_capabilities(broker), defaultdict[tuple[str, str], float](float)
    if capabilities is None:
        return {}
    for node, url in capabilities.prometheus.items():
        if capabilities.nodes.get(node) == "":
            continue  # The node is stopped.
        endpoint = Prometheus(get_http_clients(broker).prometheus, url, node=node)
        for series, values in endpoint.fetch_detailed_metrics(["channel_exchange_metrics"], _CHANNEL_COUNTERS).values():
            for row in np.flatnonzero(values > 0).tolist():
                # The parser for 3.10's unescaped labels doesn't expect the first label, the channel.
                labels = exposition.parse_labels(series[row].partition(b'>",')[2], escaped=capabilities.escapes_labels)
                totals[labels.get("vhost", ""), labels.get("exchange", "")] += float(values[row])
    return dict(totals)


def _add_vhost_drops(
    snapshot: LatestSnapshot,
    interval: Interval,
    published: NDArray[np.float64],
    routed: NDArray[np.float64],
    count_by_channel: Callable[[], ExchangeCounts],
) -> None:
    frames, vhosts = _list_frames(snapshot, Kind.VHOST, "dropped"), snapshot.table(Kind.VHOST)
    if not frames:
        return
    start, end = _find_frame(frames, interval.start_ms), _find_frame(frames, interval.end_ms)
    dropped, returned = (
        _compute_increase(start, end, Kind.VHOST, vhosts.slots, name) for name in ("dropped", "returned")
    )
    if not (rows := np.flatnonzero(dropped + returned > 0).tolist()):
        return
    counted, exchanges = count_by_channel(), snapshot.table(Kind.EXCHANGE).objects
    traffic = defaultdict[str, dict[int, Traffic]](dict)
    for row in np.flatnonzero(published > 0).tolist():
        one = exchanges[row]
        traffic[one.vhost][one.slot] = Traffic(
            float(published[row]), float(routed[row]), counted.get((one.vhost, one.name), 0)
        )
    for row in rows:
        vhost = vhosts.objects[row].name
        own = traffic[vhost]
        for slot, messages in attribute_drops(float(dropped[row] + returned[row]), own).items():
            interval.drops[slot] = Drops(messages, own[slot].published, bool(dropped[row] < messages / 2))


def _list_frames(snapshot: LatestSnapshot, kind: Kind, counter: str) -> list[Snapshot]:
    return [frame for frame in snapshot.recent if not np.isnan(frame.table(kind).column(counter)).all()]


def _find_frame(frames: list[Snapshot], at_ms: int) -> Snapshot:
    return min(frames, key=lambda frame: abs(frame.at_ms - at_ms))


def _compute_increase(
    start: Snapshot, end: Snapshot, kind: Kind, slots: NDArray[np.uint32], counter: str
) -> NDArray[np.float64]:
    """Return a counter's increase for each object, or NaN if it is unknown or was reset."""
    before, after = (get_metric_values_for_objects(frame.table(kind), slots, counter) for frame in (start, end))
    return np.where(after >= before, after - before, np.nan)
