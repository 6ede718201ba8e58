"""Limits the broker memory that Warren's unacked messages may use, so that reading a queue causes no memory alarm.

All reads on a node share a part of its headroom, which is the memory left below its high watermark. RabbitMQ reports
memory use seconds late, so a read reserves an estimate in the database before it requests messages.
"""

import json
import logging
import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from brokers.core import clock, leases
from brokers.core.units.plurals import format_count_with_noun
from brokers.messages.models import MemoryReservation
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnauthorizedError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Node
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Every read may use this much, so that a queue can be sampled and drained even during an alarm.
MINIMUM: Final = 4 << 20
# The headroom to assume for a node that doesn't report its memory.
ASSUMED_HEADROOM: Final = 100 << 20
# The shares of the headroom. A node keeps memory for a while after a peek, and a replay must still read as far.
PEEK_SHARE: Final = 1 / 3
REPLAY_SHARE: Final = 0.6
# The share for reading a quorum queue as far as an earlier read, which keeps its order. That reuses the same memory.
ORDER_SHARE: Final = 0.9
# A read stops once only this share of its initial headroom is left, whoever used the rest.
_LAST_SHARE: Final = 0.2
# The memory per unacked message, apart from its content. Measured: 8 KiB and 1 KiB.
_CLASSIC_OVERHEAD: Final = 10 << 10
_QUORUM_OVERHEAD: Final = 2 << 10
# A killed process loses its reservation after this long.
RESERVED_MS: Final = 60_000
# A finished read keeps its reservation until the node's statistics include what it used.
_LINGER_MS: Final = 11_000
_RENEW_S: Final = 10.0
_WATCH_S: Final = 1.0
# How long the last known headroom is used if the nodes can't be fetched.
_STALE_S: Final = 30.0

ARCHIVE_ADVICE: Final = "To reach the other messages, move them to the archive first, which needs little broker memory."
REORDERED: Final = "The messages that were read may now be behind others that an earlier read requeued."


class MemoryLimit(Enum):
    """Why a read can't hold more messages. The values complete a sentence after "because"."""

    BUDGET = "holding more unacked messages could cause a memory alarm on the broker"
    SHARED = "it shares the broker’s free memory with other reads that were running"
    UNKNOWN = "Warren can’t see the broker’s free memory, which requires the monitoring tag"
    CHANNELS = "holding more unacked messages would take too many channels"
    LOW = "the broker is running low on memory"
    ALARM = "the broker has a memory alarm"
    DISK = "Warren’s disk is too full to store the messages that a requeue could destroy"

    @property
    def advice(self) -> str:
        return "Free up disk space." if self is MemoryLimit.DISK else ARCHIVE_ADVICE

    def describe(self, subject: str, count: int, total: int | None) -> str:
        """Return how far a read got, why it stopped, and how to go further."""
        read = f"{count:,} of {total:,} messages" if total else format_count_with_noun(count, "message")
        return f"{subject} stopped after reading {read}, because {self.value}. {self.advice}"


def estimate_memory_cost(count: int, size: int, *, is_quorum: bool) -> int:
    """Return the broker memory needed to deliver, hold and requeue `count` messages with `size` bytes in total."""
    return count * (_QUORUM_OVERHEAD if is_quorum else _CLASSIC_OVERHEAD) + 2 * size


class MemoryBudget:
    """The smallest budget, which is enough to drain a queue."""

    # The mean and total size of the queue's bodies in bytes, or None if unknown.
    mean_size: int | None = None
    total_size: int | None = None
    is_quorum = False

    def estimate_cost(self, count: int, size: int) -> int:
        return estimate_memory_cost(count, size, is_quorum=self.is_quorum)

    def fetch_allowance(self) -> tuple[int, MemoryLimit]:
        """Return how many bytes this read could reserve, and what limits them."""
        return MINIMUM, MemoryLimit.BUDGET

    def reserve(self, cost: int) -> int:
        """Try to raise this read's reservation to `cost` bytes, and return how many of them it may use."""
        return min(cost, MINIMUM)

    def renew(self) -> None:
        """Keep the reservation. Call this often."""

    def find_pressure(self) -> MemoryLimit | None:
        """Return the reason to requeue held messages at once, if there is one."""
        return None


@dataclass(frozen=True, slots=True)
class _Headroom:
    """A node's headroom in bytes, when the read began and now."""

    initial: int
    current: int


