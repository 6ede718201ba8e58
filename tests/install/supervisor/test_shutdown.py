"""Shutdown by Ctrl-C or by killing the supervisor leaves no processes behind."""

import signal
from collections.abc import Callable

import pytest

from brokers.polling.state import Condition
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer
from tests.support.warren.processes import is_process_alive, list_process_tree
from tests.support.warren.stored_data import wait_for_condition

pytestmark = pytest.mark.timeout(420)


def test_ctrl_c_stops_every_process(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> None:
    server = make_dashboard(brokers=(f"{any_broker.management_url}#watched",))
    wait_for_condition(server.data_dir, "watched", Condition.LIVE, 120, lambda: server.log[-4000:])
    everybody = list_process_tree(server.process.pid)
    assert len(everybody) >= 4
    assert server.stop(signal.SIGINT) == 0
    assert not [one for one in everybody if is_process_alive(one)]
    assert "Stopped in" in server.log
    assert "Traceback" not in server.log
    assert not (server.data_dir / "up.json").exists()


@pytest.mark.faults
def test_killing_the_supervisor_stops_every_process(
    make_dashboard: Callable[..., DashboardServer],
) -> None:
    server = make_dashboard()
    everybody = list_process_tree(server.process.pid)
    assert len(everybody) >= 4
    server.process.kill()
    server.process.wait(scale_timeout(15))
    wait_until(
        lambda: not any(map(is_process_alive, everybody)), 30, "every process is gone", lambda: server.log[-4000:]
    )

    again = make_dashboard(data_dir=server.data_dir)
    assert again.child_pids().keys() == {"web", "worker", "jobs"}
