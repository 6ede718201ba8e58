"""Looks up whether a queue is a work queue, for code that knows only the queue's name."""

from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from brokers.registry.selection import is_work_queue


class WorkQueueLookup:
    """Loads each broker's queues on first use. Keep an instance for one request or task."""

    def __init__(self) -> None:
        self._details: dict[int, dict[tuple[str, str], bytes]] = {}

    def is_work_queue(self, broker_id: int, vhost: str, name: str) -> bool:
        """A deleted queue is judged by its last stored settings, and an unknown one by its name."""
        if broker_id not in self._details:
            snapshot = get_latest_snapshot(broker_id)
            queues = snapshot.table(Kind.QUEUE).objects if snapshot else []
            self._details[broker_id] = {(queue.vhost, queue.name): queue.detail for queue in queues}
        details = self._details[broker_id]
        if (vhost, name) not in details:
            stored = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE.value, vhost=vhost, name=name)
            details[vhost, name] = bytes(stored.values_list("detail", flat=True).first() or b"")
        return is_work_queue(name, details[vhost, name])
