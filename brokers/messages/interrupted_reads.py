"""Finds out whether RabbitMQ has requeued the messages of a read that was interrupted.

That can take minutes if a node or the network has failed. The delivery limit applies at the time of the requeue.
"""

from __future__ import annotations

from typing import Final

from brokers.core import clock
from brokers.messages.facts import fetch_queue_record
from brokers.messages.queue_counts import fetch_queue_counts
from brokers.messages.unacked import STATS_LAG_S
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_amqp_address, get_http_clients
from brokers.registry.models import Broker

# Longer than RabbitMQ's default timeouts for heartbeats, nodes and disconnected consumers.
REQUEUED_WITHIN_MS: Final = 300_000


def may_still_hold_messages(broker: Broker, vhost: str, queue: str) -> bool:
    """Return whether a lost consumer may have unacked messages. Any consumer could be that one. Raises BrokerError."""
    end = clock.monotonic() + STATS_LAG_S
    try:
        record = fetch_queue_record(broker, vhost, queue)
    except NotFoundError:
        return False
    with connect(get_amqp_address(broker, vhost), "Warren: count messages") as connection:
        while True:
            _, consumers = fetch_queue_counts(connection, queue)
            if _is_any_node_down(broker) or clock.monotonic() > end:
                return True
            if not consumers and not record.messages_unacknowledged:
                return False
            clock.sleep(1)
            record = fetch_queue_record(broker, vhost, queue)


def _is_any_node_down(broker: Broker) -> bool:
    client = get_http_clients(broker).patient
    try:
        return not all(node.running for node in Management(client.endpoint, client=client).list_nodes())
    except ForbiddenError:
        # Without the monitoring tag, the queue's own counts have to decide.
        return False
