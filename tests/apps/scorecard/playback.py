"""Plays a recording through Warren's periodic tasks on a simulated clock. It requires an empty database."""

import ipaddress
import json
import logging
import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from logging.handlers import BufferingHandler
from typing import Any

import pytest
from django.test import Client, override_settings

from brokers.core.decoders import warm_up_msgspec_decoders
from brokers.detection.after_poll import detect_after_poll
from brokers.jobs.periodic.runner import is_task_due, run_task
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.notifications.delivery import courier
from brokers.polling import claims, tasks
from brokers.polling.models import PollState
from brokers.rabbitmq.http import client as http
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from brokers.tasks import poll
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.accounts.tokens import create_token
from dashboard.celery import app
from dashboard.schedule import TASKS
from tests.apps.scorecard.catalog import WORKLOADS
from tests.apps.scorecard.irregular_polls import disturb_polls
from tests.apps.scorecard.observer import Observer, observe
from tests.apps.scorecard.page_claims import list_claims
from tests.apps.scorecard.recorded_broker import RecordedBroker
from tests.apps.scorecard.recording import Recording
from tests.apps.scorecard.workload import Workload
from tests.support.builders import make_user
from tests.support.clock import Clock, install_clock

# Not a multiple of any task's interval.
_POLLS_PER_PAGE_CHECK = 7
# The tasks that lead from a poll to a notification.
_STEPS = (
    "brokers.alerts.tasks.evaluate_outage_rules",
    "brokers.tasks.track",
    "brokers.tasks.track_and_notify",
    "dashboard.problems.system.self_check.check_system",
    "dashboard.problems.system.heartbeat.beat",
    "brokers.tasks.check",
    "brokers.tasks.check_urgent",
    "brokers.notifications.delivery.deliver",
)
_TASKS_BY_FUNCTION = {task.run: task for task in TASKS}
_TASKS = [_TASKS_BY_FUNCTION[step] for step in _STEPS]


class _SteppedClock(Clock):
    """Work takes no time on this clock, so the machine's speed can't change the result."""

    def __init__(self, started_s: float) -> None:
        super().__init__()
        self._offset_s = time.monotonic() - started_s
        self.freeze(round(started_s * 1000))
        self.skip_sleeps()

    def monotonic(self) -> float:
        return self.now_ms / 1000 + self._offset_s


def play_recording(
    recording: Recording,
    seconds: float = math.inf,
    *,
    prometheus: bool = True,
    pages: bool = False,
    seed: int | None = None,
    catalog: Mapping[str, Workload] = WORKLOADS,
    after_poll: Callable[[int, float], None] = lambda _broker_id, _at_s: None,
) -> Observer:
    """Return what the teams received and saw. Raises AssertionError if Warren logs an exception.

    With `pages`, every queue's page is also compared with Problems. A `seed` makes the polls irregular.
    """
    recorded, clock = RecordedBroker(recording, prometheus=prometheus), _SteppedClock(recording.started_s)
    disturbed = {} if seed is None else disturb_polls(recording.polls, seed)

    def read_time_s() -> float:
        return round(clock.now_ms / 1000 - recording.started_s, 2)

    app.loader.import_default_modules()
    warm_up_msgspec_decoders()
    with _simulate(recorded, clock):
        user = make_user("scorecard", Role.ADMINISTRATOR)
        token, _ = create_token(user, "scorecard")
        call_api = partial(_call_api, Client(headers={"Authorization": f"Bearer {token}", "Host": "localhost"}))
        given = BrokerInput(name="production", management_url=recording.url, username="a", password="a")
        broker_id = services.add_broker(given).pk
        PollState.objects.get_or_create(broker_id=broker_id)
        due_s, states = defaultdict(float), {}
        with observe(call_api, read_time_s, [catalog[name] for name in recording.workloads]) as observer:
            for number, at_s in enumerate(at_s for at_s in recording.polls if at_s <= seconds):
                for between_s in range(int(read_time_s()) + 1, math.ceil(at_s)):
                    clock.freeze(round((recording.started_s + between_s) * 1000))
                    _run_due_tasks(due_s, between_s, clock.now_ms)
                state_s = disturbed.get(at_s, at_s)
                recorded.at_s = at_s if state_s is None else state_s
                clock.freeze(round((recording.started_s + at_s) * 1000))
                if state_s is not None:
                    _poll(broker_id, clock.now_ms, due_s, at_s)
                _run_due_tasks(due_s, at_s, clock.now_ms)
                before, states = states, _read_states(broker_id)
                observer.timeline += [(at_s, "state {}: {}".format(*one)) for one in states.items() - before.items()]
                if number % 3 == 0:
                    observer.sample_problems()
                if pages and number % _POLLS_PER_PAGE_CHECK == 0:
                    # A page shows the latest poll up to 15 seconds before detection has checked it.
                    detect_after_poll(broker_id, clock.now_ms)
                    observer.claims += list_claims(load_rights(user), broker_id, clock.now_ms, at_s)
                after_poll(broker_id, at_s)
    assert not recorded.unrecorded, f"Add these to recorder.py, and record again: {recorded.unrecorded}"
    return observer


@contextmanager
def _simulate(recorded: RecordedBroker, clock: Clock) -> Iterator[None]:
    exceptions = BufferingHandler(capacity=1_000_000)
    exceptions.addFilter(lambda record: bool(record.exc_info))
    loopback = (ipaddress.ip_network("127.0.0.1/32"),)
    with pytest.MonkeyPatch.context() as patch, override_settings(WARREN_NOTIFY_NETWORKS=loopback):
        install_clock(clock, patch)
        patch.setattr(time, "thread_time", lambda: 0.0)
        patch.setattr(http.Client, "_send_once", lambda _client, _method, url, *_: recorded.respond(url))
        patch.setattr(logging.root, "handlers", [*logging.root.handlers, exceptions])
        yield
    assert not exceptions.buffer, exceptions.format(exceptions.buffer[0])


def _call_api(client: Client, method: str, path: str, body: Any) -> Any:
    response = client.generic(method, f"/api/v1{path}", json.dumps(body) if body else "", "application/json")
    assert response.status_code < 300, response.content
    return response.json()


def _poll(broker_id: int, now_ms: int, due_s: dict[str, float], at_s: float) -> None:
    PollState.objects.filter(broker_id=broker_id).update(next_due_ms=now_ms)
    if claim := claims.claim_poll(broker_id, now_ms):
        poll(broker_id, claim.token)
    # A recorded response costs nothing, so the polling budget would allow a refresh after every poll.
    if due_s["definitions"] <= at_s and (claim := claims.claim_poll(broker_id, now_ms, claims.PollType.DEFINITIONS)):
        due_s["definitions"] = at_s + 30
        tasks.definitions(broker_id, claim.token)


def _run_due_tasks(due_s: dict[str, float], at_s: float, now_ms: int) -> None:
    for task in _TASKS:
        if due_s[task.name] <= at_s:
            due_s[task.name] = (at_s // task.interval_s + 1) * task.interval_s
            if is_task_due(task, now_ms):
                run_task(task)
                courier.join()


def _read_states(broker_id: int) -> dict[str, str]:
    if (snapshot := get_latest_snapshot(broker_id)) is None:
        return {}
    states = get_metric_column(snapshot, Kind.QUEUE, "consumer_state")
    return {
        f"{queue.vhost}/{queue.name}": ConsumerState(int(state)).name
        for queue, state in zip(snapshot.table(Kind.QUEUE).objects, states, strict=True)
        if not math.isnan(state)
    }
