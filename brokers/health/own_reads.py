"""Queues that only seem stalled or stuck, because Warren holds their messages for a peek, a dry run or a replay."""

from __future__ import annotations

import numpy as np

from brokers.health.queues import stuck_rows
from brokers.lag.state import ConsumerState
from brokers.messages.models import QueueHold
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind


def held_by_warren(snapshot: LatestSnapshot) -> frozenset[int]:
    """Return the rows of the stalled or stuck queues whose only consumer is Warren."""
    table = snapshot.table(Kind.QUEUE)
    stalled = np.flatnonzero(table.column("consumer_state") == ConsumerState.STALLED).tolist()
    consumers = table.column("consumers")
    rows = [row for row in {*stalled, *stuck_rows(snapshot)} if consumers[row] <= 1]
    if not rows:
        return frozenset()
    holds = QueueHold.objects.filter(broker_id=snapshot.broker_id, claimed_until_ms__gt=snapshot.at_ms)
    held = set(holds.values_list("vhost", "queue"))
    return frozenset(row for row in rows if (table.objects[row].vhost, table.objects[row].name) in held)
