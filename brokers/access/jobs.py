"""Runs long access plans as background jobs and triggers change detection."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from brokers.access.models import Plan, PlanState
from brokers.access.records import Key
from brokers.core import clock
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.periodic.parts import run_part
from brokers.jobs.running_job import RunningJob
from brokers.metrics.series.signals import definitions_read

if TYPE_CHECKING:
    from brokers.access.plans.connection_check import Closer

KIND = "access.apply"
# How long to wait for a restarting broker.
PATIENCE_S = 300.0
# A request can take a minute, because the broker starts a new vhost on every node before it responds.
LONGEST_STEP_S = 180


class PlanStoppedError(Exception):
    """A plan stopped early. The error message gives the reason and the number of changes applied."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail


def connect_signals() -> None:
    definitions_read.connect(_on_definitions_read, weak=False, dispatch_uid="access")


def _on_definitions_read(broker_id: int, **_: Any) -> None:
    from brokers.access.change_detection import detect_access_changes  # noqa: PLC0415 - only workers that poll need it

    run_part("Access change detection", broker_id, lambda: detect_access_changes(broker_id), default=None, limit_s=120)


def enqueue_plan(plan: Plan, by_whom: str, allowance: Any, *, close_connections: bool = False) -> Job:
    """Queue a background job that applies the remaining steps of an access plan.

    Deleting a vhost also deletes its messages, so `allowance` limits which messages may be lost.

    The caller must release its lease on the plan in the same transaction as this call.
    """
    title = f"Access changes on {plan.broker.name}, plan {plan.pk}"
    job = jobs.create_job(
        KIND,
        title=title,
        source=f"{KIND} {plan.pk}",
        broker=plan.broker,
        params={"plan": plan.pk, "allowance": allowance, "close_connections": close_connections},
        by_whom=by_whom,
    )
    Plan.objects.filter(pk=plan.pk).update(job=job)
    return job


def apply_plan(running: RunningJob, plan: Plan, before_delete: Callable[[Key], None], close: Closer) -> None:
    """Apply the remaining steps. `before_delete` is called just before a user or vhost is deleted."""
    from brokers.access.plans import plan_runner  # noqa: PLC0415 - only workers of jobs need it

    total = plan.steps.count()

    def report_progress(done: int) -> None:
        running.save_progress(counts={"done": done, "total": total})
        running.raise_if_stop_requested()

    lease = plan_runner.take_over_plan(plan)
    try:
        result = plan_runner.run_plan(plan, lease, before_delete, patience_s=PATIENCE_S, check=report_progress)
    except BaseException:
        lease.release(ended_ms=clock.now_ms())
        raise
    plan_runner.finish_plan(
        plan, lease, result.problem, close, closes_all=running.params.get("close_connections", False)
    )
    running.save_progress(counts={"done": plan.steps.filter(outcome="done").count(), "total": total})
    running.detail = plan.detail
    if plan.state != PlanState.APPLIED:
        raise PlanStoppedError(plan.detail)
