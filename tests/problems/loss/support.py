"""A broker whose polls a test writes by hand."""

from collections.abc import Callable

from brokers.detection.detector import Detector, Result
from brokers.metrics.exits.readings import COUNTERS
from brokers.metrics.series.metrics import DISCARDED, Kind
from brokers.registry import slots
from brokers.registry.details import QueueDetail, VhostDetail
from tests.support.builders import SnapshotObject, append_snapshot, make_broker
from tests.support.clock import Clock
from tests.support.warren.detectors import run_detector


class ScriptedBroker:
    """Change `queues` and `totals`, then call `run`."""

    def __init__(self, clock: Clock, detector: Detector, step_s: int = 20) -> None:
        self.row = make_broker("shop")
        self.vhost = "v"
        self.queues: dict[str, SnapshotObject] = {}
        self.totals = dict.fromkeys((*DISCARDED.values(), "delivered", "acknowledged", "queues_deleted"), 0)
        self.uptime_s = 10_000
        self.other_nodes: list[SnapshotObject] = []
        self.other_vhosts: list[SnapshotObject] = []
        self.endings: list[str] = []
        self._clock = clock
        self._detector = detector
        self._step_s = step_s
        clock.freeze(clock.now_ms)

    def declare(self, name: str, ready: int = 0, age_s: int = 7200, **detail: object) -> dict[str, float]:
        """Return the new queue's metrics."""
        first_seen_ms = self._clock.now_ms - 1000 * age_s
        slots.assign_object_ids(self.row, Kind.QUEUE, [slots.ObjectName(self.vhost, name)], first_seen_ms)
        metrics = dict.fromkeys((*COUNTERS, "unacked", "consumers"), 0) | {"ready": ready, "published": ready}
        self.queues[name] = SnapshotObject(self.vhost, name, metrics, QueueDetail("quorum", durable=True, **detail))
        return metrics

    def add_now(self) -> None:
        """Make it a broker that Warren has only just seen."""
        slots.assign_object_ids(self.row, Kind.VHOST, [slots.ObjectName("", self.vhost)], self._clock.now_ms)

    def delete(self, name: str) -> None:
        del self.queues[name]
        slot = self.row.objects_seen.get(kind=Kind.QUEUE, name=name).slot
        slots.save_object_details_and_deletions(self.row, Kind.QUEUE, {}, {slot: self._clock.now_ms + 1})

    def run(self, polls: int, before_each: Callable[[], None] = lambda: None) -> Result:
        for _ in range(polls):
            before_each()
            self._clock.advance(self._step_s)
            self.uptime_s += self._step_s
            objects = {
                Kind.NODE: [SnapshotObject("", "rabbit@a", {"uptime": self.uptime_s}), *self.other_nodes],
                Kind.VHOST: [SnapshotObject("", self.vhost, {}, VhostDetail()), *self.other_vhosts],
                Kind.QUEUE: list(self.queues.values()),
            }
            append_snapshot(
                self.row, objects, whole=self.totals, at_ms=self._clock.now_ms, cadence_ms=1000 * self._step_s
            )
            result = run_detector(self._detector, self.row)
            self.endings += result.endings.values()
        return result
