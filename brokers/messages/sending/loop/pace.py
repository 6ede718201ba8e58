"""Limits the rate at which a replay publishes."""

import threading
from dataclasses import dataclass

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.models import LedgerBatch
from brokers.messages.reading.queues.disk_write import SourceWriteWait
from brokers.messages.sending.watch.monitor import ReplayMonitor

# How often the rate is reloaded, since users can change it during a replay.
_READ_EVERY_S = 1.0
_UNBOUNDED = 1_000_000


class ReplayRateLimiter:
    """A token bucket for one replay. `rate` is in messages per second, or None for no limit."""

    def __init__(self, job_id: int, rate: float | None) -> None:
        self.rate = rate
        self._job_id = job_id
        self._may_send = 0.0
        self._read_at = self._counted_at = clock.monotonic()
        last_ms = LedgerBatch.objects.filter(job_id=job_id).order_by("-number").values_list("written_ms", flat=True)[:1]
        for written_ms in last_ms:
            # Credit the time since the last batch, so that a restart doesn't delay a slow replay.
            self._counted_at -= max(0.0, clock.now_s() - written_ms / 1000)

    def count_messages_allowed_now(self) -> int:
        now = clock.monotonic()
        if now - self._read_at > _READ_EVERY_S:
            self._read_at = now
            self.rate = Job.objects.filter(pk=self._job_id).values_list("params__rate", flat=True).first()
        if self.rate is None:
            self._may_send, self._counted_at = 0.0, now
            return _UNBOUNDED
        self._may_send = min(max(1.0, self.rate), self._may_send + (now - self._counted_at) * self.rate)
        self._counted_at = now
        return int(self._may_send)

    def record_sent(self, count: int) -> None:
        self._may_send -= count

    def count_messages_allowed_within(self, seconds: float) -> int:
        """Return how many messages may be sent in `seconds` at the current rate. The result is at least 1."""
        return _UNBOUNDED if self.rate is None else max(1, int(self.rate * seconds))


@dataclass(slots=True)
class Throttle:
    """Combines everything that slows a replay: its rate limit, its consumers, and the source queue's disk write."""

    limiter: ReplayRateLimiter
    monitor: ReplayMonitor
    # See `RunningJob.paced`.
    paced: threading.Event
    disk_write: SourceWriteWait | None = None
    waits_for: str = ""

    def count_messages_allowed_now(self, handled: int, in_flight: int) -> int:
        """Return how many more messages may be sent now. Raises BrokerError."""
        allowed = self._apply_limits(handled, in_flight)
        if self.limiter.rate is not None or not (allowed or in_flight):
            self.paced.set()
        return allowed

    def _apply_limits(self, handled: int, in_flight: int) -> int:
        # Measuring the source queue would keep it from going idle, so the monitor waits too.
        if self.disk_write is not None and self.disk_write.is_waiting(handled, self.limiter.rate):
            self.waits_for = "RabbitMQ is writing the queue’s newest messages to disk."
            return 0
        allowed = self.limiter.count_messages_allowed_now()
        if allowed:
            allowed = min(allowed, self.monitor.count_messages_allowed_now() - in_flight)
        self.waits_for = self.monitor.waits_for
        return max(0, allowed)
