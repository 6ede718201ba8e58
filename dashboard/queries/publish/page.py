"""What the page that publishes a message says before it sends one, and after."""

from __future__ import annotations

import datetime as dt
import math
from dataclasses import dataclass
from typing import Final

from brokers.messages.publish import Fate, PublishOutcome
from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from brokers.topology.reading import recent_topology
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.queries.queue_page.visible_queue import find_queue

_TITLES: Final = {
    Fate.ROUTED: ("ok", "Published and routed."),
    Fate.UNROUTABLE: ("warning", "Not delivered."),
    Fate.REFUSED: ("critical", "The broker rejected the message."),
    Fate.UNCONFIRMED: ("warning", "Not confirmed. The message may have arrived."),
}


@dataclass(frozen=True, slots=True)
class Outcome:
    """What became of a message: `title` and `detail` are sentences, `tone` names the icon, `to` a queue or exchange."""

    tone: str
    title: str
    detail: str
    to: str
    at: dt.datetime


def receivers(rights: Rights, broker_id: int, vhost: str, queue: str, now_ms: int) -> str:
    """Say who gets a message that is published to a queue, as far as Warren knows."""
    target = find_queue(rights, broker_id, vhost, queue, now_ms)
    if target is None or target.gone_ms is not None:
        return "No queue with this name was found."
    return of_consumers(target.detail.type or "", math.nan if target.stale else target.figure("consumers"))


def queues_reached(broker: Broker, vhost: str, exchange: str, key: str, headers: Table) -> tuple[str, ...] | None:
    """Return the queues that would get a message, None where the broker doesn't tell its bindings, or not in time."""
    try:
        topology = recent_topology(broker, vhost)
    except BrokerError:
        return None
    if exchange not in topology.router:
        return ()
    return tuple(sorted(topology.router.route(exchange, key, headers)))


def of_consumers(queue_type: str, count: float) -> str:
    """Say which of a queue's consumers get a message. `count` NaN: unknown. Pure."""
    if math.isnan(count):
        return "The queue's consumer count is unknown."
    if count == 0:
        return "The queue has no consumers."
    if count == 1:
        return "The queue's consumer will receive the message."
    which = "The" if queue_type == "stream" else "One of the"
    return f"{which} queue's {formats.count(count)} consumers will receive the message."


def outcome(published: PublishOutcome, to: str, now: dt.datetime) -> Outcome:
    """Return what the page says of a message that was sent."""
    tone, title = _TITLES[published.fate]
    return Outcome(tone, title, published.reason, to, now)
