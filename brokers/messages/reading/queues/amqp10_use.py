"""Detects AMQP 1.0 applications. Warren reads their messages over AMQP 0-9-1, which lacks some of their fields."""

from collections.abc import Collection
from typing import Final

import msgspec

from brokers.access.usage.models import Observation
from brokers.access.usage.operations import UsageOperation
from brokers.core import clock
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.registry.details import NodeDetail
from brokers.registry.models import BrokerObject
from brokers.registry.stored_details import load_queue_details

LOST_FIELDS: Final = (
    "AMQP 1.0 messages lose `subject`, `to`, `absolute-expiry-time`, `group-sequence`, `reply-to-group-id`, the footer "
    "and `x-…` application properties. Other values can change: annotations, a `message-id` or `correlation-id` that "
    "isn’t text, timestamps, `symbol` and `ulong` values, and multiple data sections."
)
REMEDY: Final = "To keep these fields, move the messages with an AMQP 1.0 shovel."
WARNING: Final = f"{LOST_FIELDS} Undo can’t restore any of this. {REMEDY}"
_RECENT_MS: Final = 7 * clock.DAY_MS


def has_amqp10_clients(broker_id: int, vhost: str, queue: str, sources: Collection[str] = ()) -> bool:
    """Return whether polls have seen such clients on a queue, on `sources`, or on the queues that dead-letter to it."""
    own = load_queue_details(broker_id, vhost, [queue])
    names = {derive_work_queue_name(queue), *sources}.union(*(one.all_source_queues.names for one in own))
    upstream = load_queue_details(broker_id, vhost, names - {queue})
    if any(one.has_amqp10_consumers for one in own + upstream):
        return True
    # An AMQP 0-9-1 consumer gets the same conversion as Warren. RabbitMQ doesn't list publishers by queue.
    consumed = [one for one in upstream if not one.waits] or own
    has_known_consumers = bool(consumed) and all(one.last_clients for one in consumed)
    return not has_known_consumers and _has_amqp10_connections(broker_id, vhost)


def describe_amqp10_loss(broker_id: int, vhost: str, queue: str) -> str:
    return WARNING if has_amqp10_clients(broker_id, vhost, queue) else ""


def stores_amqp10(version: str) -> bool:
    """Before 4.0, a plugin converts each message to AMQP 0-9-1 when it is published."""
    return not version.startswith("3.")


def _has_amqp10_connections(broker_id: int, vhost: str) -> bool:
    seen = Observation.objects.filter(broker=broker_id, vhost=vhost, operation=UsageOperation.CONNECT, name="AMQP 1.0")
    recent = seen.filter(last_ms__gt=clock.now_ms() - _RECENT_MS).exclude(client__startswith="Warren: ")
    if not recent.exists():
        return False
    nodes = BrokerObject.objects.filter(broker=broker_id, kind=Kind.NODE.value).values_list("detail", flat=True)
    versions = [msgspec.json.decode(bytes(one) or b"{}", type=NodeDetail).rabbitmq_version for one in nodes]
    return any(stores_amqp10(version) for version in versions if version)
