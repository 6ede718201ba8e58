"""Fixtures for in-process workers and a job kind whose behavior each test defines."""

from collections.abc import Callable, Iterator

import pytest

from brokers.jobs import kinds, running_job
from brokers.jobs.running_job import RunningJob
from brokers.jobs.worker import Worker
from tests.support.waiting import scale_timeout

RunFunction = Callable[[RunningJob], None]


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> Callable[[RunFunction], None]:
    """Return a function that sets what jobs of the kind `test` do."""
    monkeypatch.setattr(kinds, "_kinds", {})
    monkeypatch.setattr(running_job, "SYNC_S", 0.01)
    return lambda run: kinds.register_job_kind("test", run)


@pytest.fixture
def make_worker(transactional_db: None) -> Iterator[Callable[..., Worker]]:
    """Return a function that creates a worker. The workers stop when the test ends."""
    made: list[Worker] = []

    def make(jobs_at_once: int = 4) -> Worker:
        made.append(Worker(jobs_at_once))
        return made[-1]

    yield make
    for worker in made:
        worker.request_shutdown()
    assert all(worker.join(scale_timeout(20)) for worker in made)


@pytest.fixture
def worker(make_worker: Callable[..., Worker]) -> Worker:
    return make_worker()
