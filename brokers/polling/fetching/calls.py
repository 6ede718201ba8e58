"""Runs requests concurrently in threads with a shared deadline, and records the cost of each."""

import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any

from brokers.core import clock
from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.errors import BrokerError, ErrorKind


@dataclass(slots=True)
class FetchJob[T]:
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


class RunningJobs:
    """Starts jobs concurrently. Deadlines are in seconds from the start. Every wait ends once `enough()` is true."""

    def __init__(self, jobs: Collection[FetchJob[Any]], enough: Callable[[], bool]) -> None:
        self._jobs = jobs
        self._enough = enough
        self._wake = threading.Condition()
        self._began = clock.monotonic()
        for job in jobs:
            threading.Thread(target=job.run, args=(self._wake,), name=f"ask {job.what} {job.node}", daemon=True).start()

    @property
    def elapsed_s(self) -> float:
        return clock.monotonic() - self._began

    def wait(self, deadline_s: float, only: Collection[FetchJob[Any]] | None = None) -> bool:
        """Wait for all jobs, or for those in `only`. Return False if the deadline passes first.

        If a job raises BrokerError, the error is stored on the job. Any other exception is re-raised.
        """
        jobs = self._jobs if only is None else only

        def is_finished() -> bool:
            return all(job.done.is_set() for job in jobs) or self._enough()

        with self._wake:
            while not is_finished() and (left_s := deadline_s - self.elapsed_s) > 0:
                self._wake.wait(left_s)
            in_time = is_finished()
        for job in jobs:
            if job.done.is_set() and job.fault is not None:
                raise job.fault
        return in_time


def build_timeout_error(what: str, where: str, deadline_s: float) -> BrokerError:
    return BrokerError(
        ErrorKind.TOO_SLOW,
        f"{where} did not respond within {deadline_s:g} s ({what}).",
        "Check the broker's load and the network connection.",
    )
