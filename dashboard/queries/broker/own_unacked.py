"""Unacked messages that are Warren's own: a peek, a dry run or a replay holds messages while it reads them."""

from __future__ import annotations

from collections import Counter

import numpy as np

from brokers.messages.models import QueueHold
from brokers.series.metrics import Kind
from dashboard.queries.figures.facts import BrokerFacts


def unacked_while_reading(facts: BrokerFacts, now_ms: int) -> Counter[str]:
    """Return by vhost the unacked messages of the queues that Warren is reading."""
    holds = QueueHold.objects.filter(broker_id=facts.id, claimed_until_ms__gt=now_ms)
    held, counts = set(holds.values_list("vhost", "queue")), Counter[str]()
    if held and facts.snapshot is not None and facts.fresh:
        table = facts.snapshot.table(Kind.QUEUE)
        unacked = table.column("unacked")
        for row in np.flatnonzero(unacked > 0).tolist():
            queue = table.objects[row]
            if (queue.vhost, queue.name) in held:
                counts[queue.vhost] += int(unacked[row])
    return counts
