"""Enables and disables a broker's event listener."""

import secrets
from typing import Final

from brokers.access.usage import coverage
from brokers.access.usage.models import UsageState
from brokers.access.usage.operations import LISTENER_SOURCES
from brokers.registry.models import Broker

DISABLED: Final = "The listener was disabled."


def get_or_create_queue_name(broker: Broker) -> str:
    UsageState.objects.get_or_create(broker=broker)
    UsageState.objects.filter(broker=broker, queue="").update(queue=f"warren.usage.{secrets.token_hex(4)}")
    return UsageState.objects.values_list("queue", flat=True).get(broker=broker)


def enable_listener(broker: Broker, vhost: str = "/") -> None:
    """Enable a broker's event listener. A worker starts it within a few seconds."""
    get_or_create_queue_name(broker)
    UsageState.objects.filter(broker=broker).update(listening=True, vhost=vhost, errors={}, retry_ms=0)


def disable_listener(broker: Broker) -> None:
    """Keep the recorded data. A running listener stops and deletes its queue. Otherwise, the queue expires."""
    UsageState.objects.filter(broker=broker).update(listening=False, errors={})
    for source in LISTENER_SOURCES:
        coverage.mark_data_source_stopped(broker.pk, source, DISABLED)
