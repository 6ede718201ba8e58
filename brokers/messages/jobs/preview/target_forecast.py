"""Predicts which messages a replay would hold back, or pause at, because a target queue is down or full."""

import math
from collections import Counter
from collections.abc import Mapping
from contextlib import closing

from brokers.core.units.plurals import format_message_count
from brokers.messages.content.source.paths import MessagePaths
from brokers.messages.jobs.preview.target_warnings import ASKED_AT_MOST
from brokers.messages.ledger.spec import Spec
from brokers.messages.sending.loop.target_pacer import TargetPacer
from brokers.messages.sending.loop.target_probe import FreeSpace, TargetQueueInspector
from brokers.messages.sending.preparing.routes import (
    Route,
    Routes,
    TargetQueue,
    describe_full_queue,
    describe_unavailable_queue,
)
from brokers.messages.sending.routing.destination import Destination
from brokers.messages.sending.watch.queues import QueueMeter
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import Topology


def forecast_unsendable_messages[Key](
    broker: Broker, vhost: str, groups: Mapping[Key, tuple[Route, int]], size: float, *, is_paced: bool
) -> Counter[tuple[Key, str]]:
    """Predict how many messages a replay would skip because a target queue is down or full.

    `groups` maps a key of the caller's choice to a route and its number of messages. `size` is the average message size
    in bytes. The result counts the skipped messages by (key, reason).

    A full queue causes no skips if it has consumers or the replay `is_paced`, because the replay would wait for it to
    drain. Raises BrokerError.
    """
    bounded = {
        queue for route, _ in groups.values() for queue in route.queues_needing_capacity_check if not queue.is_stopped
    }
    rooms = {} if is_paced else _measure_free_space(broker, vhost, bounded, size)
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


def forecast_pauses(
    spec: Spec, broker: Broker, topology: Topology, targets: Mapping[str, tuple[Destination, int]], size: float
) -> tuple[str, ...]:
    """Return why a paced replay would pause. Raises BrokerError.

    `targets` has each queue's number of messages, and the destination of one. `size` is their average size in bytes.
    """
    queues = Routes(topology).get_route_to_queues(targets.keys() & topology.queues.keys()).queues
    warnings = []
    with closing(QueueMeter(broker, spec.target_vhost, "Warren: dry run")) as meter:
        pacer = TargetPacer(spec, meter, MessagePaths(topology), names_queues=True)
        limited = [queue for queue in queues if pacer.can_lose_messages(queue, targets[queue.name][0])]
        for queue in limited[:ASKED_AT_MOST]:
            destination, count = targets[queue.name]
            room = pacer.measure_free_space(queue, destination, math.ceil(size))
            fitting = room.count_messages_that_fit(count, size)
            if fitting < count and not room.wait_s:
                when = f"after {format_message_count(fitting)}" if fitting else "before it sends to this queue"
                warnings.append(f"The replay would pause {when}. {room.reason}")
    return tuple(warnings)


def _measure_free_space(
    broker: Broker, vhost: str, queues: set[TargetQueue], size: float
) -> dict[TargetQueue, FreeSpace]:
    """Return the free space of each queue that has no consumers."""
    if not queues:
        return {}
    with connect(get_amqp_address(broker, vhost), "Warren: dry run") as connection:
        probe = TargetQueueInspector(broker, vhost, connection)
        rooms = {queue: probe.measure_free_space(queue, size) for queue in queues}
    return {queue: room for queue, room in rooms.items() if not room.wait_s}
