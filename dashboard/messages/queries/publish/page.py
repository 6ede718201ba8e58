"""Describes who will receive a manually published message, and the result of publishing it."""

import datetime as dt
import math
from dataclasses import dataclass
from typing import Final

from brokers.core.text import formats
from brokers.messages.sending.publishing.publisher import PublishOutcome, PublishStatus
from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from brokers.topology.reading import get_recent_topology
from dashboard.accounts.rights import Rights
from dashboard.common.queues.visible_queue import find_queue

_TITLES: Final = {
    PublishStatus.ROUTED: ("ok", "Published and routed."),
    PublishStatus.UNROUTABLE: ("warning", "Not delivered."),
    PublishStatus.REFUSED: ("critical", "The broker rejected the message."),
    PublishStatus.UNCONFIRMED: ("warning", "Not confirmed. The message may have arrived."),
}


@dataclass(frozen=True, slots=True)
class PublishResult:
    """`tone` determines the icon. `to` is the queue or exchange that the message was published to."""

    tone: str
    title: str
    detail: str
    to: str
    at: dt.datetime


def describe_receiving_consumers(rights: Rights, broker_id: int, vhost: str, queue: str, now_ms: int) -> str:
    target = find_queue(rights, broker_id, vhost, queue, now_ms)
    if target is None or target.gone_ms is not None:
        return "No queue with this name was found."
    return describe_delivery_to_consumers(
        target.detail.type or "", math.nan if target.stale else target.get_metric("consumers")
    )


def find_destination_queues(
    broker: Broker, vhost: str, exchange: str, key: str, headers: Table
) -> tuple[str, ...] | None:
    """Return the queues that a message would be routed to, or None if the bindings are unavailable."""
    try:
        topology = get_recent_topology(broker, vhost)
    except BrokerError:
        return None
    if exchange not in topology.router:
        return ()
    return tuple(sorted(topology.router.find_destination_queues(exchange, key, headers)))


def describe_delivery_to_consumers(queue_type: str, count: float) -> str:
    """`count` is the number of consumers, or NaN if unknown."""
    if math.isnan(count):
        return "The queue's consumer count is unknown."
    if count == 0:
        return "The queue has no consumers."
    if count == 1:
        return "The queue's consumer will receive the message."
    which = "The" if queue_type == "stream" else "One of the"
    return f"{which} queue's {formats.format_count(count)} consumers will receive the message."


def build_publish_result(published: PublishOutcome, to: str, now: dt.datetime) -> PublishResult:
    tone, title = _TITLES[published.fate]
    return PublishResult(tone, title, published.reason, to, now)
