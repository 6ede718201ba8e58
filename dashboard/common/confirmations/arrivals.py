"""Detects queues that will have more messages by the time the user confirms an action."""

from typing import Final

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from dashboard.common.confirmations.preview import DestructiveAction, Preview

# These actions take only the messages that were counted, so new messages don't invalidate their confirmation.
_FIXED_COUNT: Final = frozenset({DestructiveAction.DELETE_DEAD_LETTERS, DestructiveAction.REPLAY})


def is_receiving_messages(preview: Preview) -> bool:
    """Return whether a queue that would lose messages was receiving new ones at the last poll."""
    queues = {(loss.broker, loss.vhost, loss.name) for loss in preview.losses if loss.kind == "queue"}
    if not queues or preview.kind in _FIXED_COUNT:
        return False
    for broker in preview.brokers:
        if (snapshot := get_latest_snapshot(broker.pk)) is None:
            continue
        # The publish rate excludes dead-lettered messages.
        published, growth = (get_metric_column(snapshot, Kind.QUEUE, name) for name in ("publish_rate", "growth"))
        rows = zip(snapshot.table(Kind.QUEUE).objects, (published > 0) | (growth > 0), strict=True)
        if any(is_receiving and (broker.name, queue.vhost, queue.name) in queues for queue, is_receiving in rows):
            return True
    return False
