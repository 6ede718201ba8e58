"""Counts the queues that a replay's messages would reach if they failed again."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from brokers.core import clock
from brokers.messages.followed.give_way import suspend_auto_scans
from brokers.messages.ledger.watch_state import STATS_LAG_MS, FailureQueue
from brokers.messages.sending.watch.collecting import follow_collecting, request_unread_messages
from brokers.messages.sending.watch.failure_rate import FailureRate
from brokers.messages.sending.watch.queues import QueueMeter, count_removed_messages

_COLLECTING_INTERVAL_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class SourceRead:
    """A pass over the source queue: its depth at the start, and a function that counts the deliveries since.

    Up to `max_redeliveries` of the messages may have been sent already, and restored by a crash.
    """

    depth: int
    count_deliveries: Callable[[], int]
    max_redeliveries: int


class FailureLevels:
    """Keeps the levels of `queues` current. A level includes the messages that Warren has removed or is holding."""

    def __init__(self, job_id: int, source: str, queues: dict[str, FailureQueue], meter: QueueMeter) -> None:
        # The source queue at the start of the pass. It is watched only if it can receive failures.
        self.source_queue: FailureQueue | None = None
        # The queues whose last count was live, and from which nobody else takes messages.
        self.counted_live: set[str] = set()
        self._job_id = job_id
        self._source = source
        self._queues = queues
        self._meter = meter
        self._read: SourceRead | None = None
        self._removed: dict[str, int] = {}
        self._follow_at = clock.monotonic()

    def begin_pass(self, read: SourceRead | None) -> None:
        """`read` is None unless the pass reads a queue of the meter's vhost."""
        self._read = read
        self.source_queue = FailureQueue(clock.now_ms(), read.depth, read.depth) if read else None
        self._count_removed_messages()
        if read and self._source in self._queues:
            self._discount_restored_messages(read)

    def end_read(self) -> None:
        self._read = None
        self._count_removed_messages()

    def add_queue(self, name: str) -> None:
        if name in self._queues:
            return
        if self.source_queue and name == self._source:
            self._queues[name] = self.source_queue
            return
        suspend_auto_scans(self._meter.broker.pk, self._meter.vhost, name)
        if counts := self._meter.fetch_live_counts(name):
            self._queues[name] = FailureQueue(clock.now_ms(), counts[0], counts[0])

    def follow_collecting(self, rate: FailureRate) -> None:
        if clock.monotonic() < self._follow_at:
            return
        meter = self._meter
        with rate.identifying():
            for name, queue in self._queues.items():
                if self._read and name == self._source:
                    # Collecting waits for this job.
                    queue.is_collecting = False
                    continue
                removed = follow_collecting(self._job_id, meter.broker.pk, meter.vhost, name, queue)
                if removed is not None:
                    self._removed[name] = removed
        self._follow_at = clock.monotonic() + _COLLECTING_INTERVAL_S

    def measure(self) -> None:
        """Raises BrokerError."""
        self.counted_live.clear()
        for name, queue in self._queues.items():
            queue.level = max(queue.level, self._fetch_level(name))
            if queue.unread:
                request_unread_messages(self._meter.broker.pk, self._meter.vhost, name, queue)

    def _count_removed_messages(self) -> None:
        for name, queue in self._queues.items():
            self._removed[name] = count_removed_messages(self._meter.broker.pk, self._meter.vhost, name, queue.since_ms)

    def _discount_restored_messages(self, read: SourceRead) -> None:
        """Assume that the source queue's growth since the last count consists of originals whose acks were lost.

        The pass removes or logs those, so real failures among the growth show in the first count after it.
        """
        name = self._source
        growth = read.depth + self._removed[name] - self._queues[name].level
        self._removed[name] -= min(max(0, growth), read.max_redeliveries)

    def _fetch_level(self, name: str) -> int:
        """Return a queue's level, or 0 if it is unknown."""
        removed = self._removed.get(name, 0)
        if self._read and name == self._source:
            # Count deliveries first, so that none is counted as ready too.
            read = self._read.count_deliveries()
            counts = self._meter.fetch_live_counts(name)
            # One consumer is the replay's own.
            if counts and counts[1] <= 1:
                self.counted_live.add(name)
            return counts[0] + read + removed if counts else 0
        if self._queues[name].is_collecting:
            # The statistics would include messages that have been collected since.
            counts = self._meter.fetch_live_counts(name)
            return counts[0] + removed if counts else 0
        sample = self._meter.fetch_sample_between_writes(name)
        # Early statistics can include messages that were removed before the replay.
        is_early = clock.now_ms() - self._queues[name].since_ms < STATS_LAG_MS
        if sample is None or (is_early and not sample.is_live):
            return 0
        level = sample.ready + removed
        # After a purge, the level hides as many failures as were purged.
        has_shrunk = level < self._queues[name].level
        if sample.is_live and not (sample.consumers or sample.is_polled or has_shrunk):
            self.counted_live.add(name)
        return level
