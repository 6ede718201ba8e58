"""Lists the consumers that hold messages without acking them."""

import numpy as np

from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.status.details import get_queue_traits


def find_stuck_consumers_per_queue(snapshot: LatestSnapshot) -> dict[int, tuple[str, ...]]:
    """Return the names of each queue's stuck consumers, keyed by the queue's row in the snapshot.

    Queues without unacked messages are omitted. Their consumers can't be stuck now, even if the cached queue details
    still say so. So are failing and looping queues, whose consumers are busy rejecting messages.
    """
    table = snapshot.table(Kind.QUEUE)
    rows = np.flatnonzero(
        (table.get_metric_values("unacked") > 0)
        & (table.get_metric_values("consumers") > 0)
        & ~(table.get_metric_values("failure_state") >= FailureState.REDELIVERY_LOOP)
    ).tolist()
    return {row: names for row in rows if (names := get_queue_traits(table.objects[row]).stuck)}
