"""Two simulated brokers, Warren's real tasks and a webhook receiver. Faults are planted on the broker `shop`."""

import threading

from brokers.alerts.evaluation.evaluate import EVALUATION, evaluate_rules
from brokers.core.clock import now_ms
from brokers.detection.after_poll import detect_after_poll
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, list_system_problems
from brokers.jobs.periodic import parts
from brokers.jobs.periodic.runner import is_task_due, run_task
from brokers.jobs.periodic.watchdog import check_running_tasks
from brokers.messages.followed.models import AutoScanQueue
from brokers.metrics.series.metrics import Kind
from brokers.notifications.delivery import courier
from brokers.notifications.schedule import DELIVER, TRACK
from brokers.registry.details import NodeDetail
from brokers.teams.models import Team
from dashboard.problems.system.self_check import check_faults
from dashboard.schedule import NOTIFY
from tests.alerts.rows import make_rule, make_webhook
from tests.problems.cluster import Cluster
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.waiting import scale_timeout, wait_until

# Longer than any notification delay or grace period.
STEP_S = 130
_STRAINED_NODE = SnapshotObject(
    "",
    "rabbit@c",
    {"running": 1, "disk_alarm": 1, "fd_used": 99, "fd_limit": 100},
    NodeDetail(partitions=("rabbit@b",)),
)


def crash(*_, **__):
    raise KeyError("a planted bug")


class Scene:
    """`shop` has many problems. The critical rule fires on a broker once its `backlog` is set."""

    def __init__(self, clock, hang, receiver, monkeypatch):
        self.clock = clock
        self.receiver = receiver
        self.cluster = Cluster(clock, queues=("pay.b", "ship.b", "other.a"))
        self.cluster.faults = {"a": "down", "b": "alarm", "pay.b": "stopped", "ship.b": "losing"}
        self.shop = self.cluster.broker
        self.other = make_broker("warehouse")  # sorted after the broker that fails
        self.backlog = {self.shop: 0, self.other: 0}
        self.channel = make_webhook("on-call", receiver.url, fallback=True, message_text=True)
        self.rule = make_rule("Backlog", measure="ready", above=1000, severity="critical", notify=["on-call"])
        Team.objects.create(name="Pay", queues=[{"name": "pay.*"}], notify=["on-call"])
        AutoScanQueue.objects.create(
            broker=self.shop, vhost="/", queue="dead", attempted_ms=0, reason="The queue is too long."
        )
        self._hang = hang
        self._hung_threads = set()
        self._planted = {}
        run_call = parts._run_call
        monkeypatch.setattr(
            parts,
            "_run_call",
            lambda call, function, *more, **options: run_call(
                call, self._planted.get(call.key, function), *more, **options
            ),
        )

    def plant(self, name, fault, *, broker_id=None):
        """Replace the function of the named part with one that "raises" or "hangs"."""
        key = (str(name), self.shop.pk if broker_id is None else broker_id)
        self._planted[key] = {"raises": crash, "hangs": self._block}[fault]

    def repair(self):
        self._planted.clear()
        self._hang.release()
        for thread in self._hung_threads:
            thread.join(scale_timeout(60))

    def run(self, steps, *tasks):
        """Poll, run `tasks`, track, notify and deliver. Return the new payloads about brokers."""
        first = len(self.receiver.requests)
        for _ in range(steps):
            self.clock.advance(STEP_S)
            check_running_tasks()
            self._poll()
            for task in (*tasks, TRACK, NOTIFY, DELIVER):
                if is_task_due(task, self.clock.now_ms):
                    self._hang.run(run_task, task)
                    wait_until(self._is_delivery_idle, 60, "the deliveries to finish or hang")
        payloads = (request.json for request in self.receiver.requests[first:])
        return [one for one in payloads if one["broker"] in {self.shop.name, self.other.name}]

    def list_open_keys(self):
        rows = Occurrence.objects.filter(broker=self.shop, ended_ms=None).exclude(code="publishers_blocked")
        return set(rows.values_list("key", flat=True))

    def list_failing_parts(self):
        """Return the names in Warren's own problems."""
        check_faults(SystemKind.TASK, self.clock.now_ms)
        return [problem.label for problem in list_system_problems()]

    def _block(self):
        self._hung_threads.add(threading.current_thread())
        self._hang()
        crash()

    def _is_delivery_idle(self):
        return all(not one.is_alive() or one in self._hung_threads for one in list(courier._threads.values()))

    def _poll(self):
        for broker, ready in self.backlog.items():
            objects = {Kind.QUEUE: []}
            if broker == self.shop:
                objects = self.cluster.build_objects(STEP_S)
                objects[Kind.NODE].append(_STRAINED_NODE)
            objects[Kind.QUEUE].append(snapshot_queue("/", "orders", ready=ready, unacked=0, consumers=1))
            whole = {"probe_failed": broker == self.shop}
            append_snapshot(broker, objects, whole=whole, at_ms=self.clock.now_ms, cadence_ms=STEP_S * 1000)
            self._hang.run(_follow_poll, broker.pk)


def _follow_poll(broker_id):
    with parts.store_part_results():
        parts.run_part(EVALUATION, broker_id, lambda: evaluate_rules(broker_id), default=0)
        detect_after_poll(broker_id, now_ms())
