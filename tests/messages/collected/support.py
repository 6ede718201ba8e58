"""Marks a queue as collected, without running the collector."""

from brokers.messages.followed.models import AutoScanRule, CollectedQueue
from brokers.registry.models import Broker


def mark_collected(broker: Broker, vhost: str, queue: str, **state: object) -> CollectedQueue:
    rule = AutoScanRule.objects.create(
        broker=broker, vhost=vhost, stored_selection={"include": [queue]}, mode="collect"
    )
    return CollectedQueue.objects.create(broker=broker, rule=rule, vhost=vhost, queue=queue, **state)
