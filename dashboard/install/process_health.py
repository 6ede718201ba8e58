"""Whether each kind of process is alive, wherever it runs: told by what it does, not by a list of processes."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping

import requests
from django.conf import settings

from brokers.jobs.models import Job, JobState
from brokers.jobs.tasks import look
from brokers.leases import now_ms
from dashboard.data_folder import COMMAND
from dashboard.install.finding import Finding
from dashboard.install.tasks import KIND, answer
from dashboard.supervisor.processes import address
from dashboard.supervisor.start_checks import running_at

# Each answers within a second, where the machine isn't busy.
PATIENCE_S = 10.0
_EVERY_S = 0.2
_TITLE = "Check by doctor"


def alive(patience_s: float = PATIENCE_S) -> Iterator[Finding]:
    """Yield a finding for web, worker, jobs and beat. Raises DatabaseError."""
    yield _web()
    # Paused, so that no jobs process takes it; the worker removes it.
    watched = Job.objects.create(kind=KIND, title=_TITLE, state=JobState.PAUSED, created_ms=now_ms())
    queued = Job.objects.create(kind=KIND, title=_TITLE, created_ms=now_ms())
    ours = Job.objects.filter(pk__in=[watched.pk, queued.pk])

    def worker_answered() -> bool:
        return not ours.filter(pk=watched.pk).exists()

    def job_done() -> bool:
        return ours.filter(pk=queued.pk, state=JobState.DONE).exists()

    try:
        answer.apply_async((watched.pk,), expires=patience_s, retry=False)
        by_beat = _within(patience_s, job_done)
        if not by_beat:
            # Where a jobs process takes it now, it was beat that did not say that it waits.
            look.apply_async(expires=patience_s, retry=False)
        by_us = by_beat or _within(patience_s / 2, job_done)
        yield _process("worker", _within(patience_s / 2, worker_answered), "polls brokers")
        yield _process("jobs", by_us, "replays messages and sends notifications")
        if by_us:
            yield _process("beat", by_beat, "schedules polls")
        else:
            yield Finding("beat", "Can't be checked until a jobs process is running.")
    finally:
        ours.delete()


def _web() -> Finding:
    here = running_at(settings.WARREN_DATA_DIR) or address()
    urls = [here, settings.PUBLIC_URL]
    for url in filter(None, urls):
        # Whatever name people use, this machine may ask by its own.
        if _answers(url, {"Host": "localhost"} if url == here else {}):
            return Finding("web", f"Responding at {url}.")
    return Finding(
        "web",
        f"No web process is responding at {' or '.join(filter(None, urls))}.",
        f"Start one with `{COMMAND} up` or `{COMMAND} run web`, or set WARREN_HOST and WARREN_PORT to where it "
        "listens.",
    )


def _answers(url: str, headers: Mapping[str, str]) -> bool:
    with requests.Session() as session:
        session.trust_env = False  # not by a proxy that the environment names
        try:
            return session.get(f"{url}/healthz", headers=headers, timeout=5).ok
        except requests.RequestException:
            return False


def _process(name: str, runs: bool, does: str) -> Finding:
    if runs:
        return Finding(name, "Running.")
    return Finding(
        name,
        f"Not responding. This process {does}.",
        f"Start one with `{COMMAND} up` or `{COMMAND} run {name}`, and check its log.",
    )


def _within(seconds: float, happened: Callable[[], bool]) -> bool:
    end = time.monotonic() + seconds
    while not happened():
        if time.monotonic() >= end:
            return False
        time.sleep(_EVERY_S)
    return True
