"""Lets a classic queue write its newest messages to disk during a long replay.

Nobody waits for a confirm of a dead-lettered message, so the queue writes it only when a buffer fills or the queue goes
idle. A replay keeps the queue busy, and a broker crash in that time loses the unwritten messages.
"""

from __future__ import annotations

from collections.abc import Callable

from brokers import clock
from brokers.rabbitmq.structs import Queue

IDLE_WITHIN_S = 10.0
# The messages stay at risk during the wait, so it helps only if the replay would take longer.
_SLOW_REPLAY_S, _FAST_REPLAY_S = 5.0, 30.0
_CHECK_S = 0.25
_ESTIMATE_AFTER_S = 3.0


def delays_writes(record: Queue) -> bool:
    return record.type in {"classic", None}


class DiskWriteWait:
    """Suspends a replay once, after its first batch, until the source queue reports that it is idle."""

    def __init__(self, record: Queue, ready: int, total: int, fetch_record: Callable[[], Queue]) -> None:
        is_written = bool(record.idle_since) and (record.messages_ready or 0) >= ready
        self._is_done = is_written or record.type not in {"classic", None} or record.durable is False
        self._idle_since, self._total, self._fetch_record = record.idle_since, total, fetch_record
        self._ready = ready
        self._began_at = self._check_at = clock.monotonic()
        self._ends_at: float | None = None

    def is_waiting(self, sent: int, rate: float | None) -> bool:
        """Return whether the replay must leave the queue alone. Raises BrokerError."""
        if self._is_done or not sent:
            return False
        now = clock.monotonic()
        if self._ends_at is None:
            left, elapsed_s = self._total - sent, now - self._began_at
            is_long = elapsed_s > _ESTIMATE_AFTER_S and left * elapsed_s / sent > _FAST_REPLAY_S
            if not is_long and not (rate and left / rate > _SLOW_REPLAY_S):
                return False
            self._ends_at = now + IDLE_WITHIN_S
        if now >= self._check_at:
            self._check_at = now + _CHECK_S
            record = self._fetch_record()
            # A growing queue never goes idle.
            is_futile = now >= self._ends_at or (record.messages or 0) > self._ready
            # Statistics lag. Until they show the replay, they can describe an idle time before the messages arrived.
            is_current = bool(record.consumers or record.messages_unacknowledged)
            self._is_done = is_futile or (is_current and record.idle_since not in {None, self._idle_since})
        return not self._is_done
