"""What a collecting job keeps between turns, so that a turn costs the broker few requests."""

import logging
import math
import sys
from dataclasses import dataclass
from typing import Final

from brokers.core import clock
from brokers.messages.follow.collecting.clients import CONNECTION_NAME, BrokerClients
from brokers.messages.ledger.redeliveries import RedeliveryTracker, fetch_last_restart_ms
from brokers.messages.reading.queues.facts import QueueInfo, fetch_reported_queue_info
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Each vhost needs its own connection, and hosted brokers allow few.
_MAX_CONNECTIONS: Final = 3
_POLICIES_MS: Final = 2_000
_UPTIME_S: Final = 5.0


@dataclass(slots=True)
class QueueMemo:
    """What earlier turns learned about a queue. A turn that fails discards it."""

    info: QueueInfo | None = None
    checked_at: float = -math.inf
    collected_at: float = -math.inf
    # Kept until the queue is drained, because each stored message can come back only once.
    tracker: RedeliveryTracker | None = None
    tracked_ms: int = 0


class Session:
    def __init__(self, broker: Broker, connection_name: str = CONNECTION_NAME) -> None:
        self.broker = broker
        self.clients = BrokerClients(broker)
        self._connection_name = connection_name
        # By the ID of the `CollectedQueue`.
        self.memos: dict[int, QueueMemo] = {}
        # By vhost, least recently used first.
        self.connections: dict[str, Connection] = {}
        self.next_quiet_queue = 0
        self._sibling: QueueInfo | None = None
        self._sibling_ms = 0
        self._restarted_ms: int | None = None
        self._uptime_fetched_at = -math.inf

    def connect(self, vhost: str) -> Connection:
        """Return the vhost's connection, and open it if necessary. Raises BrokerError."""
        connection = self.connections.pop(vhost, None)
        if connection is None:
            if len(self.connections) >= _MAX_CONNECTIONS:
                self.disconnect(next(iter(self.connections)))
            properties = self.clients.announce_queues(vhost) if self._connection_name == CONNECTION_NAME else ()
            connection = connect(get_amqp_address(self.broker, vhost), self._connection_name, properties=properties)
            self._uptime_fetched_at = -math.inf
        self.connections[vhost] = connection
        return connection

    def disconnect(self, vhost: str) -> None:
        if connection := self.connections.pop(vhost, None):
            connection.close()

    def close(self) -> None:
        for vhost in list(self.connections):
            self.disconnect(vhost)

    def send_heartbeats(self) -> None:
        for vhost, connection in list(self.connections.items()):
            try:
                connection.process_events(0)
            except BrokerError as error:
                logger.info("Lost an idle connection to %s: %s", self.broker.name, error.detail)
                self.disconnect(vhost)

    def fetch_counts(self, vhost: str, queue: str) -> tuple[int, int]:
        """Return the live numbers of ready messages and consumers. Raises BrokerError."""
        return self.connect(vhost).get_request_channel().fetch_queue_counts(queue.encode())

    def fetch_queue_info(self, vhost: str, queue: str, changed_ms: int = 0) -> QueueInfo:
        """Reuse the vhost's policies if they were just fetched, and after `changed_ms`. Raises BrokerError."""
        now_ms = clock.now_ms()
        is_recent = max(changed_ms, now_ms - _POLICIES_MS) < self._sibling_ms <= now_ms
        if is_recent and self._sibling and self._sibling.record.vhost == vhost:
            return fetch_reported_queue_info(self.broker, vhost, queue, sys.maxsize, self._sibling)
        self._sibling = fetch_reported_queue_info(self.broker, vhost, queue, sys.maxsize)
        self._sibling_ms = now_ms
        return self._sibling

    def fetch_last_restart_ms(self) -> int | None:
        if clock.monotonic() - self._uptime_fetched_at > _UPTIME_S:
            self._restarted_ms = fetch_last_restart_ms(self.broker)
            self._uptime_fetched_at = clock.monotonic()
        return self._restarted_ms
