"""Killed Warren processes are restarted, leaving at most a short gap in the snapshots."""

import os
import signal
from collections.abc import Callable, Iterator
from itertools import pairwise

import pytest
import requests

from brokers.core.clock import now_ms
from brokers.polling.state import Condition
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in
from tests.support.warren.stored_data import list_snapshot_times, read_poll_facts, wait_for_condition

pytestmark = [pytest.mark.faults, pytest.mark.timeout(420)]


@pytest.fixture(scope="module")
def server(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[DashboardServer]:
    """A dashboard that polls a broker."""
    started = make_dashboard(brokers=(f"{any_broker.management_url}#watched",))
    yield started
    started.stop()


def test_polling_resumes_after_a_worker_is_killed(server: DashboardServer) -> None:
    name = "worker"

    def log() -> str:
        return server.log[-4000:]

    wait_for_condition(server.data_dir, "watched", Condition.LIVE, 120, log)
    first = server.child_pids()[name]
    before = list_snapshot_times(server.data_dir, "watched")
    os.kill(first, signal.SIGKILL)
    killed_ms = now_ms()

    wait_until(
        lambda: sum(at_ms > killed_ms for at_ms in list_snapshot_times(server.data_dir, "watched")) >= 3,
        90,
        "three snapshots after the end",
        log,
    )
    taken = [before[-1], *(at_ms for at_ms in list_snapshot_times(server.data_dir, "watched") if at_ms > before[-1])]
    gaps = [later - earlier for earlier, later in pairwise(taken)]
    held = read_poll_facts(server.data_dir, "watched")
    assert held is not None
    assert max(gaps) <= 3 * held.cadence_ms, gaps
    assert f"{name} was killed by SIGKILL; restarting in 0.2 s." in server.log
    assert server.child_pids()[name] != first


def test_killed_web_process_is_restarted(server: DashboardServer) -> None:
    session = sign_in(server)
    first = server.child_pids()["web"]
    os.kill(first, signal.SIGKILL)

    def answers() -> bool:
        try:
            return session.get(f"{server.url}/", timeout=scale_timeout(10)).status_code == 200
        except requests.RequestException:
            return False

    wait_until(lambda: server.child_pids()["web"] != first, 30, "another web process", lambda: server.log[-4000:])
    wait_until(answers, 60, "the page again, still signed in", lambda: server.log[-4000:])
    assert "Sign in" not in session.get(f"{server.url}/", timeout=scale_timeout(10)).text.split("<h1", 1)[-1][:200]
