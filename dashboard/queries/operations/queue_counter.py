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
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, ServerSideError, UnauthorisedError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Record
from brokers.registry.connections import acting_client, amqp_address, unsealed_clients
from brokers.registry.models import Broker

# RabbitMQ's default interval, and a little more.
STATISTICS_INTERVAL_S: Final = 5.5
_TOTALS: Final = {"disable_stats": "true", "enable_queue_totals": "true"}
_COLUMNS: Final = "name,consumers,messages,messages_ready,messages_unacknowledged,message_bytes_ready"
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
        self._is_cluster: bool | None = None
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

        def read() -> dict[str, Record]:
            # The list with totals leaves out a classic queue whose node is down [measured on 4.0].
            every = _by_name(self.monitor_read("queues", vhost, disable_stats="true"))
            down: dict[str, Record] = {name: {**queue, "state": "down"} for name, queue in every.items()}
            return down | _by_name(self.monitor_read("queues", vhost, **_TOTALS))

        queues: dict[str, Record] = self._reuse("totals", vhost, read)
        return queues

    def is_cluster(self) -> bool:
        """Return whether the broker may have more than one node."""
        if self._is_cluster is None:
            try:
                self._is_cluster = len(self.monitor_read("nodes", columns="name") or ()) != 1
            except (ForbiddenError, UnauthorisedError):
                self._is_cluster = True
        return self._is_cluster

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
        try:
            record: Record | None = self.calls.read("queues", vhost, name, **_TOTALS)
        except ServerSideError:
            record = None
        if record is None:
            # For a queue whose node is down, 3.10 returns 404 and 4.0 returns 500. Only the list has it.
            return self.queues(vhost).get(name)
        if "messages_ready" in record or record.get("type") == "stream":
            return record
        # 3.10 has totals only in the list.
        if name not in self.queues(vhost):
            self._lists.clear()
        return {**record, **self.queues(vhost).get(name, {})}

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
        totals = queue
        if kind != "classic":
            must_be_new = ready is None or (with_unacked and consumers != 0)
            totals, has_waited = self._quorum_totals(queue, ready if with_unacked else None, must_be_new=must_be_new)
            if has_waited:
                ready, consumers = self._declare_passively(queue)
        total, listed_ready, unacked = (totals.get(f"messages{part}") for part in ("", "_ready", "_unacknowledged"))
        dead_lettering = max(0, (total or 0) - (listed_ready or 0) - (unacked or 0))
        if ready is not None:
            return QueueCount(ready, unacked, consumers, dead_lettering)
        consumers = self.statistics(vhost).get(name, {}).get("consumers")
        # A quorum queue's totals are 0 until its first statistics.
        is_known = kind == "classic" or self._patient or total
        return QueueCount(listed_ready if is_known else None, unacked, consumers, dead_lettering, kind == "classic")

    def _quorum_totals(self, queue: Record, ready: int | None, *, must_be_new: bool) -> tuple[Record, bool]:
        """Return a quorum queue's totals, and whether it waited. They are current if they agree with `ready`."""
        vhost, name = queue["vhost"], queue["name"]

        def is_current(totals: Record) -> bool:
            return not must_be_new and ready in {None, totals.get("messages_ready")}

        # Only the leader's node has totals. Every other node returns 0.
        if not queue.get("messages") and self.is_cluster():
            has_waited = self.wait_until(lambda: is_current(self.statistics(vhost).get(name, {})))
            return self.statistics(vhost).get(name, {}), has_waited
        if not is_current(queue) and self._sleep(self._began + STATISTICS_INTERVAL_S):
            return self._quorum_totals(self.queue(vhost, name) or queue, ready, must_be_new=must_be_new)[0], True
        return queue, False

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

    def wait_until(self, is_reported: Callable[[], bool]) -> bool:
        """Wait at most two intervals for `statistics`, `consumers` or `owner` to catch up. Return whether it waited."""
        deadline, has_waited = self._began + 2 * STATISTICS_INTERVAL_S, False
        while not is_reported() and self._sleep(min(deadline, time.monotonic() + 1)):
            has_waited = True
        return has_waited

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
