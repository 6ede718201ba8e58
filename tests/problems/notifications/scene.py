"""A cluster whose queues and findings a test can script."""

from brokers.alerts.models import Channel
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import BrokerObject
from brokers.registry.slots import ObjectName, assign_object_ids, save_object_details_and_deletions
from tests.alerts.rows import make_webhook
from tests.problems.cluster import Cluster
from tests.support.warren.detectors import store_findings


def build_finding(code: str, title: str, name: str = "pay.a", **fields) -> Finding:
    defaults = {"kind": "queue", "vhost": "/", "severity": Severity.WARNING, "detail": "The evidence."}
    return Finding(code=code, title=title, name=name, **defaults | fields)


FAILING = build_finding("rejecting", "Failing")
DEAD_LETTERS = build_finding("collecting", "Dead letters growing", "pay.dlq.a", source_queue="pay.a")
LOSS = build_finding("destroying", "Losing messages", severity=Severity.CRITICAL, is_loss=True, level=10.0)


def make_chat(name: str = "chat", **fields) -> None:
    """Create a channel that users read. `Cluster.run` collects its messages without sending them."""
    Channel.objects.filter(pk=make_webhook(name, **{"fallback": True} | fields).pk).update(kind="apprise")


class Scene(Cluster):
    """Set `values` to override metrics of pay.a."""

    def __init__(self, clock) -> None:
        super().__init__(clock, ("pay.a", "pay.dlq.a", "ship.a"))
        # Deleting a new queue is routine.
        assign_object_ids(self.broker, "queue", [ObjectName("/", "pay.a")], clock.now_ms - 7_200_000)
        self.values = {}
        self.run(30)

    def report(self, *findings: Finding) -> None:
        # No poll runs this detector, so its findings stay.
        store_findings(self.broker, "links", *findings)

    def delete_queue(self) -> None:
        self.queues = self.queues[1:]
        slot = BrokerObject.objects.get(name="pay.a").slot
        save_object_details_and_deletions(self.broker, "queue", {}, {slot: self.clock.now_ms + 1000})

    def build_objects(self, step: int):
        objects = super().build_objects(step)
        for queue in objects[Kind.QUEUE]:
            if queue.name == "pay.a":
                queue.figures.update(self.values)
        return objects
