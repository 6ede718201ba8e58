"""A bug in any step of a real poll becomes a system problem, and isn't blamed on the broker."""

from functools import partial

import pytest

from brokers.core.clock import now_ms
from brokers.jobs.periodic.parts import run_part, store_part_results
from brokers.jobs.periodic.runner import run_task
from brokers.metrics.derived_columns import STATES_PART
from brokers.polling.claims import PollType, claim_poll
from brokers.polling.models import PollState
from brokers.polling.state import Condition, get_broker_state
from dashboard import schedule
from tests.problems.cluster import Cluster, create_teams
from tests.problems.system.support import crash, list_received
from tests.support.messages.dead_letters import register_test_broker

pytestmark = [pytest.mark.gate, pytest.mark.planted_fault]


def poll(broker_id):
    PollState.objects.update_or_create(broker_id=broker_id, defaults={"next_due_ms": 0, "definitions_due_ms": 0})
    for task, poll_type in ((schedule.POLL, PollType.METRICS), (schedule.DEFINITIONS, PollType.DEFINITIONS)):
        run_task(task, broker_id, claim_poll(broker_id, now_ms(), poll_type).token)


@pytest.mark.parametrize(
    ("function", "title"),
    [
        ("metrics.lag.time_lag_tracker.compute_lag_columns", "Critical: Consumer lag calculation"),
        ("metrics.consumer_states.tracker.compute_consumer_states", "Critical: Consumer state calculation"),
        ("metrics.derived_columns.compute_failure_columns", "Critical: Failure state calculation"),
        ("polling.poll.build_poll_snapshot", f"Critical: {schedule.POLL.label}"),
        ("access.change_detection.detect_access_changes", "Warning: Access change detection"),
        ("teams.work_overrides.apply_work_overrides", "Warning: Work pattern update"),
    ],
)
def test_failing_step_is_reported(warren, broker, monkeypatch, function, title):
    ops = warren.add_channel("ops", fallback=True)
    row = register_test_broker(broker)
    monkeypatch.setattr(f"brokers.{function}", crash)
    warren.clock.freeze()
    has_heartbeat = warren.run(3, partial(poll, row.pk))
    assert f"{title} is failing (Warren)" in list_received(ops)
    assert has_heartbeat == title.startswith("Warning")
    row.refresh_from_db()
    assert get_broker_state(row, now_ms()).condition is not Condition.UNREACHABLE


def test_problem_stays_open_while_its_state_cannot_be_computed(db, clock):
    create_teams()
    cluster = Cluster(clock)
    cluster.faults = {"pay.a": "stalled"}
    assert len(cluster.run(180)["pay"]) == 1
    cluster.faults = {}
    with store_part_results():
        run_part(STATES_PART, cluster.broker.pk, crash, default=None)
        cluster.poll(30)
    assert cluster.run(180) == {}
    with store_part_results():
        run_part(STATES_PART, cluster.broker.pk, list, default=None)
    assert [one.status for one in cluster.run(300)["pay"]] == ["resolved"]
