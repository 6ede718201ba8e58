"""Deduplicates identical concurrent broker requests, and limits how many can be pending."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from threading import Lock

from brokers.rabbitmq.http.client import BrokerResponse

# Pending requests per broker, so that a slow broker can't use up Warren's threads.
MOST_WAITING = 64
_waiting: Counter[int] = Counter()
_lock = Lock()


class RequestDeduplicator:
    """Lets identical concurrent requests share one call to the broker."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._running: dict[Hashable, Future[BrokerResponse]] = {}

    def get(self, key: Hashable, call: Callable[[], BrokerResponse]) -> BrokerResponse:
        """Run `call` and return its result. Concurrent callers with the same key share the result or exception."""
        with self._lock:
            running = self._running.get(key)
            own: Future[BrokerResponse] | None = None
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

    def invalidate(self) -> None:
        """Stop sharing the calls in progress. Call this after a write, so that later requests don't get older data."""
        with self._lock:
            self._running.clear()


class BusyError(Exception):
    """Too many requests are pending for a broker. The message is shown to the client."""


@contextmanager
def limit_concurrency(broker_id: int) -> Iterator[None]:
    """Limit the number of concurrent requests to a broker. Raises BusyError if the limit is reached."""
    with _lock:
        if _waiting[broker_id] >= MOST_WAITING:
            raise BusyError(f"{MOST_WAITING} requests are already waiting for this broker. Try again in a few seconds.")
        _waiting[broker_id] += 1
    try:
        yield
    finally:
        with _lock:
            _waiting[broker_id] -= 1
