"""Runs the self-check, delivery and the heartbeat on a fast clock, against real HTTP receivers."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

from brokers.alerts.models import Channel
from brokers.core.clock import now_ms
from brokers.findings.system import list_system_problems
from brokers.jobs.periodic.parts import run_part, store_part_results
from brokers.jobs.periodic.runner import run_task
from brokers.notifications.delivery import send_due_notifications
from brokers.polling.models import PollState
from dashboard import schedule
from tests.alerts.receivers import Receiver, http_receiver
from tests.alerts.rows import make_webhook


@dataclass
class Installation:
    clock: Any
    stack: ExitStack
    monitor: Receiver
    is_polling: bool = True
    is_delivering: bool = True

    def add_channel(self, name: str, **fields: Any) -> Receiver:
        receiver = self.stack.enter_context(http_receiver())
        make_webhook(name, receiver.url, **fields)
        return receiver

    def run(self, rounds: int, work: Callable[[], object] = lambda: None, *, minutes: int = 1) -> bool:
        """Run rounds that are `minutes` apart, and return whether the last one sent a heartbeat."""
        for _ in range(rounds):
            self.clock.advance(60 * minutes)
            self.monitor.requests.clear()
            if self.is_polling:
                PollState.objects.update(last_tick_ms=now_ms())
            work()
            run_task(schedule.SELF_CHECK)
            for channel in Channel.objects.all() if self.is_delivering else ():
                send_due_notifications(channel.pk)
            run_task(schedule.HEARTBEAT)
        return bool(self.monitor.requests)


def crash(*_: object) -> None:
    raise RuntimeError("planted")


def record_run(name: str, *broker_ids: int, function: Callable[[], object] = crash) -> None:
    with store_part_results(name):
        for broker_id in broker_ids or [0]:
            run_part(name, broker_id, function, default=None)


def list_payloads(receiver: Receiver) -> list[Any]:
    return [json.loads(request.body) for request in receiver.requests]


def list_received(receiver: Receiver) -> list[str]:
    return [payload["title"] for payload in list_payloads(receiver)]


def list_titles() -> list[str]:
    return [problem.title for problem in list_system_problems()]
