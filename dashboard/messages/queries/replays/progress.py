"""Computes a replay's progress: its counts by outcome, remaining messages and rate."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.jobs.models import LIVE, JobState
from brokers.messages.ledger.ledger import MessageOutcome

# The current rate is measured over this much of the latest sending time.
_PACE_MS = 10_000
# A longer gap between settled batches means that the replay was waiting or rate limited.
_BREAK_MS = 2000
# The number of steps in the chart of the whole run.
STEPS = 60


@dataclass(frozen=True, slots=True)
class SendInterval:
    """A batch of messages confirmed together, with its start and end in Unix milliseconds."""

    begin_ms: float
    end_ms: float
    messages: int


@dataclass(frozen=True, slots=True)
class ReplayProgress:
    """A replay's message counts. `expected` is the total to process, or None if not known yet."""

    state: str
    outcomes: Counter[MessageOutcome]
    expected: int | None
    pace: float = 0.0

    @property
    def confirmed_count(self) -> int:
        """The number of messages that were delivered, or deleted as requested."""
        done = MessageOutcome.SENT, MessageOutcome.SENT_AGAIN, MessageOutcome.FOUND, MessageOutcome.DELETED
        return sum(self.outcomes[outcome] for outcome in done)

    @property
    def uncertain_delivery_count(self) -> int:
        """The number of messages whose delivery is uncertain, so that a user must decide what to do."""
        return self.outcomes[MessageOutcome.DOUBT]

    @property
    def undelivered_count(self) -> int:
        return self.outcomes[MessageOutcome.UNROUTABLE] + self.outcomes[MessageOutcome.REFUSED]

    @property
    def skipped_count(self) -> int:
        """The number of messages that the replay skipped and never published."""
        return self.outcomes[MessageOutcome.HELD]

    @property
    def processed_count(self) -> int:
        """The number of messages that have an outcome."""
        return self.outcomes.total() - self.outcomes[MessageOutcome.INTENT]

    @property
    def remaining_count(self) -> int | None:
        """None if unknown. Always 0 for a finished replay, even if some messages expired or were consumed first."""
        if self.state == JobState.DONE:
            return 0
        return None if self.expected is None else max(0, self.expected - self.processed_count)

    @property
    def completed_fraction(self) -> float | None:
        """The completed fraction, from 0 to 1, or None if unknown."""
        if self.state == JobState.DONE:
            return 1.0
        if self.expected is None:
            return None
        return min(1.0, self.processed_count / self.expected) if self.expected else 0.0

    def get_bar_segments(self) -> list[tuple[str, float, float]]:
        """Return the color, start and width (in percent) of each progress bar segment."""
        total = max(self.expected or 0, self.processed_count, 1)
        segments, begin = [], 0.0
        counts = (
            ("notice", self.confirmed_count),
            ("warning", self.uncertain_delivery_count),
            ("critical", self.undelivered_count),
            ("soft", self.skipped_count),
        )
        for tone, count in counts:
            if count:
                # Keep tiny segments visible.
                width = min(100.0 - begin, max(0.3, count / total * 100))
                segments.append((tone, round(begin, 2), round(width, 2)))
                begin += width
        return segments

    def describe_progress(self) -> str:
        """Describe how many messages are done and the estimated time remaining."""
        if self.expected is None:
            detail = (
                f"{format_quantity(self.processed_count, 'message')} so far"
                if self.state in LIVE
                else format_quantity(self.processed_count, "message")
            )
        else:
            detail = f"{formats.format_count(self.processed_count)} of {format_quantity(self.expected, 'message')}"
        if self.state != JobState.RUNNING or self.pace <= 0:
            return detail
        pace = f"{formats.format_rate(self.pace)}/s"
        if self.remaining_count:
            return f"{detail}, {formats.format_duration(self.remaining_count / self.pace + 1)} left at {pace}"
        return f"{detail}, {pace}"


def estimate_batch_time_spans(batches: Sequence[tuple[int, int, int]], limit: float | None) -> list[SendInterval]:
    """Estimate when each batch of a replay started and finished sending, oldest batch first.

    `batches` has a (time logged, time confirmed, message count) tuple for each batch. `limit` is the rate limit in
    messages per second. If a batch would appear to exceed the limit, its estimated start is moved earlier.
    """
    newest_first: list[SendInterval] = []
    later_ms = math.inf
    for index in range(len(batches) - 1, -1, -1):
        written_ms, settled_ms, messages = batches[index]
        before_ms = batches[index - 1][1] if index else -math.inf
        end_ms = max(min(settled_ms, later_ms), settled_ms - _BREAK_MS)
        begin_ms = min(end_ms, before_ms if written_ms - before_ms < _BREAK_MS else written_ms)
        if limit:
            begin_ms = min(begin_ms, end_ms - messages * 1000 / limit)
        newest_first.append(SendInterval(begin_ms, end_ms, messages))
        later_ms = begin_ms
    return newest_first[::-1]


def compute_current_rate(sent: Sequence[SendInterval], now_ms: int) -> float:
    """Return the confirmed messages per second. Only recent batches count, and none from before a pause."""
    if not sent:
        return 0.0
    end_ms = begin_ms = sent[-1].end_ms
    messages = 0
    for stretch in reversed(sent):
        if end_ms - begin_ms >= _PACE_MS or begin_ms - stretch.end_ms >= _BREAK_MS:
            break
        begin_ms, messages = min(begin_ms, stretch.begin_ms), messages + stretch.messages
    took_ms = max(1000, end_ms - begin_ms)
    return messages * 1000 / took_ms if now_ms - end_ms < max(_PACE_MS, 2 * took_ms) else 0.0


def compute_rate_series(sent: Sequence[SendInterval], start_ms: int, end_ms: int, *, ended: bool) -> list[float]:
    """Return the messages per second in each time step. A running replay's last step is incomplete, and left out."""
    step_ms = max(1000, -(-(end_ms - start_ms) // STEPS))
    steps = (end_ms - start_ms) / step_ms
    counted = [0.0] * max(1, math.ceil(steps) if ended else int(steps))
    for stretch in sent:
        begin, end = ((at_ms - start_ms) / step_ms for at_ms in (stretch.begin_ms, stretch.end_ms))
        for place in range(max(0, int(begin)), min(len(counted), int(end) + 1)):
            share = (min(end, place + 1) - max(begin, place)) / (end - begin) if end > begin else 1.0
            counted[place] += stretch.messages * share
    return [count * 1000 / step_ms for count in counted]
