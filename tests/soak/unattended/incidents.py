"""Plants the incidents. Each lasts until the webhook has received it, so a slow machine only lengthens the run."""

import os
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tests.soak.unattended.application import VHOST, Application
from tests.soak.unattended.journal import Journal
from tests.soak.unattended.judge import is_about
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.warren.dashboard_server import DashboardServer

CHANNEL = "on-call"
_PATIENCE_S = 600
# Warren sees each queue healthy for this long before its incident.
_HEALTHY_S = 45


@dataclass
class Incidents:
    server: DashboardServer
    node: OwnBroker
    broker: TestBroker
    application: Application
    journal: Journal
    # Takes a path under /api/v1 and a body.
    post: Callable[[str, dict[str, Any]], None]

    def freeze_worker(self) -> None:
        """Freeze the worker while one alert is firing, and cause another alert while the worker is frozen."""
        queues = ("before-freeze", "during-freeze")
        for queue in queues:
            self._add_queue_with_rule(queue)
        self._plant("before-freeze", consumers=2)
        self._wait_for("firing", "before-freeze")
        os.kill(self.server.child_pids()["worker"], signal.SIGSTOP)
        self.journal.write("events", event="worker frozen")
        self._plant("during-freeze", consumers=2)
        self._finish(*queues)

    def restart_broker(self) -> None:
        subject = "Broker unreachable"
        self.journal.write("incidents", subject=subject)
        self.node.kill()
        self._wait_for("firing", subject)
        self.node.start()
        self.journal.write("events", event="broker restarted")
        self._wait_for("resolved", subject)

    def break_queues(self, number: int) -> None:
        """Cause three incidents at once: a rule's alert, a queue without consumers, and one that loses messages."""
        crowded = f"payments-{number}"
        abandoned = f"mails-{number}"
        full = f"clicks-{number}"
        self._add_queue_with_rule(crowded)
        self.application.add_queue(abandoned)
        self.application.add_queue(full, {"x-queue-type": "classic", "x-max-length": 20, "x-overflow": "drop-head"})
        time.sleep(_HEALTHY_S)
        self._plant(crowded, consumers=2)
        self._plant(abandoned, consumers=0)
        self._plant(full, consumers=0)
        self._finish(crowded, abandoned, full)

    def _add_queue_with_rule(self, queue: str) -> None:
        self.application.add_queue(queue)
        condition = {"measure": "consumers", "vhost": VHOST, "object": queue, "above": 1.5, "for": "10s"}
        rule = {"name": f"Second consumer on {queue}", "severity": "critical", "notify": [CHANNEL]}
        self.post("/alerts/rules", rule | condition)

    def _plant(self, queue: str, *, consumers: int) -> None:
        self.journal.write("incidents", subject=queue)
        self.application.consumers[queue] = consumers

    def _finish(self, *queues: str) -> None:
        """Wait for the notifications, repair the queues, wait for the resolutions, and delete the queues."""
        self._wait_for("firing", *queues)
        self.application.consumers.update(dict.fromkeys(queues, 1))
        self.journal.write("events", event="repaired", queues=queues)
        self._wait_for("resolved", *queues)
        for queue in queues:
            del self.application.consumers[queue]
        # The application may be in the middle of a step, and its messages would be unroutable.
        time.sleep(5)
        for queue in queues:
            self.broker.api("DELETE", f"queues/{VHOST}/{queue}")

    def _wait_for(self, status: str, *subjects: str) -> None:
        ends_at = time.monotonic() + _PATIENCE_S
        while time.monotonic() < ends_at:
            received = [record for record in self.journal.read("notifications") if record["status"] == status]
            if all(any(is_about(record, subject) for record in received) for subject in subjects):
                return
            time.sleep(2)
        self.journal.write("errors", error=f"Not all of {subjects} were reported as {status} within {_PATIENCE_S} s.")
