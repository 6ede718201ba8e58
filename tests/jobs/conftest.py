"""Workers of the test's own, in this process, and a kind of job that does what a test says."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from brokers.jobs import kinds, running_job
from brokers.jobs.running_job import RunningJob
from brokers.jobs.worker import Worker

RunFunction = Callable[[RunningJob], None]


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> Callable[[RunFunction], None]:
    """Return a function that sets what jobs of the kind `test` do."""
    monkeypatch.setattr(kinds, "_kinds", {})
    monkeypatch.setattr(running_job, "SYNC_S", 0.01)
    return lambda run: kinds.register("test", run)


@pytest.fixture
def make_worker(transactional_db: None) -> Iterator[Callable[..., Worker]]:
    """Return a function that makes a worker, which ends with the test."""
    made: list[Worker] = []

    def make(jobs_at_once: int = 4) -> Worker:
        made.append(Worker(jobs_at_once))
        return made[-1]

    yield make
    for worker in made:
        worker.ask_to_end()
    assert all(worker.join(20) for worker in made)


@pytest.fixture
def worker(make_worker: Callable[..., Worker]) -> Worker:
    """One worker."""
    return make_worker()
