"""Finds queues that look stalled only because Warren itself is reading their messages."""

import numpy as np

from brokers.messages.models import QueueHold
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.stuck_consumers import find_stuck_consumers_per_queue


def find_queues_being_read_by_warren(snapshot: LatestSnapshot) -> frozenset[int]:
    """Find the queues that only appear stalled or stuck because Warren itself is reading their messages.

    Return their row numbers in the snapshot's queue table.
    """
    table = snapshot.table(Kind.QUEUE)
    stalled = np.flatnonzero(table.get_metric_values("consumer_state") == ConsumerState.STALLED).tolist()
    consumers = table.get_metric_values("consumers")
    rows = [row for row in {*stalled, *find_stuck_consumers_per_queue(snapshot)} if consumers[row] <= 1]
    if not rows:
        return frozenset()
    holds = QueueHold.objects.filter(broker_id=snapshot.broker_id, claimed_until_ms__gt=snapshot.at_ms)
    held = set(holds.values_list("vhost", "queue"))
    return frozenset(row for row in rows if (table.objects[row].vhost, table.objects[row].name) in held)
