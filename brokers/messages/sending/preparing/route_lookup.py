"""Applies a replay's routing rules outside a replay job."""

from collections import Counter
from collections.abc import Iterable

from brokers.messages.content.reading import load_content_reader
from brokers.messages.content.source.claims import Address
from brokers.messages.errors import ReplayError
from brokers.messages.ledger.spec import HOLD_NONE, ReplaySpec, Spec, Target
from brokers.messages.sending.preparing.outgoing import MessagePreparer
from brokers.messages.sending.preparing.preparation import build_message_preparer
from brokers.messages.sending.routing.exchanges import OnDeclare, TargetExchanges
from brokers.messages.sending.routing.origin import load_source_finder
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology, get_possibly_stale_topology


def count_by_source_queue(
    broker: Broker, vhost: str, queue: str, messages: Iterable[tuple[Delivery, int]], *, is_archive: bool = False
) -> Counter[str]:
    """Sum up (message, count) pairs. An unknown or contradicted source is "". Raises BrokerError."""
    spec = ReplaySpec(vhost, queue, target=Target("own_queue"), from_archive=is_archive)
    preparer = MessagePreparer(
        spec.target,
        "",
        hold_after=HOLD_NONE,
        impersonates=False,
        sources=load_source_finder(broker, spec, get_possibly_stale_topology(broker, vhost)),
        reader=load_content_reader(queue),
    )
    counts: Counter[str] = Counter()
    for message, count in messages:
        source = preparer.prepare(message, "").source
        counts["" if source.has_conflict else source.queue] += count
    return counts


def set_up_route(broker: Broker, spec: Spec, message: Delivery, on_declare: OnDeclare) -> Address:
    """Return where a replay within the vhost would publish a message, declaring what that route needs.

    Raises BrokerError, or ReplayError if the replay would hold the message.
    """
    topology = fetch_topology(broker, spec.vhost)
    with connect(get_amqp_address(broker, spec.vhost), "Warren: set up route") as connection:
        exchanges = TargetExchanges(connection, topology, on_declare)
        preparer = build_message_preparer(spec, broker, load_source_finder(broker, spec, topology), exchanges)
        outgoing = preparer.prepare(message, "")
        if outgoing.held:
            raise ReplayError(outgoing.held)
        destination = outgoing.destination
        if destination.is_own_route and not exchanges.set_up_route(destination):
            raise ReplayError("The message was not routed to any queue. Check the target.")
    return outgoing.exchange, outgoing.routing_key
