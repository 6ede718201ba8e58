"""Plants faults in periodic tasks, and keeps the runner from hiding the faults that nobody planted."""

import logging
import threading

import pytest
from django.db import connections

from tests.support.waiting import scale_timeout


class Hang:
    """A function that blocks until `release` is called. Call the code around it with `run`."""

    def __init__(self):
        self.calls = 0
        self._released = threading.Event()
        self._settled = threading.Event()
        self._threads = []

    def __call__(self, *_, **__):
        self.calls += 1
        self._settled.set()
        self._released.wait(scale_timeout(600))

    def run(self, function, *arguments):
        """Call a function on another thread, and wait until the function returns or hangs."""
        settled = self._settled = threading.Event()

        def call():
            try:
                function(*arguments)
            finally:
                connections.close_all()
                settled.set()

        self._threads.append(threading.Thread(target=call))
        self._threads[-1].start()
        assert settled.wait(scale_timeout(120))

    def release(self):
        self._released.set()
        for thread in self._threads:
            thread.join(scale_timeout(120))


@pytest.fixture
def hang(transactional_db, clock):
    planted = Hang()
    yield planted
    planted.release()


@pytest.fixture(autouse=True)
def _no_hidden_task_failures(request, monkeypatch):
    """Fail a test in which the runner caught an exception, unless the test is marked `planted_fault`."""
    monkeypatch.setattr("brokers.jobs.periodic.runner._paused_until", {})
    monkeypatch.setattr("brokers.jobs.periodic.runner._next_retry_at", {})
    records = []
    handler = logging.Handler(logging.ERROR)
    handler.emit = records.append
    logger = logging.getLogger("brokers.jobs.periodic.parts")
    logger.addHandler(handler)
    yield
    logger.removeHandler(handler)
    if records and not request.node.get_closest_marker("planted_fault"):
        pytest.fail(handler.format(records[0]), pytrace=False)
