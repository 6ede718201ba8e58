"""Saves a user's answers about the protocol of a queue's messages."""

from brokers.messages.models import load_queue_protocol
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Permission


def set_queue_protocol(
    actor: Actor, broker: Broker, vhost: str, queue: str, protocol: str, *, accepts_differences: bool
) -> None:
    """`protocol` is empty to detect it. Raises RefusedError."""
    with act(
        actor,
        "letters.set_protocol",
        needs=None,
        permission=Permission.REPLAY,
        broker=broker,
        vhost=vhost,
        queues=[queue],
        intent={"protocol": protocol or None, "accept_differences": accepts_differences},
    ):
        row = load_queue_protocol(broker.pk, vhost, queue)
        row.save_changes(chosen=protocol, accepts_differences=accepts_differences, question="")
