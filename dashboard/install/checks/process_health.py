"""Checks that the worker, jobs and beat processes are running.

The check sends them test tasks, so it works even if they run on other machines.
"""

from collections.abc import Callable, Iterator, Sequence

from celery import current_app

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from dashboard.common.process_checks.finding import Finding
from dashboard.core.config.data_folder import COMMAND
from dashboard.install.checks.shared_settings import find_differing_settings
from dashboard.install.checks.tasks import KIND, answer
from dashboard.schedule import START_JOBS

# Each process normally responds within a second.
PATIENCE_S = 10.0
_EVERY_S = 0.2
_TITLE = "Check by doctor"


def check_background_processes(patience_s: float = PATIENCE_S) -> Iterator[Finding]:
    """Check that the worker, jobs and beat processes are running, and yield a result for each. Raises DatabaseError."""
    # Paused, so that no jobs process runs it.
    watched = Job.objects.create(kind=KIND, title=_TITLE, state=JobState.PAUSED, created_ms=clock.now_ms())
    queued = Job.objects.create(kind=KIND, title=_TITLE, created_ms=clock.now_ms())
    ours = Job.objects.filter(pk__in=[watched.pk, queued.pk])

    def has_worker_responded() -> bool:
        return not ours.filter(pk=watched.pk, progress={}).exists()

    def is_job_done() -> bool:
        return ours.filter(pk=queued.pk, state=JobState.DONE).exists()

    try:
        answer.apply_async((watched.pk,), expires=patience_s, retry=False)
        by_beat = _wait_until(patience_s, is_job_done)
        if not by_beat:
            # If a jobs process runs the job now, then beat failed to announce it.
            current_app.send_task(START_JOBS.name, expires=patience_s, retry=False)
        by_us = by_beat or _wait_until(patience_s / 2, is_job_done)
        by_worker = _wait_until(patience_s / 2, has_worker_responded)
        reports = dict(ours.values_list("pk", "progress"))
        yield _build_process_check_result(
            "worker", by_worker, "polls brokers", find_differing_settings(reports.get(watched.pk, {}))
        )
        yield _build_process_check_result(
            "jobs", by_us, "replays messages and sends notifications", find_differing_settings(reports[queued.pk])
        )
        if by_us:
            yield _build_process_check_result("beat", by_beat, "schedules polls")
        else:
            yield Finding("beat", "Can't be checked until a jobs process is running.")
    finally:
        ours.delete()


def _build_process_check_result(name: str, runs: bool, does: str, different: Sequence[str] = ()) -> Finding:
    if runs and different:
        return Finding(
            name,
            f"Running, but it differs from this command in {', '.join(different)}.",
            "Use the same version and settings for all processes and for this command. Restart after a change.",
        )
    if runs:
        return Finding(name, "Running.")
    return Finding(
        name,
        f"Not responding. This process {does}.",
        f"Start one with `{COMMAND} up` or `{COMMAND} run {name}`, and check its log. All processes need the same "
        "WARREN_REDIS_URL, including the database number, or the same data folder if Redis isn't used.",
    )


def _wait_until(seconds: float, happened: Callable[[], bool]) -> bool:
    end = clock.monotonic() + seconds
    while not happened():
        if clock.monotonic() >= end:
            return False
        clock.sleep(_EVERY_S)
    return True
