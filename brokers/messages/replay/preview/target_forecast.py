"""Predicts which messages a replay would hold back because a target queue is down or full."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TypeVar

from brokers.messages.replay.routing.routes import Route, TargetQueue, describe_full_queue, describe_unavailable_queue
from brokers.messages.replay.sending.target_probe import FreeSpace, TargetQueueInspector
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

Key = TypeVar("Key")


def forecast_unsendable_messages(
    broker: Broker, vhost: str, groups: Mapping[Key, tuple[Route, int]], size: float
) -> Counter[tuple[Key, str]]:
    """Predict how many messages a replay would skip because a target queue is down or full.

    `groups` maps a key of the caller's choice to a route and its number of messages. `size` is the average message size
    in bytes. The result counts the skipped messages by (key, reason).

    A full queue that has consumers causes no skips, because the replay would wait for it to drain. Raises BrokerError.
    """
    bounded = {
        queue for route, _ in groups.values() for queue in route.queues_needing_capacity_check if not queue.is_stopped
    }
    rooms = _measure_free_space(broker, vhost, bounded, size)
    held: Counter[tuple[Key, str]] = Counter()
    for key, (route, count) in groups.items():
        down = next((queue for queue in route.queues if queue.is_stopped), None)
        if down is not None:
            held[key, describe_unavailable_queue(down)] = count
            continue
        fitting = {
            queue: rooms[queue].count_messages_that_fit(count, size)
            for queue in route.queues_needing_capacity_check
            if queue in rooms
        }
        if not fitting:
            continue
        fullest = min(fitting, key=fitting.__getitem__)
        held[key, describe_full_queue(fullest)] = count - fitting[fullest]
        for queue in fitting:
            rooms[queue].reserve(fitting[fullest], size)
    return +held


def _measure_free_space(
    broker: Broker, vhost: str, queues: set[TargetQueue], size: float
) -> dict[TargetQueue, FreeSpace]:
    """Return the free space of each queue that has no consumers."""
    if not queues:
        return {}
    with connect(get_amqp_address(broker, vhost), "Warren: dry run") as connection:
        probe = TargetQueueInspector(broker, vhost, connection)
        rooms = {queue: probe.measure_free_space(queue, size) for queue in queues}
    return {queue: room for queue, room in rooms.items() if not room.may_grow}
