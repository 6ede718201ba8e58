"""A thread pool whose idle threads end, and that can run urgent work first.

`ThreadPoolExecutor` keeps every thread and uses them in turn, so each holds memory and a database connection. After a
burst on 12 threads, polls of 30 queues left it with 15 MB and 12 connections, and this pool with 2 MB and one.
"""

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any

from django.db import connections

# Long enough for a thread to outlast the pause between two runs of a task that runs every minute.
_IDLE_S = 90.0


class ThreadPool(Executor):
    """Work goes to the thread that was busy last, so that the others can end."""

    def __init__(self, max_threads: int, name: str, idle_s: float = _IDLE_S) -> None:
        self._max_threads, self._name, self._idle_s = max_threads, name, idle_s
        self._lock = threading.Lock()
        self._queue: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._urgent: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._threads: set[threading.Thread] = set()
        # Setting one of these wakes its thread.
        self._idle: list[threading.Event] = []
        self._is_shut_down = False

    def submit[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        return self.enqueue(partial(function, *args, **kwargs))

    def enqueue[T](self, work: Callable[[], T], *, is_urgent: bool = False) -> Future[T]:
        """Urgent work starts before any other work that is queued."""
        future: Future[T] = Future()
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("The thread pool is shut down.")
            (self._urgent if is_urgent else self._queue).append((future, work))
            if self._idle:
                self._idle.pop().set()
            elif len(self._threads) < self._max_threads:
                thread = threading.Thread(target=self._work, name=self._name, daemon=True)
                thread.start()
                self._threads.add(thread)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        with self._lock:
            self._is_shut_down = True
            canceled = [future for future, _ in iter(self._take_next, None)] if cancel_futures else []
            while self._idle:
                self._idle.pop().set()
            threads = list(self._threads)
        for future in canceled:
            future.cancel()
        for thread in threads if wait else ():
            thread.join()

    def _take_next(self) -> tuple[Future[Any], Callable[[], Any]] | None:
        queue = self._urgent or self._queue
        return queue.popleft() if queue else None

    def _work(self) -> None:
        try:
            while self._run_next():
                pass
        finally:
            connections.close_all()

    def _run_next(self) -> bool:
        """Return False if this thread should end. A function of its own, so that an idle thread holds no result."""
        wake = threading.Event()
        with self._lock:
            work = self._take_next()
            if work is None and not self._is_shut_down:
                self._idle.append(wake)
            elif work is None:
                return False
        if work is not None:
            _run(*work)
        elif not wake.wait(self._idle_s):
            with self._lock:
                if not wake.is_set():
                    self._idle.remove(wake)
                    self._threads.remove(threading.current_thread())
                    return False
        return True


def _run[T](future: Future[T], function: Callable[[], T]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)
