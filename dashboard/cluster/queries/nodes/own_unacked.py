"""Counts the unacked messages that Warren itself holds during a peek, dry run or replay."""

from collections import Counter

import numpy as np

from brokers.messages.models import QueueHold
from brokers.metrics.series.metrics import Kind
from dashboard.common.metrics.facts import VisibleBrokerState


def count_messages_held_by_warren(facts: VisibleBrokerState, now_ms: int) -> Counter[str]:
    """Count the unacked messages in the queues that Warren is reading, per vhost."""
    holds = QueueHold.objects.filter(broker_id=facts.id, claimed_until_ms__gt=now_ms)
    held, counts = set(holds.values_list("vhost", "queue")), Counter[str]()
    if held and facts.snapshot is not None and facts.has_fresh_data:
        table = facts.snapshot.table(Kind.QUEUE)
        unacked = table.get_metric_values("unacked")
        for row in np.flatnonzero(unacked > 0).tolist():
            queue = table.objects[row]
            if (queue.vhost, queue.name) in held:
                counts[queue.vhost] += int(unacked[row])
    return counts
