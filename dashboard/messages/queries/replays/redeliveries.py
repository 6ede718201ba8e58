"""Warns that acting on some of a quorum queue's messages uses up redeliveries of the others."""

from brokers.messages.reading.queues.counts import fetch_live_counts
from brokers.messages.reading.queues.descriptions import describe_redelivery_cost
from brokers.messages.reading.read_decision import decide_read
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

_UNKNOWN = "Warren could not check whether this action uses up redeliveries of the queue’s other messages."


def fetch_redelivery_warning(broker: Broker, vhost: str, queue: str, removed_count: int = 0) -> str:
    """Return the warning for an action that removes `removed_count` messages, or "" if no others are affected."""
    try:
        info, plan = decide_read(broker, vhost, queue, 1, allow_policy=True)
    except BrokerError:
        # The error can name the broker's host, which not every user may see.
        return _UNKNOWN
    warning = describe_redelivery_cost(plan, info.facts)
    if not warning:
        return ""
    ready = fetch_live_counts(broker, vhost, queue, info).facts.ready
    return warning if ready is None or ready > removed_count else ""
