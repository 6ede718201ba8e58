"""Finds out whether a broker has had AMQP 1.0 clients."""

from django.db.models import QuerySet

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker


def has_had_amqp10(broker: Broker, *, asks_broker: bool) -> bool:
    """Without `asks_broker`, only the polls decide. They need Prometheus to see a brief connection."""
    row = Broker.objects.filter(pk=broker.pk)
    if row.filter(has_had_amqp10=True).exists():
        return True
    client = get_http_clients(broker).patient
    is_seen = get_amqp10_connections(broker.pk).exists()
    if is_seen or (asks_broker and fetch_has_amqp10_sign_ins(Management(client.endpoint, client=client))):
        row.update(has_had_amqp10=True)
        return True
    return False


def get_amqp10_connections(broker_id: int) -> QuerySet[Observation]:
    """Return what Warren has recorded. Polls miss short connections."""
    seen = Observation.objects.filter(broker=broker_id, operation=UsageOperation.CONNECT, name="AMQP 1.0")
    return seen.exclude(client__startswith="Warren: ")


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