class SharedMemoryBudget(MemoryBudget):
    """One read's part of the budgets of the nodes that it uses. Call `release` when the read ends."""

    def __init__(self, broker: Broker, info: QueueInfo, share: float) -> None:
        record = info.record
        self.mean_size, self.total_size = info.mean_size, record.message_bytes_ready or None
        self.is_quorum = info.facts.queue_type == "quorum"
        self._broker, self._share = broker, share
        self._row = MemoryReservation(
            cluster=info.overview.cluster_name or "",
            queue=json.dumps([record.vhost, record.name]),
            nodes=sorted({info.node or "", *(record.members or ())}),
        )
        self._headroom: dict[str, _Headroom] = {}
        self._has_alarm = False
        self._fetched_at = self._known_at = self._renewed_at = -math.inf

    def fetch_allowance(self) -> tuple[int, MemoryLimit]:
        if pressure := self.find_pressure():
            return MINIMUM, pressure
        row = self._row
        # Only one read of a queue runs at a time, and it reuses the memory of the one before.
        others = list(
            MemoryReservation.objects.filter(cluster=row.cluster)
            .exclude(leases.build_available_lease_filter(clock.now_ms(), RESERVED_MS))
            .exclude(queue=row.queue)
            .order_by("size")
        )
        size, limit = min((self._compute_allowance(node, others) for node in row.nodes), key=lambda found: found[0])
        return max(MINIMUM, size), limit

    def reserve(self, cost: int) -> int:
        before = self._row.size
        if cost <= max(MINIMUM, before):
            return cost
        # Write first and check afterward, so that of two simultaneous requests, at least one sees the other.
        self._save(cost, RESERVED_MS)
        granted = min(cost, max(before, self.fetch_allowance()[0]))
        if granted < cost:
            self._save(granted, RESERVED_MS)
        return granted

    def renew(self) -> None:
        if self._row.size and clock.monotonic() - self._renewed_at > _RENEW_S:
            self._save(self._row.size, RESERVED_MS)

    def find_pressure(self) -> MemoryLimit | None:
        if clock.monotonic() - self._fetched_at > _WATCH_S:
            self._refresh_headroom()
        if self._has_alarm:
            return MemoryLimit.ALARM
        is_low = any(node.current < node.initial * _LAST_SHARE for node in self._headroom.values())
        return MemoryLimit.LOW if is_low else None

    def extend_to_keep_order(self) -> None:
        """Allow the read to continue through the messages that an earlier read requeued."""
        self._share = ORDER_SHARE

    def release(self) -> None:
        """Give up the reservation, and delete those that have expired."""
        if self._row.size:
            self._save(self._row.size, _LINGER_MS)
            MemoryReservation.objects.filter(leases.build_available_lease_filter(clock.now_ms(), RESERVED_MS)).delete()

    def _compute_allowance(self, node: str, others: Sequence[MemoryReservation]) -> tuple[int, MemoryLimit]:
        """Return what the other reads, sorted by size, leave of a node's budget."""
        taken = sum({other.queue: other.size for other in others if node in other.nodes}.values())
        known = self._headroom.get(node)
        if known is None:
            return int(ASSUMED_HEADROOM * self._share) - taken, MemoryLimit.UNKNOWN
        # What this read already uses must not count twice.
        budget = int(min(known.initial, known.current + self._row.size) * self._share)
        return budget - taken, MemoryLimit.SHARED if taken > budget / 4 else MemoryLimit.BUDGET

    def _refresh_headroom(self) -> None:
        try:
            nodes = fetch_nodes(self._broker)
        except BrokerError as error:
            logger.info("Could not fetch the memory use of %s: %s", self._broker.name, error.detail)
            # A request that times out would stall the read if it were repeated at once.
            self._fetched_at = clock.monotonic() + _RENEW_S
            if clock.monotonic() - self._known_at > _STALE_S:
                self._headroom = {}
            return
        self._fetched_at = self._known_at = clock.monotonic()
        # A configured AMQP URL can lead to any node, and that node also keeps state for each unacked message.
        uses_any = bool(get_http_clients(self._broker).endpoint.amqp_urls)
        used = [node for node in nodes if node.running is not False and (uses_any or node.name in self._row.nodes)]
        self._row.nodes = [node.name for node in used] or self._row.nodes
        self._has_alarm = any(node.mem_alarm for node in nodes)
        before, self._headroom = self._headroom, {}
        for node in used:
            if node.mem_limit and node.mem_used:
                free = max(0, int(node.mem_limit) - node.mem_used)
                self._headroom[node.name] = _Headroom(before[node.name].initial if node.name in before else free, free)

    def _save(self, size: int, span_ms: int) -> None:
        self._row.size, self._row.claimed_until_ms = size, clock.now_ms() + span_ms
        self._row.save()
        self._renewed_at = clock.monotonic()


def fetch_nodes(broker: Broker) -> list[Node]:
    """Return the broker's nodes, as whichever of Warren's users may see them. Raises BrokerError."""
    clients = get_http_clients(broker)
    try:
        return clients.api.list_nodes()
    except ForbiddenError, UnauthorizedError:
        if clients.acting is clients.patient:
            raise
        return Management(clients.acting.endpoint, client=clients.acting).list_nodes()


def count_messages_that_fit(broker: Broker, info: QueueInfo, wanted: int, share: float = PEEK_SHARE) -> int:
    """Estimate how many of `wanted` messages a peek could hold now, without reserving memory."""
    budget = SharedMemoryBudget(broker, info, share)
    each = budget.estimate_cost(1, info.mean_size or 0)
    return wanted if wanted * each <= MINIMUM else min(wanted, max(1, budget.fetch_allowance()[0] // each))
