"""The Peek column, which shows how peeking would affect a queue's messages."""

from __future__ import annotations

from brokers.messages.peek_descriptions import SAFE, describe_peek
from brokers.messages.peek_planning import (
    PeekMethod,
)
from brokers.messages.read_decision import decide_from_poll
from brokers.registry.details import QueueDetail
from brokers.text import formats
from dashboard.common.queues.arrays import BrokerQueues
from dashboard.core.cells import Cell


def render_peek_safety_cell(part: BrokerQueues, name: str, detail: QueueDetail, consumers: float = 0) -> Cell:
    """Render how peeking would affect a queue's messages."""
    if detail.type is None:
        return Cell(text=formats.UNKNOWN, unknown="The queue type is unknown.")
    # If a cluster runs several versions, assume the worst case.
    version = "" if " " in part.version else part.version
    consumer_count = int(consumers) if consumers > 0 else 0  # NaN if unknown
    info, plan = decide_from_poll(name, detail, version, consumer_count)
    warning = describe_peek(plan, info.facts, name)
    if plan.method is PeekMethod.ARCHIVE:
        icon = "warning"
    elif plan.method is PeekMethod.REFUSE or not version:
        icon = "unknown"
    else:
        icon = "ok" if warning.label == SAFE else "notice"
    return Cell(text=warning.label, state=icon, exact=f"{warning.title} {warning.detail}")
