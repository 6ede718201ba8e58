"""What looking at the messages of a queue would do, as the list says it."""

from __future__ import annotations

from brokers.messages.look_plan import DEFAULT_LIMIT, FeedingQueue, Method, QueueFacts, delivery_limit, plan
from brokers.messages.look_words import SAFE, words
from brokers.registry.details import QueueDetail
from dashboard import formats
from dashboard.cells import Cell
from dashboard.queries.queues.arrays import BrokerPart

# A peek at a queue of this list is planned for so many messages.
_WANTED = 500


def looking(part: BrokerPart, name: str, detail: QueueDetail) -> Cell:
    """Return the Peek cell, based on the queue's definition. It is `critical` if messages could be lost."""
    if detail.type is None:
        return Cell(text=formats.UNKNOWN, unknown="The queue type is unknown.")
    # Of a cluster with several versions the worst is assumed.
    version = "" if " " in part.version else part.version
    arguments, policy = detail.arguments, detail.effective_policy
    may_be_over = "delivery_limit" in detail.dead_letter_reasons
    facts = QueueFacts(
        version=version,
        queue_type=detail.type,
        wanted=_WANTED,
        delivery_limit=delivery_limit(version, arguments, policy) if detail.type == "quorum" else None,
        limit_fixed="x-delivery-limit" in arguments,
        sources=(FeedingQueue("quorum", DEFAULT_LIMIT),) if may_be_over else (),
        exclusive_queue=detail.exclusive is True,
        state=detail.state or "",
    )
    look = plan(facts)
    warning = words(look, facts, name)
    if look.method is Method.TAKE:
        icon = "critical"
    elif look.method is Method.REFUSE or not version:
        icon = "unknown"
    else:
        icon = "ok" if warning.label == SAFE else "notice"
    return Cell(text=warning.label, state=icon, exact=f"{warning.title} {warning.detail}")
