"""A simulated two-node cluster with teams and channels, for tests of who is notified."""

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Notification
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.metrics import Kind
from brokers.notifications.message import Message, deserialize_notification
from brokers.notifications.text.public_url import add_link_origin
from brokers.registry.details import NodeDetail, QueueDetail, VhostDetail
from brokers.teams.models import Team
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems
from tests.alerts.rows import make_webhook
from tests.support.builders import EVERYTHING, SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.notifying import queue_notifications

# A queue's name starts with its team and ends with its node.
QUEUES = ("pay.a", "pay.b", "ship.a", "ship.b", "other.a")
STATES = {"ok": ConsumerState.OK, "slow": ConsumerState.FALLING_BEHIND, "stalled": ConsumerState.STALLED}


def create_teams(**pay) -> None:
    make_webhook("ops", fallback=True)
    for name, fields in (("pay", pay), ("ship", {})):
        make_webhook(name)
        Team.objects.create(name=name.title(), queues=[{"name": f"{name}.*"}], notify=[name], **fields)


class Cluster:
    """Set `faults` by queue or node name, then call `run`."""

    def __init__(self, clock, queues=QUEUES) -> None:
        clock.freeze()
        self.clock, self.queues, self.broker, self.faults = clock, queues, make_broker("shop"), {}
        self._published, self.failing_channel = 0, ""

    @property
    def problems(self) -> OpenProblems:
        return list_open_problems(EVERYTHING, None, None, self.clock.now_ms)

    def run(self, seconds: int, step: int = 30) -> dict[str, list[Message]]:
        """Poll and notify for some time, and return the messages that each channel got."""
        for _ in range(seconds // step):
            self.poll(step)
        due, received = Notification.objects.filter(outcome="due"), {}
        for channel, message in due.order_by("pk").values_list("channel__name", "message"):
            received.setdefault(channel, []).append(add_link_origin(deserialize_notification(message)))
        due.filter(channel__name=self.failing_channel).update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
        due.update(outcome="sent", tries=1, next_try_ms=None)
        return received

    def poll(self, step: int) -> None:
        """Poll after `step` seconds, and queue the notifications."""
        self.clock.advance(step)
        objects = self.build_objects(step)
        append_snapshot(self.broker, objects, at_ms=self.clock.now_ms, cadence_ms=step * 1000)
        evaluate_rules(self.broker.pk)
        detect_problems(self.broker)
        queue_notifications(self.clock.now_ms)

    def run_for_titles(self, seconds: int, step: int = 30) -> dict[str, list[str]]:
        return {name: [one.title for one in own] for name, own in self.run(seconds, step).items()}

    def build_objects(self, step: int) -> dict[Kind, list[SnapshotObject]]:
        """Return what a poll finds `step` seconds after the previous one."""
        self._published += step
        return {
            Kind.NODE: [self._build_node(name) for name in "ab"],
            Kind.VHOST: [SnapshotObject("", "/", {"ready": 0}, VhostDetail())],
            Kind.QUEUE: [self._build_queue(name) for name in self.queues],
        }

    def _build_node(self, name: str) -> SnapshotObject:
        alarm = self.faults.get(name) == "alarm"
        memory = {
            "memory_alarm": alarm,
            "memory_used": {"alarm": 2**31, "high": 0.9 * 2**30}.get(self.faults.get(name), 2**20),
            "memory_limit": 2**30,
        }
        values = {"running": self.faults.get(name) != "down", **memory}
        return SnapshotObject("", f"rabbit@{name}", {key: float(value) for key, value in values.items()}, NodeDetail())

    def _build_queue(self, name: str) -> SnapshotObject:
        fault, is_down = self.faults.get(name, "ok"), self.faults.get(name[-1]) == "down"
        detail = QueueDetail(
            type="classic",
            node=f"rabbit@{name[-1]}",
            state="down" if is_down else "running",
            arguments={"x-max-length": 50} if fault == "losing" else {},
            last_clients=(f"{name[:-2]}-worker",),
        )
        values = {
            "ready": 0 if fault == "ok" else 50,
            "unacked": 0,
            "consumers": fault in STATES,
            "consumer_state": STATES.get(fault, ConsumerState.STOPPED),
            **({"published": self._published} if fault == "losing" else {}),
        }
        return snapshot_queue("/", name, detail=detail, **{key: float(value) for key, value in values.items()})
