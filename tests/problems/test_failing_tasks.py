"""Every declared task raises or hangs, one at a time. Alerts still arrive, and the fault is reported."""

from contextlib import ExitStack
from dataclasses import replace

import pytest
from celery import current_app
from django.utils.module_loading import import_string

from brokers.findings.system import list_system_problems
from brokers.jobs.periodic import runner, watchdog
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import courier
from brokers.polling.models import PollState
from dashboard import schedule
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with, route_by_path

pytestmark = pytest.mark.planted_fault

STEP_S = 30
STOP_THE_HEARTBEAT = (schedule.DISPATCH, schedule.DELIVER)


class Installation:
    """Plays beat and the workers on a simulated clock, with two simulated brokers and real receivers."""

    def __init__(self, clock, hang, servers):
        self.clock = clock
        self.hang = hang
        self.ready = 0
        self.tasks = {task.name: task for task in schedule.TASKS}
        self.sent = []
        self.due_ms = {}
        self.staging = self._add_broker("staging", servers)
        self._add_broker("shop", servers)
        self.channel = servers.enter_context(http_receiver())
        self.heartbeat = servers.enter_context(http_receiver())
        PollState.objects.update(next_due_ms=0)

    def _add_broker(self, name, servers):
        def list_queues(*arguments):
            counts = {"messages": self.ready, "messages_ready": self.ready, "messages_unacknowledged": 0}
            queue = {"vhost": "/", "name": f"{name}.orders", "durable": True, "consumers": 1, **counts}
            respond_with([queue])(*arguments)

        # The empty vhost list contradicts the queue list, which must not break polling either.
        routes = {f"/api/{path}": respond_with([]) for path in ("nodes", "vhosts", "exchanges", "policies", "bindings")}
        routes["/api/queues"] = list_queues
        routes["/api/overview"] = respond_with({"rabbitmq_version": "4.3.0", "cluster_name": name, "queue_totals": {}})
        server = servers.enter_context(misbehaving_server(route_by_path(routes)))
        return make_broker(name, management_url=server.url, cadence_s=STEP_S)

    def plant(self, task, fault, monkeypatch):
        """Give the task work to do, and make it fail. If it runs for each broker, it fails only on staging."""
        real = import_string(task.run)

        def run(*arguments):
            return real(*arguments) if arguments and arguments[0] != self.staging.pk else fault()

        monkeypatch.setattr(runner, "import_string", lambda path: run if path == task.run else import_string(path))
        brokers = task.brokers and "brokers.jobs.periodic.status.list_broker_ids"
        # A cleanup's real limit is half an hour.
        limit_s = min(task.limit_s, 120)
        self.tasks[task.name] = replace(task, needs_rows="", is_due="", brokers=brokers, limit_s=limit_s)

    def step(self):
        self.clock.advance(STEP_S)
        watchdog.check_running_tasks()
        for task in self.tasks.values():
            if not task.interval_s or self.clock.now_ms < self.due_ms.get(task.name, 0):
                continue
            self.due_ms[task.name] = self.clock.now_ms + task.beat_interval_s * 1000
            if runner.is_task_due(task, self.clock.now_ms):
                self.sent.append((task.name, ()))
            while self.sent:
                name, arguments = self.sent.pop(0)
                self.hang.run(runner.run_task, self.tasks[name], *arguments)
                courier.join()

    def run_until(self, condition):
        for _ in range(20):
            self.step()
            if condition():
                return
        pytest.fail(f"Not within ten minutes. Received: {[one.json['title'] for one in self.channel.requests]}")

    def count_received(self, *texts):
        return sum(all(text in one.body.decode() for text in texts) for one in self.channel.requests)


@pytest.fixture
def warren(clock, hang, settings, monkeypatch):
    with ExitStack() as servers:
        made = Installation(clock, hang, servers)
        settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
        settings.WARREN_HEARTBEAT_URL = made.heartbeat.url
        monkeypatch.setattr(current_app, "send_task", lambda name, arguments, **_: made.sent.append((name, arguments)))
        make_webhook(url=made.channel.url, fallback=True)
        make_rule("Backlog", measure="ready", above=10, severity="critical", notify=["on-call"])
        yield made
        hang.release()
        courier.join()


def fail():
    raise KeyError("planted")


@pytest.mark.parametrize("fault", ["raises", pytest.param("hangs", marks=pytest.mark.soak)])
@pytest.mark.parametrize(
    "task",
    [
        pytest.param(task, id=task.label, marks=pytest.mark.gate if task is schedule.TRACK else pytest.mark.slow)
        for task in schedule.TASKS
    ],
)
def test_a_failing_task_is_reported_and_alerts_still_arrive(warren, hang, monkeypatch, task, fault):
    warren.plant(task, fail if fault == "raises" else hang, monkeypatch)
    warren.run_until(lambda: task.label in [problem.label for problem in list_system_problems()])
    warren.ready = 1000
    pings = len(warren.heartbeat.requests)
    for _ in range(4):
        warren.step()
    if task in STOP_THE_HEARTBEAT:
        assert len(warren.heartbeat.requests) == pings
        return
    assert warren.count_received("Backlog", "shop.orders", "critical") == 1
    assert warren.count_received(f"{task.label} is failing") == 1
    assert [problem.label for problem in list_system_problems() if problem.kind == "task"] == [task.label]
    if task not in (schedule.HEARTBEAT, schedule.TRACK, schedule.NOTIFY):
        assert len(warren.heartbeat.requests) > pings
