"""A killed broker is reported as late, then as unreachable, and recovers after a restart."""

from collections.abc import Callable

import pytest

from brokers.core.clock import now_ms
from brokers.polling.state import Condition
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in
from tests.support.warren.stored_data import list_snapshot_times, read_broker_state, read_poll_facts, wait_for_condition


@pytest.mark.faults
@pytest.mark.timeout(420)
def test_broker_outage_and_recovery_are_detected(
    own_broker: OwnBroker, make_dashboard: Callable[..., DashboardServer]
) -> None:
    broker = own_broker.start()
    server = make_dashboard(brokers=(f"{broker.management_url}#mortal",))
    folder = server.data_dir

    def log() -> str:
        return server.log[-4000:]

    wait_for_condition(folder, "mortal", Condition.LIVE, 120, log)

    killed_ms = now_ms()
    own_broker.kill()
    seen: list[Condition] = []

    def unreachable() -> bool:
        found = read_broker_state(folder, "mortal")
        assert found is not None
        if not seen or seen[-1] is not found.condition:
            seen.append(found.condition)
        return found.condition is Condition.UNREACHABLE

    wait_until(unreachable, 60, "the killed broker is unreachable", log)
    assert Condition.LATE in seen
    assert seen.index(Condition.LATE) < seen.index(Condition.UNREACHABLE)

    held = read_poll_facts(folder, "mortal")
    state = read_broker_state(folder, "mortal")
    assert held is not None
    assert state is not None
    assert held.failing_since_ms is not None
    # Only a poll that was already running may have succeeded after the kill.
    assert sum(at_ms > killed_ms for at_ms in list_snapshot_times(folder, "mortal")) <= 1
    assert held.failures >= 2
    assert not state.collector_stopped
    assert "refuse" in state.reason
    assert state.remedy

    session = sign_in(server)
    page = session.get(f"{server.url}/", timeout=scale_timeout(20))
    assert page.status_code == 200
    assert "nreachable" in page.text
    assert "refuse" in page.text

    own_broker.start()
    wait_for_condition(folder, "mortal", Condition.LIVE, 120, log)
    recovered = read_poll_facts(folder, "mortal")
    assert recovered is not None
    assert (recovered.failures, recovered.error_detail, recovered.failing_since_ms) == (0, "", None)
