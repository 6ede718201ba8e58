"""A separate thread pool for live updates, so that they and HTTP requests never block each other."""

import asyncio
import threading
import time
from collections.abc import Callable
from functools import partial

from django.db import close_old_connections

from brokers.core.thread_pool import ThreadPool
from dashboard.common.process_checks import liveness

# The GIL lets only one view compute at a time. The second thread runs while the first waits for a slow source.
THREADS = 2
LOOP_NAME = "live update"
pool = ThreadPool(THREADS, "live")


class Turns:
    """Runs one function at a time, unless the running one has taken longer than `patience_s`.

    NumPy and the database release the GIL many times per view. Switching to another view each time costs 15% more CPU.
    """

    def __init__(self, patience_s: float = 0.2) -> None:
        self._patience_s = patience_s
        self._lock = threading.Lock()
        self._deadline = 0.0

    def run[T](self, work: Callable[[], T]) -> T:
        if not self._lock.acquire(timeout=max(0.001, self._deadline - time.perf_counter())):
            return work()
        try:
            self._deadline = time.perf_counter() + self._patience_s
            return work()
        finally:
            self._lock.release()


async def run_in_thread[T](work: Callable[[], T], *, is_urgent: bool = False) -> T:
    """Call `work` in the thread pool and return its result. Use this for code that queries the database."""
    return await asyncio.wrap_future(pool.enqueue(partial(_run_with_connection_cleanup, work), is_urgent=is_urgent))


def _run_with_connection_cleanup[T](work: Callable[[], T]) -> T:
    close_old_connections()
    try:
        return work()
    finally:
        # A pool with a long backlog isn't hung while it is finishing work.
        liveness.record_loop(LOOP_NAME)
        close_old_connections()
