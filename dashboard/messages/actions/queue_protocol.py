"""Saves a user's answers about the protocol of a queue's messages."""

from brokers.messages.models import load_queue_protocol
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.rights import Permission
from dashboard.messages.actions.queue_audit import act_on_queue


def set_queue_protocol(
    actor: Actor, broker: Broker, vhost: str, queue: str, protocol: str, *, accepts_differences: bool
) -> None:
    """`protocol` is empty to detect it. Raises RefusedError."""
    intent = {"protocol": protocol or None, "accept_differences": accepts_differences}
    with act_on_queue(actor, "letters.set_protocol", Permission.REPLAY, broker, vhost, queue, intent):
        row = load_queue_protocol(broker.pk, vhost, queue)
        row.save_changes(chosen=protocol, accepts_differences=accepts_differences, question="")
