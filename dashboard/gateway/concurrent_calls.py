"""Bounds the calls to a broker: equal calls at the same moment share one answer, and only so many may wait."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from threading import Lock

from brokers.rabbitmq.http import Answer

# Calls for one broker: a slow one takes no more of Warren's threads than that.
MOST_WAITING = 64
_waiting: Counter[int] = Counter()
_lock = Lock()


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


class BusyError(Exception):
    """So many calls wait for a broker that no other is taken. The message is a sentence for the tool's person."""


@contextmanager
def waiting(broker_id: int) -> Iterator[None]:
    """Make a call to a broker in the body. Raises BusyError where too many are under way."""
    with _lock:
        if _waiting[broker_id] >= MOST_WAITING:
            raise BusyError(f"{MOST_WAITING} requests are already waiting for this broker. Try again in a few seconds.")
        _waiting[broker_id] += 1
    try:
        yield
    finally:
        with _lock:
            _waiting[broker_id] -= 1
