"""Starting and stopping a load test. All vhosts feel it, so both take an administrator of the broker."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict

from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.probe.load import runs
from brokers.probe.load.settings import Load
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.rights import Role


def start(actor: Actor, broker: Broker, load: Load, typed: str, claim: Callable[[int], None] | None = None) -> Job:
    """Queue a load test. Raises RefusedError and ActRefusedError.

    `typed` must be the name of a production broker. `claim` gets the job's id before any worker can see it.
    """
    with act(
        actor, "load.run", needs=Role.ADMINISTRATOR, broker=broker, subject=load.vhost, intent=asdict(load)
    ) as done:
        if problems := load.problems():
            raise ActRefusedError(" ".join(problems.values()))
        if broker.production and typed != broker.name:
            raise ActRefusedError(f"{broker.name} is marked as production. Enter the broker's name to confirm.")
        try:
            with transaction.atomic():
                job = runs.queue(broker, load, actor.who)
                done.goes_on_in(job)
                if claim:
                    claim(job.pk)
        except jobs.BusyError as error:
            number = runs.LoadRun(error.job).number
            raise ActRefusedError(f"Load test {number} is still running. Stop it or wait for it to finish.") from error
    return job


def stop(actor: Actor, job: Job) -> None:
    """End a load test after its present second. Raises RefusedError and ActRefusedError."""
    name = f"Load test {runs.LoadRun(job).number}"
    with act(actor, "load.stop", needs=Role.ADMINISTRATOR, broker=job.broker, subject=name) as done:
        try:
            jobs.cancel(job.pk)
        except jobs.EndedError as error:
            raise ActRefusedError(f"{name} has already ended.") from error
        done.sentence = "Stopping the load test."
