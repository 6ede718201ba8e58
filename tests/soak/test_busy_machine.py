"""Checks that Warren stays accurate on an overloaded machine, by running the demo beside busy loops.

Every five seconds, the queues in Warren's API are compared with RabbitMQ's. Halfway through, a queue's only consumer
stops, which must trigger an alert.
"""

import datetime as dt
import json
import os
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any

import pika
import pytest
import requests

from dashboard.demo.local_rabbitmq import LocalBroker
from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import DashboardServer, start_dashboard

pytestmark = SOAK_MARKS

LOOPS, SECONDS = 8, choose_size(180, full=1800)
EVERY_S, OLDEST_S = 5.0, 30.0
# How long the broker may disagree before a state counts as wrong. The two are read a few seconds apart.
CONTRADICTED_S = 60.0
QUEUE, VHOST = "bench.work", "shop"
FOR_S, ALERT_WITHIN_S = choose_size(10, full=60), 60
RULE = {
    "name": "Nobody works", "measure": "consumer_state", "vhost": VHOST, "object": QUEUE, "is": ["stopped"],
    "for": f"{FOR_S}s",
}  # fmt: skip


class Workload:
    """A queue with a publisher and one consumer, which can be stopped."""

    def __init__(self, broker: LocalBroker) -> None:
        self._address = pika.URLParameters(f"{broker.amqp.rsplit('/', 1)[0]}/{VHOST}")
        self.over, self.consumer_over = threading.Event(), threading.Event()
        with pika.BlockingConnection(self._address) as connection:
            connection.channel().queue_declare(QUEUE, durable=True)
        for job in (self._publish, self._consume):
            threading.Thread(target=job, daemon=True).start()

    def _publish(self) -> None:
        with pika.BlockingConnection(self._address) as connection:
            channel = connection.channel()
            while not self.over.is_set():
                channel.basic_publish("", QUEUE, b"work")
                connection.sleep(0.5)

    def _consume(self) -> None:
        with pika.BlockingConnection(self._address) as connection:
            channel = connection.channel()
            for method, _, _ in channel.consume(QUEUE, inactivity_timeout=0.5):
                if method is not None:
                    channel.basic_ack(method.delivery_tag)
                if self.consumer_over.is_set():
                    return


class StateChecker:
    """Compares each queue's state in Warren with the broker's own metrics."""

    def __init__(self) -> None:
        self.ages: list[float] = []
        self.changes: Counter[str] = Counter()
        self.wrong: list[str] = []
        self._states: dict[str, str] = {}
        # Since when the broker contradicts a state, by queue.
        self._since: defaultdict[str, float] = defaultdict(float)

    def record_reading(self, reported: list[dict[str, Any]], truth: dict[str, dict[str, Any]], now: float) -> None:
        self.ages.append(max(now - dt.datetime.fromisoformat(queue["at"]).timestamp() for queue in reported))
        for queue in reported:
            name, state = f"{queue['vhost']}/{queue['name']}", queue["state"]
            if self._states.get(name, state) != state:
                self.changes[f"{name}: {self._states[name]} → {state}"] += 1
            self._states[name] = state
            fact = truth.get(name)
            if fact is None or not _is_contradicted(state, fact):
                self._since.pop(name, None)
            elif name not in self._since:
                self._since[name] = now
            elif 0 < self._since[name] < now - CONTRADICTED_S:
                self.wrong.append(
                    f"{name} is {state}, and has {fact['consumers']} consumers, {fact['messages']} messages"
                )
                self._since[name] = -1.0


def _is_contradicted(state: str, fact: dict[str, Any]) -> bool:
    """Return whether the broker's metrics contradict a consumer state."""
    if state in {"ok", "behind"}:
        return bool(fact["messages"]) and not fact["consumers"]
    return state == "stopped" and bool(fact["consumers"])


@pytest.mark.skipif(
    "PYTEST_XDIST_WORKER" in os.environ, reason="It would starve other tests. See the stage `overload`."
)
def test_states_and_alerts_are_correct_on_an_overloaded_machine(tmp_path: Path) -> None:
    loops: list[subprocess.Popen[bytes]] = []
    demo = start_dashboard(tmp_path / "demo", command="demo", wait=False)
    try:
        demo.wait_for(seconds=600)
        judge, alert_s = _monitor_demo(demo, SECONDS, LOOPS, loops)
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
        demo.stop(seconds=120)
    ages = sorted(judge.ages)
    print(f"{len(ages)} readings; depths at most {ages[-1]:.0f} s old, half of them {ages[len(ages) // 2]:.0f} s")
    print(f"{sum(judge.changes.values())} changes of state:", *judge.changes.items(), sep="\n  ")
    print(f"{len(judge.wrong)} states that the broker contradicts:", *judge.wrong, sep="\n  ")
    print(f"alert {alert_s:.0f} s after the consumer stopped" if alert_s else "no alert")
    assert not judge.wrong
    assert alert_s
    if IS_FULL:
        assert ages[-1] <= OLDEST_S
        assert alert_s <= FOR_S + ALERT_WITHIN_S


def _monitor_demo(
    demo: DashboardServer, seconds: float, count: int, loops: list[subprocess.Popen[bytes]]
) -> tuple[StateChecker, float]:
    """Monitor the demo, and return the checker and the alert's delay in seconds (0 if none fired)."""
    api, address = demo.api(demo.token(seconds=300)), f"{demo.url}/api/v1"
    while not api.get(f"{address}/brokers", timeout=scale_timeout(60)).json()["items"][0]["polled_at"]:
        time.sleep(2)
    broker = LocalBroker(**json.loads((demo.data_dir / "rabbitmq" / "broker.json").read_text()))
    work, judge, alert_s = Workload(broker), StateChecker(), 0.0
    assert api.post(f"{address}/alerts/rules", json=RULE, timeout=scale_timeout(60)).status_code == 201
    spin = f"import signal\nsignal.alarm({int(seconds) + 60})\nwhile True: pass"
    loops += [subprocess.Popen([sys.executable, "-c", spin]) for _ in range(count)]
    began, stopped = time.time(), 0.0
    while time.time() < began + seconds:
        time.sleep(EVERY_S)
        reported = api.get(f"{address}/brokers/1/queues?page_size=500", timeout=scale_timeout(60)).json()["items"]
        now = time.time()
        truth = requests.get(
            f"{broker.management}/api/queues", auth=(broker.username, broker.password), timeout=scale_timeout(60)
        )
        judge.record_reading(
            reported, {f"{one['vhost']}/{one['name']}": one for one in truth.json() if "messages" in one}, now
        )
        if not stopped and now > began + seconds / 2:
            work.consumer_over.set()
            stopped = now
        if (
            stopped
            and not alert_s
            and api.get(f"{address}/alerts?state=firing", timeout=scale_timeout(60)).json()["total"]
        ):
            alert_s = time.time() - stopped
    work.over.set()
    return judge, alert_s
