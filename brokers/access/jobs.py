"""What goes on in the background: long plans as jobs, and the history of access."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from brokers import leases
from brokers.access.models import Plan, PlanState
from brokers.access.records import Key
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.series.signals import definitions_read

KIND = "access.apply"
# A broker that restarts is waited for.
PATIENCE_S = 300.0
# One call may take a minute: the broker starts a vhost on all its nodes first.
LONGEST_STEP_S = 180


class StoppedError(Exception):
    """A plan stopped before its end; `sentence` says why and how far it got."""

    def __init__(self, sentence: str) -> None:
        super().__init__(sentence)
        self.sentence = sentence


def register() -> None:
    """Read access after definitions. The dashboard registers the job, since it checks confirmations."""
    definitions_read.connect(_follow, weak=False, dispatch_uid="access")


def _follow(broker_id: int, **_: Any) -> None:
    from brokers.access.change_detection import follow  # noqa: PLC0415 - only workers that poll need it

    follow(broker_id)


def queue(plan: Plan, by_whom: str, allowance: Any) -> Job:
    """Queue a job that applies the rest of a plan. Call it in a transaction, which also gives the plan's lease back.

    `allowance` is JSON: the messages that its deletions may destroy.
    """
    title = f"Access changes on {plan.broker.name}, plan {plan.pk}"
    job = jobs.create(
        KIND,
        title=title,
        source=f"{KIND} {plan.pk}",
        broker=plan.broker,
        params={"plan": plan.pk, "allowance": allowance},
        by_whom=by_whom,
    )
    Plan.objects.filter(pk=plan.pk).update(job=job)
    return job


def apply(running: RunningJob, plan: Plan, before_delete: Callable[[Key], None]) -> None:
    """Apply the rest of a plan. See `plan_runner.run` for `before_delete`."""
    from brokers.access.plans import plan_runner  # noqa: PLC0415 - only workers of jobs need it

    total = plan.steps.count()

    def check(done: int) -> None:
        running.save(counts={"done": done, "total": total})
        running.check()

    lease = plan_runner.take_over(plan)
    try:
        result = plan_runner.run(plan, lease, before_delete, patience_s=PATIENCE_S, check=check)
    except BaseException:
        lease.release(ended_ms=leases.now_ms())
        raise
    plan_runner.finish(plan, lease, result.problem)
    running.save(counts={"done": plan.steps.filter(outcome="done").count(), "total": total})
    running.sentence = plan.sentence
    if plan.state != PlanState.APPLIED:
        raise StoppedError(plan.sentence)
