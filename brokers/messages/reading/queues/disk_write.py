"""Leaves a classic queue alone after dead letters have arrived, so that it writes them to disk.

Nobody waits for a confirm of a dead letter, so the queue writes it only when a buffer fills or the queue goes idle. Any
AMQP request keeps the queue from going idle, even a passive declare. Fetching its statistics doesn't.
"""

import math
from collections.abc import Callable

from brokers.core import clock
from brokers.rabbitmq.management.structs import Queue

# A queue goes idle after 1 to 22 s without a request. That timeout grows if a request wakes the queue within 11 s of
# the previous one (`adjust_timeout_state` in RabbitMQ's gen_server2). The minimum also outlasts stale statistics.
_MIN_REST_S = 12.0
IDLE_WITHIN_S = 30.0
_ARRIVALS_STOPPED_S = 2.0
# Shorter than the shortest timeout, so that counting a queue doesn't make its timeout grow.
_CHECK_S = 0.5
# The messages stay at risk during a wait, so it helps only if the replay would take longer.
_SLOW_REPLAY_S = 5.0
_FAST_REPLAY_S = 30.0
_RATE_WINDOW_S = 5.0


def delays_writes(record: Queue) -> bool:
    return record.type in {"classic", None}


def has_rested(record: Queue, rested_s: float) -> bool:
    """Return whether Warren may use a queue again, after leaving it alone for `rested_s` seconds."""
    if not delays_writes(record) or record.durable is False or rested_s >= IDLE_WITHIN_S:
        return True
    return rested_s >= _MIN_REST_S and bool(record.idle_since)


class DiskWriteWait:
    """Decides when to stop using a queue: once its arrivals have stopped, and until it has rested.

    `record` and `level` describe the queue before Warren's first request. The level must rise with each arrival.
    """

    def __init__(self, record: Queue, level: int, fetch_record: Callable[[], Queue]) -> None:
        self._fetch_record = fetch_record
        self.level = level
        self._first_idle_since = record.idle_since
        self._is_written = not level or (bool(record.idle_since) and (record.messages_ready or 0) >= level)
        self._has_grown = False
        self._grown_at = -math.inf
        self._counted_at = clock.monotonic()
        self._check_at = -math.inf
        self._began_at: float | None = None
        self._max_depth = level

    @property
    def has_begun(self) -> bool:
        return self._began_at is not None

    def record_level(self, level: int) -> None:
        self._counted_at = clock.monotonic()
        if level > self.level:
            self._is_written = False
            self._has_grown = True
            self._grown_at = self._counted_at
        self.level = level

    def is_waiting(self) -> bool:
        """Return whether the caller must leave the queue alone. Raises BrokerError."""
        now = clock.monotonic()
        if now < self._check_at:
            return self.has_begun
        if self._began_at is None:
            if self._is_written or self._counted_at - self._grown_at < _ARRIVALS_STOPPED_S:
                return False
            self._began_at = now
            self._max_depth = self.level
        record = self._fetch_record()
        rested_s = now - self._began_at
        self._check_at = now + _CHECK_S
        self._is_written = has_rested(record, rested_s) or self._has_written_backlog(record)
        # A growing queue wouldn't go idle without Warren either.
        if self._is_written or (record.messages or 0) > self._max_depth:
            self._began_at = None
            # Wait at most half of the time.
            self._check_at += rested_s
        elif rested_s >= _MIN_REST_S:
            self._max_depth = record.messages or 0
        return self.has_begun

    def _has_written_backlog(self, record: Queue) -> bool:
        """Return whether a queue without arrivals has gone idle since a replay began to read it."""
        # Until the statistics show the replay, they can describe an idle time before the messages arrived.
        is_current = bool(record.consumers or record.messages_unacknowledged)
        return is_current and not self._has_grown and record.idle_since not in {None, self._first_idle_since}


class SourceWriteWait:
    """Suspends a pass for its queue's `DiskWriteWait`, unless the replay is about to end anyway.

    `total` is the number of messages that the whole replay handles.
    """

    def __init__(self, wait: DiskWriteWait, total: int, fetch_level: Callable[[], int]) -> None:
        self._wait = wait
        self._total = total
        self._fetch_level = fetch_level
        self._count_at = -math.inf
        self._window: tuple[float, int] | None = None
        self._recent_rate = math.inf

    def is_waiting(self, handled: int, rate_limit: float | None) -> bool:
        """Return whether the replay must leave the queue alone. Raises BrokerError."""
        if self._wait.has_begun:
            self._window = None
        elif not handled or not self._is_far_from_done(handled, rate_limit):
            return False
        elif clock.monotonic() >= self._count_at:
            self._count_at = clock.monotonic() + _CHECK_S
            # Deliveries that are on their way make a level too low.
            self._wait.record_level(max(self._wait.level, self._fetch_level()))
        return self._wait.is_waiting()

    def _is_far_from_done(self, handled: int, rate_limit: float | None) -> bool:
        now = clock.monotonic()
        self._window = self._window or (now, handled)
        since, handled_before = self._window
        if now - since >= _RATE_WINDOW_S:
            self._recent_rate = (handled - handled_before) / (now - since)
            self._window = (now, handled)
        left = self._total - handled
        return left > min(self._recent_rate * _FAST_REPLAY_S, (rate_limit or math.inf) * _SLOW_REPLAY_S)
