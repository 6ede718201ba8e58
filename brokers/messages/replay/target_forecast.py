"""For the dry run: which messages a replay would hold back because a target queue is down or full."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TypeVar

from brokers.messages.replay.routes import Route, TargetQueue, describe_down, describe_full
from brokers.messages.replay.target_probe import Room, TargetProbe
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker

Key = TypeVar("Key")


def forecast_held_back(
    broker: Broker, vhost: str, groups: Mapping[Key, tuple[Route, int]], size: float
) -> Counter[tuple[Key, str]]:
    """Count the messages of each group that would not be sent, by reason. Raises BrokerError.

    A group is a route and a number of messages, each of `size` bytes. A full queue with consumers holds nothing back:
    the replay sends as they make room.
    """
    bounded = {queue for route, _ in groups.values() for queue in route.must_have_room if not queue.is_stopped}
    rooms = _measure(broker, vhost, bounded, size)
    held: Counter[tuple[Key, str]] = Counter()
    for key, (route, count) in groups.items():
        down = next((queue for queue in route.queues if queue.is_stopped), None)
        if down is not None:
            held[key, describe_down(down)] = count
            continue
        fitting = {queue: rooms[queue].fitting(count, size) for queue in route.must_have_room if queue in rooms}
        if not fitting:
            continue
        fullest = min(fitting, key=fitting.__getitem__)
        held[key, describe_full(fullest)] = count - fitting[fullest]
        for queue in fitting:
            rooms[queue].take(fitting[fullest], size)
    return +held


def _measure(broker: Broker, vhost: str, queues: set[TargetQueue], size: float) -> dict[TargetQueue, Room]:
    """Return the room of those queues in which it can't grow."""
    if not queues:
        return {}
    with connect(amqp_address(broker, vhost), "Warren: dry run") as connection:
        probe = TargetProbe(broker, vhost, connection)
        rooms = {queue: probe.measure(queue, size) for queue in queues}
    return {queue: room for queue, room in rooms.items() if not room.may_grow}
