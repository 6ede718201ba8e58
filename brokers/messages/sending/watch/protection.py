"""Decides how many messages a replay may send without harming the consumers. Times are monotonic seconds."""

import math
from collections import deque
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from brokers.messages.ledger.spec import FAILURE_PERCENT
from brokers.messages.ledger.watch_state import QueueSample
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S

# A replay that can't send for this long pauses, to release the messages and the worker that it holds.
MAX_STALL_S: Final = 300.0
# This many messages may be sent before any is known to be processed. Each success then allows `_GROWTH` more.
TRIAL: Final = 300
_GROWTH: Final = 9
# If rejections are dropped, a consumer that breaks can lose everything that was allowed.
_CAREFUL_GROWTH: Final = 4
# The failure rate covers about this many recent messages.
WINDOW: Final = 500
# Each message that vanished without an ack cancels this many successes.
_LOSS_WEIGHT: Final = 100 // FAILURE_PERCENT - 1
# A message counts as a success only after this time, because its failure takes a moment to show.
_SETTLE_S: Final = 1.0
_LIVE_SETTLE_S: Final = 0.1
_MIN_FAILURES: Final = 10
# Consumers that were here this recently may only be restarting.
_RESTART_S: Final = 30.0


class Evidence(Enum):
    """What shows that a message which has left its queue hasn't failed."""

    # Each rejection would show at once in a dead-letter queue's count. Missing acks are then only a brake.
    LIVE = auto()
    # A count might miss a rejection, so only an ack is proof.
    ACKS = auto()
    # A rejection would be dropped, so nothing but missing acks can stop the replay.
    ONLY_ACKS = auto()
    # Even the failures show only in the statistics.
    STATISTICS = auto()


@dataclass(slots=True)
class TargetFlow:
    """Estimates how many replayed messages a queue's consumers have finished.

    RabbitMQ reports ready messages at once, but unacked messages and acks only every few seconds.
    """

    sent: int = 0
    delivered: int = 0
    processed: int = 0
    acks: int = 0
    prefetch: int | None = None
    # Until when a client may be reading the queue, and since when RabbitMQ can't count all acks.
    _read_until: float = math.inf
    _consumed_at: float = -math.inf
    _uncounted_since: float | None = None
    # The processed messages for which no ack can be expected.
    _uncounted: int = 0
    # Each mark has a time, the number sent by then, and the number of acks that clears those messages.
    _marks: deque[tuple[float, int, int]] = field(default_factory=deque)
    _history: deque[tuple[float, int]] = field(default_factory=lambda: deque([(0.0, 0)]))

    def record_sample(self, sample: QueueSample, acks: int, now: float) -> None:
        """Update the estimates. `acks` counts the queue's acks since this flow's first message."""
        self.prefetch, self.acks, marks = sample.prefetch, acks, self._marks
        if not marks or marks[-1][1] < self.sent:
            marks.append((now, self.sent, max(self.sent, acks + sample.ready + sample.unacked)))
        left_queue = self.sent - sample.ready if sample.is_live else 0
        bounds = [self.processed, min(left_queue, acks)]
        if sample.prefetch is not None:
            bounds.append(left_queue - sample.prefetch)
        for at, sent, acks_to_clear in marks:
            if acks >= acks_to_clear:
                bounds.append(sent)
            elif now - at >= STATS_LAG_S:
                bounds.append(sent - sample.ready - sample.unacked)
        self.processed = max(bounds)
        self._record_readers(sample, now)
        self.delivered = max(self.delivered, self.processed, left_queue)
        while marks and marks[0][1] <= self.processed:
            marks.popleft()
        self._history.append((now, self.processed))
        while now - self._history[1][0] > STATS_LAG_S:
            self._history.popleft()

    def is_idle(self, now: float) -> bool:
        """Return whether the queue is known to have no readers to protect."""
        return now > self._read_until

    def count_allowed_by_backlog(self, limit: int, now: float) -> int:
        """Return how many more messages keep the replay's share of the backlog within `limit`."""
        # Without a prefetch limit the backlog is unacked. Assume that the consumers keep their recent rate.
        recent = self.processed - self._get_processed_at(now - STATS_LAG_S)
        held = recent if self.prefetch is None else self.prefetch
        return min(self.delivered, self.processed + held) + limit - self.sent

    def count_allowed_by_successes(self, failures: int, now: float, evidence: Evidence = Evidence.ACKS) -> int:
        """Return how many more messages the successes justify."""
        if evidence is Evidence.LIVE and self.prefetch is not None:
            successes = self._get_processed_at(now - _LIVE_SETTLE_S) - failures
        else:
            settled = self._get_processed_at(now - (STATS_LAG_S if evidence is Evidence.STATISTICS else _SETTLE_S))
            successes = min(settled - failures, self.acks + self._uncounted)
        lost = max(0, self.count_missing_acks(now) - self._uncounted - failures)
        growth = _CAREFUL_GROWTH if evidence is Evidence.ONLY_ACKS else _GROWTH
        return TRIAL + growth * max(0, successes - _LOSS_WEIGHT * lost) - self.sent

    def count_missing_acks(self, now: float) -> int:
        """Count the messages that have left the queue, and whose acks the statistics should show by now."""
        return max(0, self._get_processed_at(now - STATS_LAG_S) - self.acks)

    def lacks_acks(self, now: float) -> bool:
        """Return whether too many messages have left the queue without an ack, whatever else is failing."""
        processed = self._get_processed_at(now - STATS_LAG_S)
        return FailureWindow().is_exceeded(processed, self.count_missing_acks(now) - self._uncounted)

    def _record_readers(self, sample: QueueSample, now: float) -> None:
        if sample.consumers:
            self._consumed_at = now
        self._read_until = math.inf if sample.is_polled else self._consumed_at + _RESTART_S
        if sample.counts_acks:
            self._uncounted_since = None
        elif self._uncounted_since is None:
            self._uncounted_since = now
        elif now - self._uncounted_since >= STATS_LAG_S:
            # The statistics would list a new AMQP 0-9-1 consumer by now.
            self._uncounted = max(self._uncounted, self.processed - self.acks)

    def _get_processed_at(self, moment: float) -> int:
        return next((processed for at, processed in reversed(self._history) if at <= moment), 0)


@dataclass(slots=True)
class FailureWindow:
    """Compares failures with recent deliveries, so that a good start doesn't hide a consumer that breaks later."""

    _delivered: int = 0
    _failures: int = 0

    def is_exceeded(self, delivered: int, failures: int) -> bool:
        recent = delivered - self._delivered
        return delivered > 0 and failures - self._failures >= max(_MIN_FAILURES, recent * FAILURE_PERCENT / 100)

    def advance(self, processed: int, failures: int) -> None:
        if processed - self._delivered >= WINDOW:
            self._delivered, self._failures = processed, failures

    def forget_unrelated(self, failures: int) -> None:
        """Adjust to a lower total, after a peek has shown that some failures were unrelated."""
        self._failures = min(self._failures, failures)
