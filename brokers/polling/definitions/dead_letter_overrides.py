"""Manual overrides for dead-letter queue detection."""

from typing import Any

import msgspec
from django.db import transaction

from brokers.metrics.series.metrics import Kind
from brokers.registry import slots
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker, BrokerObject, DeadLetterOverride
from brokers.registry.slots import UNDEFINED, ObjectName


def load_broker_overrides(broker: Broker) -> dict[ObjectName, bool]:
    """Return the queues that users marked as dead-letter queues (True) or as ordinary queues (False)."""
    rows = DeadLetterOverride.objects.filter(broker=broker).values_list("vhost", "name", "is_dead_letter_queue")
    return {ObjectName(vhost, name): value for vhost, name, value in rows}


def load_vhost_overrides(broker: Broker | int, vhost: str) -> dict[str, bool]:
    """Return the overrides in one vhost, by queue name."""
    rows = DeadLetterOverride.objects.filter(broker=broker, vhost=vhost)
    return dict(rows.values_list("name", "is_dead_letter_queue"))


@transaction.atomic
def set_override(broker: Broker, vhost: str, name: str, override: bool | None) -> None:
    """Mark a queue as a dead-letter queue or an ordinary queue, or clear the override with None.

    The queue's stored details are also updated, so pages show the change before the next definitions refresh.
    """
    queue: dict[str, Any] = {"broker": broker, "vhost": vhost, "name": name}
    if override is None:
        DeadLetterOverride.objects.filter(**queue).delete()
    else:
        DeadLetterOverride.objects.update_or_create(**queue, defaults={"is_dead_letter_queue": override})
    row = BrokerObject.objects.filter(kind=Kind.QUEUE.value, **queue).first()
    if row is not None and bytes(row.detail) != UNDEFINED:
        detail = decode_queue_detail(bytes(row.detail)).with_dead_letter_override(override)
        slots.save_object_details_and_deletions(
            broker, Kind.QUEUE, {row.slot: msgspec.json.encode(detail, order="deterministic")}, {}
        )
