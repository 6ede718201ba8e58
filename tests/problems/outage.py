"""A node outage that affects queues in two vhosts."""

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from tests.problems.support import queue_without_consumers
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue


def store_node_outage(**broker_fields: str) -> Broker:
    """Store a poll with a down node, 12 queues on that node, and one unrelated problem."""
    broker, down = make_broker("shop", **broker_fields), QueueDetail(type="classic", node="rabbit@two", state="down")
    queues = [snapshot_queue(vhost, f"orders.{number}", detail=down) for vhost in "ab" for number in range(6)]
    objects = {
        Kind.NODE: [SnapshotObject("", "rabbit@one", {"running": 1}), SnapshotObject("", "rabbit@two", {"running": 0})],
        Kind.VHOST: [SnapshotObject("", vhost, {"ready": 0}, VhostDetail()) for vhost in "ab"],
        Kind.QUEUE: [*queues, queue_without_consumers("a", "unrelated")],
    }
    append_snapshot(broker, objects, cadence_ms=600_000)
    return broker
