"""What several tools ask for at the same moment is asked of the broker once, and each gets that answer."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from concurrent.futures import Future
from threading import Lock

from brokers.rabbitmq.http import Answer


class SharedCalls:
    """The calls that are under way, by what they ask for."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._running: dict[Hashable, Future[Answer]] = {}

    def get(self, key: Hashable, call: Callable[[], Answer]) -> Answer:
        """Make a call, or wait for the answer of one that asks for the same. Raises what the call raises."""
        with self._lock:
            running = self._running.get(key)
            own: Future[Answer] | None = None
            if running is None:
                running = own = self._running[key] = Future()
        if own is not None:
            try:
                own.set_result(call())
            except BaseException as error:
                own.set_exception(error)
                raise
            finally:
                with self._lock:
                    if self._running.get(key) is own:
                        del self._running[key]
        return running.result()

    def changed(self) -> None:
        """Something was changed: who asks from now on gets no answer of a call that began before."""
        with self._lock:
            self._running.clear()
