"""Counting what queues hold now, for an action that is about to delete their messages.

The management API's statistics are up to five seconds old. So ready messages and consumers come from a passive
declare over AMQP, and a classic queue's totals come from the queue itself (`enable_queue_totals`). RabbitMQ has no live
count of a quorum queue's unacked messages or of a stream's messages [measured on 3.10 and 4.3].
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Self

from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, UnauthorisedError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Record
from brokers.registry.connections import acting_client, amqp_address, unsealed_clients
from brokers.registry.models import Broker

# RabbitMQ's default interval, and a little more.
STATISTICS_INTERVAL_S: Final = 5.5
_TOTALS: Final = {"disable_stats": "true", "enable_queue_totals": "true"}
_COLUMNS: Final = "name,consumers,messages,messages_ready,message_bytes_ready"
# A vhost's list is reused for this many times as long as it took, so that a large bulk action stays linear.
_REUSE_FACTOR: Final = 10


@dataclass(frozen=True, slots=True)
class QueueCount:
    """None is unknown. `is_live` is false if `ready` comes from statistics."""

    ready: int | None
    unacked: int | None
    consumers: int | None
    # Rejected or expired, and held until their target confirms them (at-least-once dead lettering).
    dead_lettering: int = 0
    is_live: bool = True

    @property
    def total(self) -> int | None:
        """All messages in the queue."""
        return None if self.ready is None or self.unacked is None else self.ready + self.unacked + self.dead_lettering


class QueueCounter:
    """Counts on one broker, over one AMQP connection at a time. Methods raise BrokerError if the HTTP API fails.

    With `patient` it waits once for new statistics before it relies on them.
    """

    def __init__(self, broker: Broker, *, patient: bool = False) -> None:
        self.broker = broker
        self.calls = OperationCalls(acting_client(broker))
        self._patient, self._began = patient, time.monotonic()
        self._lists: dict[tuple[str, str], tuple[float, Any]] = {}
        self._owners: dict[tuple[str, str], str] = {}
        self._connection: Connection | None = None
        self._channel: Channel | None = None
        self._vhost: str | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the AMQP connection."""
        if self._connection is not None:
            self._connection.close()
        self._connection = self._channel = self._vhost = None

    def queues(self, vhost: str) -> dict[str, Record]:
        """Return a vhost's queues with their totals, by name."""
        queues: dict[str, Record] = self._reuse(
            "totals", vhost, lambda: _by_name(self.monitor_read("queues", vhost, **_TOTALS))
        )
        return queues

    def statistics(self, vhost: str) -> dict[str, Record]:
        """Return the statistics of a vhost's queues, by name."""
        rows: dict[str, Record] = self._reuse(
            "statistics", vhost, lambda: _by_name(self.monitor_read("queues", vhost, columns=_COLUMNS))
        )
        return rows

    def connections(self) -> list[Record]:
        """Return the name, vhost and client properties of each connection."""
        columns = "name,vhost,client_properties"
        return list(self._reuse("connections", "", lambda: self.monitor_read("connections", columns=columns) or ()))

    def consumers(self, vhost: str) -> dict[str, list[str]]:
        """Return the connection of each consumer in a vhost, by queue. It is "" until RabbitMQ has reported it."""

        def read() -> dict[str, list[str]]:
            by_queue = defaultdict(list)
            for row in self.monitor_read("consumers", vhost) or ():
                by_queue[row["queue"]["name"]].append((row.get("channel_details") or {}).get("connection_name", ""))
            return by_queue

        connections: dict[str, list[str]] = self._reuse("consumers", vhost, read)
        return connections

    def owner(self, vhost: str, name: str) -> str:
        """Return the connection that owns an exclusive queue, or "" if RabbitMQ has not reported it yet."""
        if not self._owners.get((vhost, name)):
            record = self.monitor_read("queues", vhost, name, columns="owner_pid_details") or {}
            self._owners[vhost, name] = (record.get("owner_pid_details") or {}).get("name", "")
        return self._owners[vhost, name]

    def queue(self, vhost: str, name: str) -> Record | None:
        """Return a queue with its totals, or None if it doesn't exist."""
        record: Record | None = self.calls.read("queues", vhost, name, **_TOTALS)
        if record is None or "messages_ready" in record or record.get("type") == "stream":
            return record
        # 3.10 has totals only in the list.
        return {**self.queues(vhost).get(name, {}), **record}

    def count(self, queue: Record, *, with_unacked: bool = True) -> QueueCount:
        """Count a queue that `queue` or `queues` has just returned. Without `with_unacked`, that number may be old."""
        vhost, name, kind = queue["vhost"], queue["name"], queue.get("type", "classic")
        if queue.get("state") in {"down", "crashed", "stopped", "minority"}:
            return QueueCount(None, None, None)
        ready, consumers = self._declare_passively(queue)
        if kind == "stream":
            self.wait_until(lambda: False)
            listed = self.statistics(vhost).get(name, {})
            return QueueCount(listed.get("messages"), 0, listed.get("consumers", consumers), is_live=False)
        may_be_old = ready is None or (with_unacked and (consumers != 0 or ready != queue.get("messages_ready")))
        if kind != "classic" and may_be_old and self._sleep(self._began + STATISTICS_INTERVAL_S):
            return self.count(self.queue(vhost, name) or queue, with_unacked=with_unacked)
        total, listed_ready, unacked = (queue.get(f"messages{part}") for part in ("", "_ready", "_unacknowledged"))
        dead_lettering = max(0, (total or 0) - (listed_ready or 0) - (unacked or 0))
        if ready is not None:
            return QueueCount(ready, unacked, consumers, dead_lettering)
        consumers = self.statistics(vhost).get(name, {}).get("consumers")
        # A quorum queue's totals are 0 until its first statistics.
        is_known = kind == "classic" or self._patient or total
        return QueueCount(listed_ready if is_known else None, unacked, consumers, dead_lettering, kind == "classic")

    def channel(self, vhost: str) -> Channel | None:
        """Return an open channel, or None if Warren can't reach this vhost over AMQP."""
        try:
            if self._vhost != vhost:
                self.close()
                self._vhost = vhost
                self._connection = connect(amqp_address(self.broker, vhost), "Warren: count messages")
            if self._connection is not None and (self._channel is None or self._channel.error is not None):
                self._channel = self._connection.channel()
        except BrokerError:
            # Counts then come from the management API, and say so.
            self.close()
            self._vhost = vhost
        return self._channel

    def _declare_passively(self, queue: Record) -> tuple[int, int] | tuple[None, None]:
        # Only its own connection may declare an exclusive queue.
        channel = None if queue.get("exclusive") else self.channel(queue["vhost"])
        try:
            return (None, None) if channel is None else channel.count(queue["name"].encode())
        except BrokerError:
            return None, None

    def wait_until(self, is_reported: Callable[[], bool]) -> None:
        """Wait until `statistics`, `consumers` or `owner` has caught up, which takes at most two intervals."""
        deadline = self._began + 2 * STATISTICS_INTERVAL_S
        while not is_reported() and self._sleep(min(deadline, time.monotonic() + 1)):
            pass

    def _sleep(self, until: float) -> bool:
        """Return whether it waited at all."""
        remaining = until - time.monotonic() if self._patient else 0
        if remaining > 0:
            time.sleep(remaining)
            self._lists.clear()
        return remaining > 0

    def monitor_read(self, *segments: str, **query: str) -> Any:
        """Read as the monitoring user, who sees all clients. It sees nothing in a vhost where it has no permissions."""
        try:
            found = OperationCalls(unsealed_clients(self.broker).patient).read(*segments, **query)
        except (ForbiddenError, UnauthorisedError):
            found = None
        return self.calls.read(*segments, **query) if found is None else found

    def _reuse(self, what: str, vhost: str, read: Callable[[], Any]) -> Any:
        expires, value = self._lists.get((what, vhost), (0.0, None))
        began = time.monotonic()
        if began >= expires:
            value = read()
            ended = time.monotonic()
            self._lists[what, vhost] = ended + _REUSE_FACTOR * (ended - began), value
        return value


def _by_name(rows: Any) -> dict[str, Record]:
    return {row["name"]: row for row in rows or ()}
