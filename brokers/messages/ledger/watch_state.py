"""The evidence about a replay's sent messages, as stored in the job's progress. Times are Unix milliseconds."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from brokers.core.clock import DAY_MS
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S

STATS_LAG_MS: Final = int(STATS_LAG_S * 1000)
# How long to watch for late failures after the consumers have taken the last message.
QUIET_MS: Final = 300_000
MAX_WATCH_MS: Final = DAY_MS
_FEW_MESSAGES: Final = 10


@dataclass(frozen=True, slots=True)
class QueueSample:
    """A queue's counts. `ready` and `consumers` are live if `is_live` is true, and the others are statistics.

    `total` is None without statistics. `prefetch` is the most that the consumers can hold, or None if unlimited.
    """

    ready: int
    consumers: int = 0
    unacked: int = 0
    total: int | None = None
    acks: int = 0
    redeliveries: int = 0
    prefetch: int | None = None
    is_live: bool = True
    # The part of `acks` that was automatic, and so says nothing about processing.
    auto_acks: int = 0
    # The number of basic.get calls, and whether some were recent. Such a client isn't among the consumers.
    fetches: int = 0
    is_polled: bool = False
    # RabbitMQ counts acks only for AMQP 0-9-1 channels, and only while it collects statistics.
    counts_acks: bool = True
    # The mean body size of the ready messages, or 0 if unknown.
    mean_size: float = 0


class WatchedTarget(msgspec.Struct):
    """A queue that received replayed messages. `acks` counts all its acks since the first of them."""

    ack_counter: int = 0
    redelivery_counter: int = 0
    consumers: int = 0
    auto_acks_before: int = 0
    has_auto_acks: bool = False
    sent: int = 0
    acks: int = 0
    redeliveries: int = 0
    redelivered_ms: int = 0
    # The number of acks that clears everything that was queued when the replay stopped sending.
    acks_to_drain: int | None = None
    has_delivered: bool = False
    is_drained: bool = False

    @property
    def is_requeuing(self) -> bool:
        """Whether messages seem to be in a requeue loop. A consumer's restart redelivers each of them only once."""
        return not self.is_drained and self.redeliveries > 2 * max(_FEW_MESSAGES, self.sent - self.acks)

    def record_sample(self, sample: QueueSample, now_ms: int) -> None:
        if sample.total is not None:
            # A node restart resets the counter.
            self.acks += sample.acks - self.ack_counter if sample.acks >= self.ack_counter else sample.acks
            if sample.redeliveries > self.redelivery_counter:
                self.redeliveries += sample.redeliveries - self.redelivery_counter
                self.redelivered_ms = now_ms
            self.ack_counter, self.redelivery_counter = sample.acks, sample.redeliveries
        self.has_auto_acks = self.has_auto_acks or sample.auto_acks > self.auto_acks_before
        self.consumers = sample.consumers
        self.has_delivered = self.has_delivered or bool(sample.consumers or self.acks) or sample.ready < self.sent

    def update_drained(self, sample: QueueSample, failed: int, sent_ms: int, now_ms: int) -> None:
        """Decide whether all replayed messages have left the queue."""
        is_current = now_ms - sent_ms >= STATS_LAG_MS
        if is_current and self.acks_to_drain is None and sample.total is not None:
            self.acks_to_drain = self.acks + sample.total
        is_empty = not sample.ready and not sample.total and (sample.is_live or sample.total is not None)
        # A message in a requeue loop stays in the queue, however many others are acked.
        is_looping = now_ms - self.redelivered_ms < STATS_LAG_MS
        is_passed = self.acks_to_drain is not None and self.acks + failed >= max(self.acks_to_drain, self.sent)
        self.is_drained = (is_empty and (is_current or self.acks + failed == self.sent)) or (
            is_passed and not is_looping
        )


