"""Gets current message counts for queues that are about to be purged or deleted.

The management API's statistics are up to five seconds old, so the counts come from a passive AMQP queue declare if
possible. Messages in a stream and unacked messages in a quorum queue can only be counted from the statistics.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Final, Self

import msgspec

from brokers.core import clock
from brokers.messages.followed.give_way import suspend_auto_scans, suspend_collecting
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, ServerSideError, UnauthorizedError
from brokers.rabbitmq.management.decoding import decode_list
from brokers.rabbitmq.management.structs import ApiStruct, Queue
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Record
from brokers.registry.connections import get_amqp_address, get_http_clients_or_raise, get_management_user_client
from brokers.registry.models import Broker

# Slightly longer than RabbitMQ's default statistics interval.
STATISTICS_INTERVAL_S: Final = 5.5
_TOTALS: Final = {"disable_stats": "true", "enable_queue_totals": "true"}
_COLUMNS: Final = "name,consumers,messages,messages_ready,messages_unacknowledged,message_bytes_ready"
# A list is cached for this multiple of the time it took to fetch, so that large bulk actions take linear time.
_REUSE_FACTOR: Final = 10
# For more objects than this, one list of the vhost is faster than a request for each.
READ_SINGLY: Final = 20
# A size that is estimated from older statistics is multiplied by this.
_MARGIN: Final = 2


@dataclass(frozen=True, slots=True)
class QueueCount:
    """A queue's counts, with None if unknown. Without `is_live`, `ready` is from statistics a few seconds old."""

    ready: int | None
    unacked: int | None
    consumers: int | None
    # Rejected or expired, and held until their target confirms them (at-least-once dead lettering).
    dead_lettering: int = 0
    is_live: bool = True

    @property
    def total(self) -> int | None:
        """The total number of messages in the queue, or None if unknown."""
        return None if self.ready is None or self.unacked is None else self.ready + self.unacked + self.dead_lettering


