"""Applies a replay's routing rules outside a replay job."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from brokers.messages.content.reading import load_content_reader
from brokers.messages.errors import ReplayError
from brokers.messages.replay.preparing.outgoing import MessagePreparer
from brokers.messages.replay.preparing.preparation import build_message_preparer
from brokers.messages.replay.routing.claims import Address
from brokers.messages.replay.routing.exchanges import TargetExchanges
from brokers.messages.replay.routing.origin import SourceFinder
from brokers.messages.replay.spec import HOLD_NONE, Spec, Target
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology, get_possibly_stale_topology


def count_by_source_queue(
    broker: Broker, vhost: str, queue: str, messages: Iterable[tuple[Delivery, int]]
) -> Counter[str]:
    """Sum up (message, count) pairs. An unknown or contradicted source is "". Raises BrokerError."""
    preparer = MessagePreparer(
        Target("own_queue"),
        "",
        hold_after=HOLD_NONE,
        impersonates=False,
        sources=SourceFinder(queue, get_possibly_stale_topology(broker, vhost)),
        reader=load_content_reader(queue),
    )
    counts: Counter[str] = Counter()
    for message, count in messages:
        source = preparer.prepare(message, "").source
        counts["" if source.has_conflict else source.queue] += count
    return counts


def set_up_route(broker: Broker, spec: Spec, message: Delivery, on_declare: Callable[[str], None]) -> Address:
    """Return where a replay within the vhost would publish a message, declaring a replay exchange if it needs one.

    Raises BrokerError, or ReplayError if the replay would hold the message.
    """
    topology = fetch_topology(broker, spec.vhost)
    with connect(get_amqp_address(broker, spec.vhost), "Warren: set up route") as connection:
        exchanges = TargetExchanges(connection, topology, on_declare)
        preparer = build_message_preparer(spec, broker, SourceFinder(spec.queue, topology), exchanges)
        outgoing = preparer.prepare(message, "")
        if outgoing.held:
            raise ReplayError(outgoing.held)
        destination = outgoing.destination
        if destination.uses_replay_exchange and not exchanges.set_up_replay_exchange(destination.queue):
            raise ReplayError("The message was not routed to any queue. Check the target.")
    return outgoing.exchange, outgoing.routing_key
