"""A job that checks whether the broker made a change even though the request timed out, and updates the audit log."""

from typing import Final

from django.db import transaction

from brokers.core import clock
from brokers.jobs import services as jobs
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.calls import Change
from brokers.rabbitmq.operations.operation import Step, describe_changed_object
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.common.confirmations.allowance import Allowance
from dashboard.operations.actions.steps import StepRunner, UnverifiedChangeError, has_object_changed

KIND: Final = "operations.check"
CHECK_FOR_S: Final = 300
_EVERY_S: Final = 2


class OutcomePendingError(ActionRefusedError):
    """A request timed out, so it is not yet known whether the broker made the change."""

    outcome_unknown = True

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail


def schedule_outcome_check(
    actor: Actor, broker: Broker, done: AuditedAction, change: Change, error: UnverifiedChangeError
) -> OutcomePendingError:
    """Queue a job that checks whether the broker made a change even though the request timed out.

    The job compares the object with its earlier state, so no job is queued if that state is unknown. Either way, return
    an error for the caller to raise.
    """
    if not error.state_before:
        return OutcomePendingError(f"{error.detail} {error.remedy}")
    operation = change.operation
    # A job's parameters aren't encrypted, so an edit stores only the values that name its object.
    names = (
        {field.name: change.values[field.name] for field in operation.identifying_fields}
        if operation.is_edit
        else change.values
    )
    params = {"operation": operation.name, "values": names, "state_before": error.state_before}
    with transaction.atomic():
        title = f"Check the outcome of {operation.name} {describe_changed_object(names)}"
        done.hand_over_to_background_job(
            jobs.create_job(KIND, title=title, broker=broker, params=params, by_whom=actor.who)
        )
    return OutcomePendingError(f"{error.detail} Warren is checking, and the audit log will show the result.")


def run(running: RunningJob) -> None:
    """Poll the broker to see whether it made a change even though the request timed out.

    Polling stops after CHECK_FOR_S seconds, because any change seen later could have been made by someone else.
    """
    job, params = running.job, running.params
    running.save_progress(progress={"outcome_unknown": True})
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("Outcome unknown: the broker was removed from Warren.")
    step = Step(params["operation"], params["values"])
    deadline = clock.monotonic() + CHECK_FOR_S
    with StepRunner(job.broker, job.audit_id, Allowance()) as runner:
        while not has_object_changed(runner.calls, step, params["state_before"]):
            if clock.monotonic() >= deadline:
                running.detail = "Outcome unknown: the broker did not respond, and the change has not shown up."
                return
            clock.sleep(_EVERY_S)
            running.raise_if_stop_requested()
        runner.mark_step_done(0)
    running.save_progress(progress={"outcome_unknown": False})
    running.detail = "The broker did not respond in time, but it made the change."
