"""What this package runs as jobs. Their code is imported by the worker that runs them, not at each start."""

from __future__ import annotations

from typing import Any

from brokers.jobs import kinds
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.jobs.signals import job_ended
from brokers.messages.replay.spec import REPLAY, spec_of


def register() -> None:
    """Name the function of each kind."""
    kinds.register(REPLAY, _replay)
    job_ended.connect(_end, dispatch_uid="resolving messages in doubt")


def _replay(running: RunningJob) -> None:
    from brokers.messages.replay.run import run  # noqa: PLC0415 - see above

    run(running)


def _end(job: Job, **_: Any) -> None:
    """List what a replay had under way when it was ended from outside, or gave up: nobody goes on with it."""
    if job.kind != REPLAY:
        return
    from brokers.messages.replay import doubt_decisions, ledger  # noqa: PLC0415 - see above
    from brokers.messages.replay.inbox_source import return_what_was_not_confirmed  # noqa: PLC0415

    if ledger.doubt_what_was_not_confirmed(job.pk):
        return_what_was_not_confirmed(job.pk)
        job.counts = {**job.counts, "in_doubt": ledger.counts(job.pk)[ledger.LetterOutcome.DOUBT]}
        Job.objects.filter(pk=job.pk).update(counts=job.counts)
    if spec_of(job.params).target.kind == "inbox" and (archived := ledger.count_archived(job.pk, job.progress)):
        job.counts = {**job.counts, "to_inbox": archived}
        Job.objects.filter(pk=job.pk).update(counts=job.counts)
    doubt_decisions.finish(job)
