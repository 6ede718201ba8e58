"""With a full disk, Warren keeps running, logs the problem, and resumes polling once there is space.

RLIMIT_FSIZE simulates the full disk, because it can be set and lifted on running processes.
"""

import resource
from collections.abc import Callable

import pytest

from brokers.core.clock import now_ms
from brokers.polling.state import Condition
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in
from tests.support.warren.stored_data import list_snapshot_times, read_broker_state, wait_for_condition


@pytest.mark.faults
@pytest.mark.timeout(420)
def test_server_survives_a_full_disk(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> None:
    server = make_dashboard(brokers=(f"{any_broker.management_url}#watched",))

    def log() -> str:
        return server.log[-4000:]

    wait_for_condition(server.data_dir, "watched", Condition.LIVE, 120, log)
    session = sign_in(server)
    pids = server.child_pids()
    everybody = [*pids.values(), server.process.pid]
    limits = {pid: resource.prlimit(pid, resource.RLIMIT_FSIZE) for pid in everybody}
    for pid, (_soft, hard) in limits.items():
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, hard))
    try:
        wait_until(lambda: "No message can be left in" in server.log, 30, "the log says why", log)

        def late() -> bool:
            found = read_broker_state(server.data_dir, "watched")
            return found is not None and found.condition is Condition.LATE

        wait_until(late, 60, "the broker is late", log)
        assert session.get(f"{server.url}/", timeout=scale_timeout(20)).status_code == 200
    finally:
        for pid, before in limits.items():
            resource.prlimit(pid, resource.RLIMIT_FSIZE, before)
    lifted_ms = now_ms()
    wait_until(
        lambda: sum(at_ms > lifted_ms for at_ms in list_snapshot_times(server.data_dir, "watched")) >= 2,
        60,
        "it polls again",
        log,
    )
    assert server.child_pids() == pids
    assert server.log.count("No message can be left in") <= 30
