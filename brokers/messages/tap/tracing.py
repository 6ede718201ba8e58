"""Finds out whether tracing is safe on a broker. Warren never enables it.

While a vhost is traced, RabbitMQ converts each message to AMQP 0-9-1, even if nothing listens. That crashes the session
of an AMQP 1.0 client whose message has a UUID property (measured on 4.0 and 4.3).
"""

from typing import Final

from django.db.models import QuerySet

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management

CRASH: Final = (
    "On RabbitMQ 4, tracing crashes the sessions of AMQP 1.0 clients that send or receive certain messages, such as "
    "one with a UUID property. A quorum queue can then drop the message at its delivery limit."
)


def get_amqp10_connections(broker_id: int) -> QuerySet[Observation]:
    """Return what Warren has recorded. Polls miss short connections."""
    return Observation.objects.filter(broker=broker_id, operation=UsageOperation.CONNECT, name="AMQP 1.0")


def fetch_has_amqp10_sign_ins(api: Management) -> bool | None:
    """Return whether any node has accepted an AMQP 1.0 client since it started, or None if that is unknown."""
    try:
        nodes = api.list_nodes()
        rows = [row for node in nodes if node.running for row in api.list_auth_attempts(node.name)]
    except BrokerError:
        return None
    if any(row.protocol == "amqp10" and row.auth_attempts != row.auth_attempts_failed for row in rows):
        return True
    # Warren's own requests are sign-ins, so an empty list means that nothing is counted.
    return False if rows and all(node.running for node in nodes) else None