class FailureQueue(msgspec.Struct):
    """A queue in which replayed messages would end up if they failed again.

    Its level is its depth plus the messages that Warren has removed from it since `since_ms`, so only arrivals raise
    the level. Arrivals are unread until a peek or collecting sorts them into `failed`, `suspected` and unrelated.
    """

    since_ms: int
    read_level: int
    level: int
    failed: int = 0
    suspected: int = 0
    is_readable: bool = True
    grown_ms: int = 0
    peeks: int = 0
    peeked_ms: int = 0
    # How many failures were known when the queue was last scanned.
    scanned: int = 0
    # When every arrival was last accounted for.
    verified_ms: int = 0
    # When a check last sent the queue a request, and the depth that the statistics showed at the last check.
    requested_ms: int = 0
    reported_depth: int = 0
    # The part of `suspected` that was found while archiving.
    suspected_in_archive: int = 0
    # Whether the queue is collected, and collecting hasn't stopped or stalled.
    is_collecting: bool = False
    # Since when messages have been waiting to be collected, or 0.
    awaited_ms: int = 0
    # How many messages had left a collected queue, and when that number last rose.
    collected: int = 0
    collected_ms: int = 0

    @property
    def unread(self) -> int:
        return self.level - self.read_level

    def record_level(self, level: int, now_ms: int) -> None:
        """Record a level. A lower one proves nothing: messages that expired or were purged can hide arrivals."""
        if level > self.level:
            self.level, self.grown_ms = level, now_ms
        if level == self.level and not self.unread:
            self.verified_ms = now_ms

    def record_collected(self, removed: int, drained_ms: int, now_ms: int) -> None:
        """Record that `removed` messages have left, including all that were queued at `drained_ms`."""
        if removed > self.collected:
            self.collected = removed
            self.collected_ms = now_ms
        self.read_level = max(self.read_level, removed)
        self.level = max(self.level, removed)
        self.verified_ms = max(self.verified_ms, drained_ms)
        if 0 < self.awaited_ms <= drained_ms:
            self.awaited_ms = 0
            self.level = self.read_level = removed
            self.is_readable = True


class Watch(msgspec.Struct):
    """Everything that Warren has observed about a replay's sent messages."""

    targets: dict[str, WatchedTarget] = {}
    failure_queues: dict[str, FailureQueue] = {}
    # The depth of each retry queue before the replay.
    retry_queues: dict[str, int] = {}
    retrying: int = 0
    retried_ms: int = 0
    retry_ttls_ms: dict[str, int] = {}
    # How long a message takes to pass through all the retry queues that aren't empty.
    retry_delay_ms: int = 0
    sent_ms: int = 0
    # How many messages were sent, and how many of the first ones RabbitMQ has counted acks for.
    sent: int = 0
    acked: int = 0
    # When the messages had left the targets, and when they had also left the retry queues.
    consumed_ms: int | None = None
    drained_ms: int | None = None
    # Why some messages can't be followed, and why the last check failed. Neither names a queue or a host.
    blind_spot: str = ""
    error: str = ""
    # Whether a crash can lose the newest messages of a retry or failure queue.
    can_lose_failures: bool = False

    @property
    def failed(self) -> int:
        """The number of messages that were found in a failure queue with the replay's header."""
        return sum(queue.failed for queue in self.failure_queues.values())

    @property
    def suspected(self) -> int:
        """The number of further failures that can't be told apart from replayed messages."""
        if not any(target.has_delivered for target in self.targets.values()):
            return 0
        queues = self.failure_queues.values()
        return sum(
            queue.suspected + (0 if queue.is_readable or queue.is_collecting else queue.unread) for queue in queues
        )

    @property
    def unread(self) -> int:
        return sum(queue.unread for queue in self.failure_queues.values())

    @property
    def reached_queues(self) -> set[str]:
        """The queues in which a replayed message can be rejected. Empty if they aren't all known."""
        if self.blind_spot or not self.targets:
            return set()
        return {*self.targets, *self.retry_queues, *self.failure_queues}

    @property
    def max_failures(self) -> int:
        """The number of arrivals in the failure queues that are not known to be unrelated."""
        return sum(queue.failed + queue.suspected + queue.unread for queue in self.failure_queues.values())

    @property
    def verified_ms(self) -> int:
        """The time up to which all failures are accounted for."""
        return min((queue.verified_ms for queue in self.failure_queues.values()), default=self.drained_ms or 0)

    @property
    def can_count_acks(self) -> bool:
        """Whether an ack in a target queue shows that a message was processed."""
        return not self.blind_spot and not any(target.has_auto_acks for target in self.targets.values())

    def record_sent(self, counts: Mapping[str, int], now_ms: int) -> None:
        """Record that more messages have reached the targets."""
        self.sent_ms, self.consumed_ms, self.drained_ms = now_ms, None, None
        for name, count in counts.items():
            if target := self.targets.get(name):
                target.sent, target.acks_to_drain, target.is_drained = target.sent + count, None, False

    def update_acked(self) -> None:
        """Count all messages as acked once they have left their targets, and each was acked or has failed again."""
        targets = self.targets.values()
        missing_acks = sum(max(0, target.sent - target.acks) for target in targets)
        if self.can_count_acks and missing_acks <= self.failed and all(target.is_drained for target in targets):
            self.acked = self.sent

    def get_end_ms(self) -> int:
        """Return when watching ends."""
        return self.sent_ms + MAX_WATCH_MS if self.drained_ms is None else self.drained_ms + QUIET_MS


def load_watch(progress: Mapping[str, Any]) -> Watch:
    return msgspec.convert(progress.get("watch", {}), Watch)


def serialize_watch(watch: Watch) -> dict[str, Any]:
    """Return the entry to merge into the job's progress."""
    return {"watch": msgspec.to_builtins(watch)}