class QueueCounter:
    """Counts the messages in a broker's queues, using at most one AMQP connection at a time.

    RabbitMQ refreshes its statistics only every few seconds. With `patient=True`, the counter waits for a refresh if
    necessary, and all queues share that one wait.

    Methods raise BrokerError if a management API request fails.
    """

    def __init__(self, broker: Broker, *, patient: bool = False) -> None:
        self.broker = broker
        self.calls = OperationCalls(get_management_user_client(broker))
        self._patient, self._began = patient, clock.monotonic()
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
        if self._connection is not None:
            self._connection.close()
        self._connection = self._channel = self._vhost = None

    def get_queues(self, vhost: str) -> dict[str, Record]:
        """Return a vhost's queues, including their message counts, keyed by queue name."""

        def fetch_queues() -> dict[str, Record]:
            # The list with totals omits classic queues whose node is down (observed on 4.0).
            every = _index_by_name(self.call_api_as_monitoring_user("queues", vhost, disable_stats="true"))
            down: dict[str, Record] = {name: {**queue, "state": "down"} for name, queue in every.items()}
            return down | _index_by_name(self.call_api_as_monitoring_user("queues", vhost, **_TOTALS))

        queues: dict[str, Record] = self._get_cached_or_fetch_list("totals", vhost, fetch_queues)
        return queues

    def list_queue_settings(self, vhost: str) -> list[Record]:
        """Return a vhost's queues without their message counts, which cost the broker as much again."""
        fetch = partial(self.call_api_as_monitoring_user, "queues", vhost, disable_stats="true")
        return list(self._get_cached_or_fetch_list("settings", vhost, fetch) or ())

    def decode_queue_settings(self, vhost: str) -> dict[str, Queue]:
        return {one.name: one for one in decode_list(msgspec.json.encode(self.list_queue_settings(vhost)), Queue)}

    def iter_queues(self, vhost: str, names: Collection[str]) -> Iterator[Record]:
        """Yield those of the named queues that exist, including their message counts."""
        needs_list = len(names) > READ_SINGLY or not UNNAMEABLE.isdisjoint(names)
        listed = self.get_queues(vhost) if needs_list else {}
        for name in names:
            if (queue := listed.get(name) or self.fetch_queue(vhost, name)) is not None:
                yield queue

    @cached_property
    def is_cluster(self) -> bool:
        """Whether the broker has several nodes, assuming that it does if Warren may not list them."""
        try:
            return len(self.call_api_as_monitoring_user("nodes", columns="name") or ()) != 1
        except ForbiddenError, UnauthorizedError:
            return True

    def get_statistics(self, vhost: str) -> dict[str, Record]:
        """Return the statistics of a vhost's queues, keyed by queue name."""
        rows: dict[str, Record] = self._get_cached_or_fetch_list(
            "statistics",
            vhost,
            lambda: _index_by_name(self.call_api_as_monitoring_user("queues", vhost, columns=_COLUMNS)),
        )
        return rows

    def list_connections(self) -> list[Record]:
        """Return the name, vhost and client properties of each connection."""
        columns = "name,vhost,client_properties"
        return list(
            self._get_cached_or_fetch_list(
                "connections", "", lambda: self.call_api_as_monitoring_user("connections", columns=columns) or ()
            )
        )

    def get_consumer_connections(self, vhost: str) -> dict[str, list[str]]:
        """Map each queue to the connection names of its consumers. A name that isn't reported yet is empty."""

        def fetch_consumers() -> dict[str, list[str]]:
            by_queue = defaultdict(list)
            for row in self.call_api_as_monitoring_user("consumers", vhost) or ():
                by_queue[row["queue"]["name"]].append((row.get("channel_details") or {}).get("connection_name", ""))
            return by_queue

        connections: dict[str, list[str]] = self._get_cached_or_fetch_list("consumers", vhost, fetch_consumers)
        return connections

    def get_queue_owner_connection(self, vhost: str, name: str) -> str:
        """Return the connection that owns an exclusive queue, or "" if RabbitMQ has not reported it yet."""
        if not self._owners.get((vhost, name)):
            record = self.call_api_as_monitoring_user("queues", vhost, name, columns="owner_pid_details") or {}
            self._owners[vhost, name] = (record.get("owner_pid_details") or {}).get("name", "")
        return self._owners[vhost, name]

    def fetch_queue(self, vhost: str, name: str) -> Record | None:
        """Return a queue's API record, including its message counts, or None if the queue doesn't exist."""
        try:
            record: Record | None = self.calls.fetch_json("queues", vhost, name, **_TOTALS)
        except ServerSideError:
            record = None
        if record is None:
            # For a queue whose node is down, 3.10 returns 404 and 4.0 returns 500. Only the list has it.
            return self.get_queues(vhost).get(name)
        if "messages_ready" in record or record.get("type") == "stream":
            return record
        # 3.10 has totals only in the list.
        if name not in self.get_queues(vhost):
            self._lists.clear()
        return {**record, **self.get_queues(vhost).get(name, {})}

    def count_messages(self, queue: Record, *, with_unacked: bool = True) -> QueueCount:
        """Count a queue's messages and consumers.

        `queue` must be a record that was just fetched from the management API. Pass `with_unacked=False` if the count
        of unacked messages doesn't need to be up to date.
        """
        vhost, name, kind = queue["vhost"], queue["name"], queue.get("type", "classic")
        if queue.get("state") in {"down", "crashed", "stopped", "minority"}:
            return QueueCount(None, None, None)
        suspend_collecting(self.broker.pk, vhost, name)
        was_scanned = suspend_auto_scans(self.broker.pk, vhost, name)
        ready, consumers = self._fetch_counts_by_passive_declare(queue)
        if kind == "stream":
            self.wait_until(lambda: False)
            listed = self.get_statistics(vhost).get(name, {})
            return QueueCount(listed.get("messages"), 0, listed.get("consumers", consumers), is_live=False)
        totals = queue
        if kind != "classic":
            must_be_new = ready is None or (with_unacked and consumers != 0)
            totals, has_waited = self._get_quorum_queue_message_counts(
                queue, ready if with_unacked else None, must_be_new=must_be_new
            )
            if has_waited:
                ready, consumers = self._fetch_counts_by_passive_declare(queue)
        total, listed_ready, unacked = (totals.get(f"messages{part}") for part in ("", "_ready", "_unacknowledged"))
        dead_lettering = max(0, (total or 0) - (listed_ready or 0) - (unacked or 0))
        if ready is not None:
            if was_scanned and unacked and not consumers:
                # The totals are from before the automatic scan requeued its messages.
                unacked = max(0, min(unacked, unacked + (listed_ready or 0) - ready))
            return QueueCount(ready, unacked, consumers, dead_lettering)
        consumers = self.get_statistics(vhost).get(name, {}).get("consumers")
        # A quorum queue's totals are 0 until its first statistics.
        is_known = kind == "classic" or self._patient or total
        return QueueCount(listed_ready if is_known else None, unacked, consumers, dead_lettering, kind == "classic")

    def count_ready_messages(self, queue: Record) -> int | None:
        """Count a queue's ready messages without waiting, or return None if they are unknown.

        If `queue` comes from `fetch_queue` or `get_queues`, its totals are the fallback.
        """
        is_listed_live = queue.get("type") == "classic" and "messages_ready" in queue
        ready = None if is_listed_live else self._fetch_counts_by_passive_declare(queue)[0]
        return queue.get("messages_ready") if ready is None else ready

    def _get_quorum_queue_message_counts(
        self, queue: Record, ready: int | None, *, must_be_new: bool
    ) -> tuple[Record, bool]:
        """Return a quorum queue's message counts, and whether this method had to wait for them.

        The counts come from RabbitMQ's statistics, which lag behind. To get fresh counts, wait until the statistics
        agree with `ready`, the current number of ready messages.
        """
        vhost, name = queue["vhost"], queue["name"]

        def is_current(totals: Record) -> bool:
            return not must_be_new and ready in {None, totals.get("messages_ready")}

        # Only the leader's node has totals. Every other node returns 0.
        if not queue.get("messages") and self.is_cluster:
            has_waited = self.wait_until(lambda: is_current(self.get_statistics(vhost).get(name, {})))
            return self.get_statistics(vhost).get(name, {}), has_waited
        if not is_current(queue) and self._sleep_until(self._began + STATISTICS_INTERVAL_S):
            return self._get_quorum_queue_message_counts(
                self.fetch_queue(vhost, name) or queue, ready, must_be_new=must_be_new
            )[0], True
        return queue, False

    def get_channel(self, vhost: str) -> Channel | None:
        """Return an open channel, or None if Warren can't reach this vhost over AMQP."""
        try:
            if self._vhost != vhost:
                self.close()
                self._vhost = vhost
                self._connection = connect(get_amqp_address(self.broker, vhost), "Warren: count messages")
            if self._connection is not None and (self._channel is None or self._channel.error is not None):
                self._channel = self._connection.channel()
        except BrokerError:
            # Fall back to the management API, whose counts are marked as not live.
            self.close()
            self._vhost = vhost
        return self._channel

    def _fetch_counts_by_passive_declare(self, queue: Record) -> tuple[int, int] | tuple[None, None]:
        # Only its own connection may declare an exclusive queue.
        channel = None if queue.get("exclusive") else self.get_channel(queue["vhost"])
        try:
            return (None, None) if channel is None else channel.fetch_queue_counts(queue["name"].encode())
        except BrokerError:
            return None, None

    def wait_until(self, is_reported: Callable[[], bool]) -> bool:
        """Wait until `is_reported()` is true, and return whether any waiting took place.

        Give up when RabbitMQ has had time to refresh its statistics twice.
        """
        deadline, has_waited = self._began + 2 * STATISTICS_INTERVAL_S, False
        while not is_reported() and self._sleep_until(min(deadline, clock.monotonic() + 1)):
            has_waited = True
        return has_waited

    def _sleep_until(self, until: float) -> bool:
        """Sleep until the given time, unless waiting is disabled. Return whether any sleeping took place."""
        remaining = until - clock.monotonic() if self._patient else 0
        if remaining > 0:
            clock.sleep(remaining)
            self._lists.clear()
        return remaining > 0

    def call_api_as_monitoring_user(self, *segments: str, **query: str) -> Any:
        """Query the management API as the monitoring user, who can see all client connections.

        If the monitoring user has no permissions in the vhost, retry as the management user.
        """
        try:
            found = OperationCalls(get_http_clients_or_raise(self.broker).patient).fetch_json(*segments, **query)
        except ForbiddenError, UnauthorizedError:
            found = None
        return self.calls.fetch_json(*segments, **query) if found is None else found

    def fetch_version(self) -> str:
        """Return the broker's RabbitMQ version, even if the management user may not use the management API."""
        overview = self.call_api_as_monitoring_user("overview", disable_stats="true", columns="rabbitmq_version") or {}
        return str(overview.get("rabbitmq_version", ""))

    def fetch_objects[S: ApiStruct](self, kind: type[S], *segments: str) -> list[S]:
        """Fetch a list without statistics, which makes it current. The list of a missing vhost is empty."""
        rows = self.call_api_as_monitoring_user(*segments, disable_stats="true") or ()
        return decode_list(msgspec.json.encode(rows), kind)

    def _get_cached_or_fetch_list(self, what: str, vhost: str, read: Callable[[], Any]) -> Any:
        expires, value = self._lists.get((what, vhost), (0.0, None))
        began = clock.monotonic()
        if began >= expires:
            value = read()
            ended = clock.monotonic()
            self._lists[what, vhost] = ended + _REUSE_FACTOR * (ended - began), value
        return value


def estimate_ready_bytes(statistics: Record, ready: int) -> int | None:
    """Return a cautious estimate of the size of a queue's `ready` messages, or None if none were measured yet."""
    size, counted = statistics.get("message_bytes_ready"), statistics.get("messages_ready")
    if not ready or (size == 0 and counted == ready):
        return 0
    if not size or not counted:
        return None
    return int(size) if counted == ready else math.ceil(_MARGIN * size * ready / counted)


def _index_by_name(rows: Any) -> dict[str, Record]:
    return {row["name"]: row for row in rows or ()}
