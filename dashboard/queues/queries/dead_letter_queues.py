"""Finds the dead-letter queues of a queue."""

from dataclasses import dataclass

import msgspec
import numpy as np

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import decode_queue_detail
from dashboard.common.queues.arrays import get_queue_attribute_columns
from dashboard.common.queues.visible_queue import VisibleQueue


@dataclass(frozen=True, slots=True)
class DeadLetterQueue:
    """A queue that receives another queue's dead letters."""

    name: str
    slot: int


def find_dead_letter_queues(queue: VisibleQueue) -> tuple[DeadLetterQueue, ...]:
    """Return the queues that receive this queue's dead letters, as of the last poll."""
    snapshot, detail = queue.facts.snapshot, queue.detail
    exchange = get_effective_value("dead-letter-exchange", detail.arguments, detail.effective_policy, detail.type)
    if snapshot is None or exchange is None:
        return ()
    table = snapshot.table(Kind.QUEUE)
    # Searching the stored JSON first saves decoding thousands of definitions.
    quoted = msgspec.json.encode(queue.name)
    candidates = (
        table.objects[row] for row in np.flatnonzero(get_queue_attribute_columns(queue.facts.id, table).dead).tolist()
    )
    return tuple(
        DeadLetterQueue(other.name, other.slot)
        for other in candidates
        if other.vhost == queue.vhost
        and quoted in other.detail
        and queue.name in decode_queue_detail(other.detail).dead_letters_of
    )
