"""Runs requests concurrently in threads with a shared deadline, and records the cost of each."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from brokers import clock
from brokers.collect.responses.costs import RequestCost
from brokers.rabbitmq.errors import BrokerError, ErrorKind

T = TypeVar("T")


@dataclass(slots=True)
class FetchJob(Generic[T]):
    """A series of requests to one endpoint, run in its own thread.

    A job that misses its deadline is not canceled. It keeps running until its requests time out.

    - `ask`: the function that makes the requests.
    - `answer`: the function's return value.
    - `error`: the BrokerError that the function raised, if any.
    """

    what: str
    node: str
    ask: Callable[[list[RequestCost]], T]
    tier: str = ""
    answer: T | None = None
    error: BrokerError | None = None
    fault: Exception | None = None
    ended_ms: int = 0
    cpu_s: float = 0.0
    measures: list[RequestCost] = field(default_factory=list)
    done: threading.Event = field(default_factory=threading.Event)

    def run(self, wake: threading.Condition) -> None:
        """Make the requests and notify `wake` when done. Runs in the job's thread."""
        began, cpu = time.perf_counter(), time.thread_time()
        taken: list[RequestCost] = []
        try:
            self.answer = self.ask(taken)
        except BrokerError as error:
            self.error = error
            # Earlier requests, such as previous pages of a list, are already recorded.
            took = max(0.0, time.perf_counter() - began - sum(call.seconds for call in taken))
            taken.append(
                RequestCost(self.what, self.node, took, error=error.detail, tier=self.tier, kind=str(error.kind))
            )
        except Exception as error:  # noqa: BLE001 (raised again in the thread that waits)
            self.fault = error
        self.measures = taken
        self.cpu_s = time.thread_time() - cpu
        self.ended_ms = clock.now_ms()
        with wake:
            self.done.set()
            wake.notify_all()


def run_fetch_jobs(
    jobs: list[FetchJob[T]],
    deadlines_s: tuple[float, float],
    takes_longer: Callable[[], None],
    enough: Callable[[], bool],
) -> None:
    """Run jobs concurrently until all finish, `enough()` returns True, or time runs out.

    `deadlines_s` is a soft and a hard timeout, in seconds. The `takes_longer` callback is called at the soft timeout,
    and waiting stops at the hard timeout.

    If a job raises BrokerError, the error is stored on the job. Any other exception is re-raised.
    """
    wake = threading.Condition()
    began = clock.monotonic()
    for job in jobs:
        threading.Thread(target=job.run, args=(wake,), name=f"ask {job.what} {job.node}", daemon=True).start()
    if not _wait_for_jobs(jobs, wake, began + deadlines_s[0], enough):
        takes_longer()
        _wait_for_jobs(jobs, wake, began + deadlines_s[1], enough)
    for job in jobs:
        if job.done.is_set() and job.fault is not None:
            raise job.fault


def _wait_for_jobs(jobs: list[FetchJob[T]], wake: threading.Condition, ends: float, enough: Callable[[], bool]) -> bool:
    """Wait until all jobs finish or `enough` returns true. Return False if the deadline `ends` passes first."""
    with wake:
        while not all(job.done.is_set() for job in jobs) and not enough():
            left = ends - clock.monotonic()
            if left <= 0:
                return False
            wake.wait(left)
    return True


def build_timeout_error(what: str, where: str, deadline_s: float) -> BrokerError:
    return BrokerError(
        ErrorKind.TOO_SLOW,
        f"{where} did not respond within {deadline_s:g} s ({what}).",
        "Check the broker's load and the network connection.",
    )
