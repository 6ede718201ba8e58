"""After a change got no response: a job that watches its object, and then gives the audit entry its outcome."""

from __future__ import annotations

import time
from typing import Final

from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.running_job import JobFailedError, RunningJob
from brokers.rabbitmq.operations.calls import Change
from brokers.rabbitmq.operations.operation import Step, subject_of
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError
from dashboard.acting.steps import StepRunner, UnverifiedChangeError, has_changed
from dashboard.confirmations.allowance import Allowance

KIND: Final = "operations.check"
CHECK_FOR_S: Final = 300
_EVERY_S: Final = 2


class OutcomePendingError(ActRefusedError):
    """The broker may have made the change. Unlike with other refusals, something may have changed."""

    outcome_unknown = True

    def __init__(self, sentence: str) -> None:
        super().__init__(sentence)
        self.sentence = sentence


def keep_checking(
    actor: Actor, broker: Broker, done: Act, change: Change, error: UnverifiedChangeError
) -> OutcomePendingError:
    """Hand an audit entry over to a job, if reading the object can settle it. Return the error for the user."""
    if not error.state_before:
        return OutcomePendingError(f"{error.sentence} {error.remedy}")
    operation = change.operation
    # A job's parameters aren't encrypted, so an edit stores only the values that name its object.
    names = {field.name: change.values[field.name] for field in operation.named} if operation.edits else change.values
    params = {"operation": operation.name, "values": names, "state_before": error.state_before}
    with transaction.atomic():
        title = f"Check the outcome of {operation.name} {subject_of(names)}"
        done.goes_on_in(jobs.create(KIND, title=title, broker=broker, params=params, by_whom=actor.who))
    return OutcomePendingError(f"{error.sentence} Warren is checking, and the audit log will show the result.")


def run(running: RunningJob) -> None:
    """Wait until the change shows up, or until it is too late to attribute a change to the request."""
    job, params = running.job, running.params
    running.save(progress={"outcome_unknown": True})
    if job.broker is None or job.audit_id is None:
        raise JobFailedError("Outcome unknown: the broker was removed from Warren.")
    step = Step(params["operation"], params["values"])
    deadline = time.monotonic() + CHECK_FOR_S
    with StepRunner(job.broker, job.audit_id, Allowance()) as runner:
        while not has_changed(runner.calls, step, params["state_before"]):
            if time.monotonic() >= deadline:
                running.sentence = "Outcome unknown: the broker did not respond, and the change has not shown up."
                return
            time.sleep(_EVERY_S)
            running.check()
        runner.finish(0)
    running.save(progress={"outcome_unknown": False})
    running.sentence = "The broker did not respond in time, but it made the change."
