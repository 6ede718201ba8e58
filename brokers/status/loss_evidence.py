"""Decides whether missing messages may be called lost.

Around a failover, a queue's depth can be stale, doubled, zero or absent. A loss therefore requires one of these:

- a counter of the broker
- traffic on a route that is known to drop it
- a deletion that a healthy cluster confirms

Any other backlog that is still missing once the cluster is healthy is reported only as missing.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from brokers.core.arrays import Floats
from brokers.metrics.exits.ledger import Ledger
from brokers.metrics.exits.routes import ExitSettings
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.rabbitmq.dead_letters.routes import Reason

# From this many messages at once, a loss is no test's leftover and no brief pause of a consumer.
LARGE_LOSS = 200
# A cluster takes up to a minute to notice that a node is gone, and a single node about as long to recover its queues.
_NOTICE_MS = 60_000
# A node that rejoins a cluster adds its old depths to the current ones for two minutes (measured on 4.3).
_REJOIN_MS = 140_000
# A node that was frozen reports an old uptime, which looks like a restart.
REJOINS = ("node_up", "node_restarted", "partition_healed")
_NODE_EVENTS = (*REJOINS, "node_down", "node_joined", "node_left", "partition")
# Polls are regular if the last few are at most three intervals apart, or this far.
_REGULAR_MS = 30_000


@dataclass
class ClusterHistory:
    """Knows when the depths of a broker's queues can be trusted."""

    snapshot: LatestSnapshot

    @cached_property
    def _events(self) -> list[tuple[int, str, str]]:
        snapshot = self.snapshot
        period = (snapshot.at_ms - KEEP_MS - _REJOIN_MS, snapshot.at_ms + _NOTICE_MS)
        events = BrokerEvent.objects.filter(broker_id=snapshot.broker_id, kind__in=_NODE_EVENTS, at_ms__range=period)
        return list(events.values_list("at_ms", "kind", "node"))

    def _get_duration_ms(self, kind: str) -> int:
        is_cluster = len(self.snapshot.table(Kind.NODE).slots) > 1
        return _REJOIN_MS if is_cluster and kind in REJOINS else _NOTICE_MS

    @cached_property
    def failovers(self) -> list[tuple[int, int]]:
        """The recent periods in which depths were unreliable, because a node came or went."""
        return [(at_ms - _NOTICE_MS, at_ms + self._get_duration_ms(kind)) for at_ms, kind, _ in self._events]

    @property
    def settled_ms(self) -> int:
        return max((end_ms for _, end_ms in self.failovers), default=0)

    def find_failover_ms(self, at_ms: int) -> int | None:
        """Return when a node last came or went, if depths can still be inflated at `at_ms`."""
        joined_ms = {node: event_ms for event_ms, kind, node in self._events if kind == "node_joined"}
        recent_ms = (
            event_ms
            for event_ms, kind, node in self._events
            if 0 <= at_ms - event_ms <= self._get_duration_ms(kind)
            # A new node has no old statistics, and leads no queue.
            and not 0 <= event_ms - joined_ms.get(node, math.inf) <= _REJOIN_MS
        )
        return max(recent_ms, default=None)

    @property
    def is_stable(self) -> bool:
        is_up = self.snapshot.table(Kind.NODE).get_metric_values("running") != 0
        # A node that stays down must not stop all reports.
        has_nodes = is_up.all() or (is_up.mean() > 0.5 and not self.failovers)
        return bool(has_nodes) and self.snapshot.at_ms >= self.settled_ms

    @cached_property
    def is_healthy(self) -> bool:
        snapshot = self.snapshot
        gaps_ms = np.diff([frame.at_ms for frame in snapshot.recent[-4:]])
        is_regular = len(gaps_ms) > 0 and gaps_ms.max() <= max(3 * snapshot.cadence_ms, _REGULAR_MS)
        return bool(is_regular) and self.is_stable

    @cached_property
    def confirms_deletions(self) -> bool:
        """Whether the queue list is from a healthy cluster. It is the second read of a queue that polls have missed."""
        listed = PollState.objects.filter(broker_id=self.snapshot.broker_id, definitions_ms__gte=self.settled_ms)
        return self.is_healthy and (not self.failovers or listed.exists())


def bound_losses(
    ledger: Ledger, reason: Reason, counted: Floats | None, beat_s: float, failovers: Sequence[tuple[int, int]] = ()
) -> Floats:
    """Return how many messages each queue can have lost at each reading. `counted` is the broker's counter, if any."""
    if counted is not None:
        rows = np.arange(len(ledger.times_s))[:, None]
        reach = 3 + int(beat_s // 10)
        return 2 * (counted.take(rows + reach, mode="clip") - counted.take(rows - reach, mode="clip"))
    is_failover = np.array([[any(start <= 1000 * at_s <= end for start, end in failovers)] for at_s in ledger.times_s])
    is_known = np.array([is_known_route(own, reason) for own in ledger.settings], dtype=np.bool_)
    most = math.inf
    if reason in {Reason.REJECTED, Reason.DELIVERY_LIMIT}:
        # Only a delivery that was never acked can have failed.
        most = ledger.delivered[-1] - ledger.acked[-1] + ledger.unacked.min(axis=0) + ledger.redelivered[-1]
    return np.where(is_known & ~is_failover, most, 0)


def is_known_route(own: ExitSettings, reason: Reason) -> bool:
    """Return whether a queue's settings show that it drops messages. A message's own TTL can't be seen."""
    return own.drops(reason) and (reason is not Reason.EXPIRED or own.ttl_s < math.inf)
