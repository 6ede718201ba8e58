"""Resuming and undoing a plan for 100 vhosts after the broker is killed partway through."""

import time
from dataclasses import replace

import pytest

from brokers.access import jobs
from brokers.access.models import Plan, PlanState, StepOutcome
from brokers.access.plans.edits import parse_edits
from brokers.access.plans.plan_storage import create_access_plan
from brokers.jobs.models import JobState
from brokers.jobs.running_job import RunningJob
from brokers.jobs.worker import Worker
from dashboard.access.actions import plans as acting
from dashboard.accounts.audit import ActionSource, get_command_line_actor
from dashboard.accounts.models import AuditEntry
from dashboard.common.confirmations.contract import NO_CONSENT
from tests.access.edits.conftest import describe_plan
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.waiting import wait_until

# A command would apply a long plan without a job.
ACTOR = replace(get_command_line_actor(), via=ActionSource.API)
pytestmark = [pytest.mark.faults, pytest.mark.timeout(600)]
VHOSTS = 100
NEW = {"configure": "", "write": "^app-", "read": "^app-"}


def rows(real: TestBroker) -> list[dict[str, str]]:
    found = real.api("GET", "users/app/permissions")
    return [{name: one[name] for name in NEW} for one in found]


def test_plan_can_be_resumed_after_a_broker_crash(
    own_broker: OwnBroker,
    worker: Worker,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    real = own_broker.start()
    real.api("PUT", "users/app", {"password": "x", "tags": ""})
    for number in range(VHOSTS):
        real.api("PUT", f"vhosts/tenant-{number}", {})
    broker = register_test_broker(real)
    edit = {"operation": "set_permissions", "user": "app", "vhost_pattern": "tenant-*", **NEW}
    plan = create_access_plan(broker, parse_edits([edit]), "tester")

    def done() -> int:
        return plan.steps.filter(outcome=StepOutcome.DONE).count()

    # Slow enough that the broker is killed in the midst of it.
    check = RunningJob.raise_if_stop_requested

    def slowly(running: RunningJob) -> None:
        time.sleep(0.05)
        check(running)

    monkeypatch.setattr(RunningJob, "raise_if_stop_requested", slowly)
    # The broker restarts in time, so the job resumes by itself.
    monkeypatch.setattr(jobs, "PATIENCE_S", 500.0)
    acting.apply_plan(ACTOR, plan, NO_CONSENT)
    wait_until(lambda: done() >= 20, 240, "20 steps are applied")
    own_broker.kill()
    assert 20 <= done() < VHOSTS
    own_broker.start()
    wait_until(lambda: not Plan.objects.get(pk=plan.pk).job.is_live, 240, describe_plan(plan))
    plan.refresh_from_db()
    assert plan.state == PlanState.APPLIED, describe_plan(plan)
    assert rows(real) == [NEW] * VHOSTS
    assert AuditEntry.objects.get(action="access.apply").outcome == "done"

    # The broker stays down, so the plan stops, reports its progress, and is resumed later.
    monkeypatch.setattr(jobs, "PATIENCE_S", 1.0)
    undo = acting.create_undo_plan(get_command_line_actor(), plan)
    acting.apply_plan(ACTOR, undo, NO_CONSENT)
    wait_until(lambda: undo.steps.filter(outcome=StepOutcome.DONE).count() >= 20, 240, "20 steps are undone")
    own_broker.kill()
    wait_until(lambda: not Plan.objects.get(pk=undo.pk).job.is_live, 240, describe_plan(undo))
    undo.refresh_from_db()
    made = undo.steps.filter(outcome=StepOutcome.DONE).count()
    assert (undo.state, undo.job.state) == (PlanState.STOPPED, JobState.FAILED)
    assert f"{made} of {VHOSTS} changes applied" in undo.detail
    own_broker.start()
    assert VHOSTS - len(rows(real)) in {made, made + 1}
    acting.apply_plan(ACTOR, undo, NO_CONSENT)
    wait_until(lambda: not Plan.objects.get(pk=undo.pk).job.is_live, 240, describe_plan(undo))
    undo.refresh_from_db()
    assert undo.state == PlanState.APPLIED, describe_plan(undo)
    assert rows(real) == []
