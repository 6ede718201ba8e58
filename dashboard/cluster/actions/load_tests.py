"""Starts and stops load tests. A load test affects every vhost, so only the broker's administrators can run one."""

from collections.abc import Callable
from dataclasses import asdict

from django.db import transaction

from brokers.cluster.probe.load import runs
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role


def start_load_test(
    actor: Actor, broker: Broker, load: LoadTestSettings, typed: str, claim: Callable[[int], None] | None = None
) -> Job:
    """Create a background job that runs a load test. Raises RefusedError and ActionRefusedError.

    - `typed` is the confirmation text that the user entered. On a production broker, it must be the broker's name.
    - `claim` is an optional callback, which is called with the job's ID before any worker can start the job.
    """
    with act(
        actor, "load.run", needs=Role.ADMINISTRATOR, broker=broker, subject=load.vhost, intent=asdict(load)
    ) as done:
        if problems := load.get_validation_errors():
            raise ActionRefusedError(" ".join(problems.values()))
        if broker.production and typed != broker.name:
            raise ActionRefusedError(f"{broker.name} is marked as production. Enter the broker's name to confirm.")
        try:
            with transaction.atomic():
                job = runs.enqueue_load_test(broker, load, actor.who)
                done.hand_over_to_background_job(job)
                if claim:
                    claim(job.pk)
        except jobs.BusyError as error:
            number = runs.LoadTestRun(error.job).number
            raise ActionRefusedError(
                f"Load test {number} is still running. Stop it or wait for it to finish."
            ) from error
    return job


def stop_load_test(actor: Actor, job: Job) -> None:
    """Cancel a load test, which then stops within a second. Raises RefusedError and ActionRefusedError."""
    name = f"Load test {runs.LoadTestRun(job).number}"
    with act(actor, "load.stop", needs=Role.ADMINISTRATOR, broker=job.broker, subject=name) as done:
        try:
            jobs.cancel_job(job.pk)
        except jobs.JobEndedError as error:
            raise ActionRefusedError(f"{name} has already ended.") from error
        done.detail = "Stopping the load test."
