"""Joins the losses of one queue and reason into an episode, which is one problem."""

import msgspec
import numpy as np

from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.metrics.exits.losses import Loss
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.status.loss_evidence import LARGE_LOSS

# Stands for a queue's ID if the queue is unknown.
BROKER = -1
# A loss is steady if it was seen this often, and never paused for longer than this.
_STEADY_SIGHTINGS = 6
_STEADY_GAP_MS = 35_000
_STEADY_HOLD_MS = 2 * MINUTE_MS
_SPORADIC_HOLD_MS = 10 * MINUTE_MS
# A rate covers the short span if that has enough messages, so that a loss that gets worse shows soon.
_RATE_SPAN_S, _SHORT_SPAN_S, _ENOUGH_FOR_RATE = 300, 120, 50
_BURST_S = 30
# Late readings join two short pauses of a consumer into a loss of over a minute.
_BRIEF_MS = 2 * MINUTE_MS


class Episode(msgspec.Struct, omit_defaults=True):
    """Repeated loss. An episode is remembered after its end, so that the next one knows how long a pause can be."""

    slot: int
    reason: Reason
    vhost: str = ""
    name: str = ""
    is_open: bool = False
    since_ms: int = 0
    # Losses up to this time are counted.
    last_ms: int = 0
    messages: float = 0
    per_minute: float = 0
    sightings: int = 0
    longest_gap_ms: int = 0
    # The queue was constantly full, or a large share of its messages was lost.
    is_heavy: bool = False
    candidates: tuple[int, ...] = ()
    # The messages expired, and so far nothing shows that this wasn't intended.
    is_routine: bool = False
    # Since when messages have been lost without a pause.
    unbroken_ms: int = 0
    # Most of the recent loss was within `_BURST_S`. The small steps around that can be sampling errors.
    is_burst: bool = False
    # How many messages were lost since `unbroken_ms`, and whether that has ever been a large loss.
    unbroken_messages: float = 0
    is_large: bool = False
    # When the expiry was last found to be routine.
    routine_ms: int = 0
    # The size of an earlier episode that was small, and was reported.
    reported_messages: float = 0

    @property
    def is_repeat(self) -> bool:
        return not self.is_large and self.messages < 2 * self.reported_messages

    @property
    def is_small_expiry(self) -> bool:
        return self.reason is Reason.EXPIRED and not self.is_large

    @property
    def is_fast(self) -> bool:
        """Whether a large loss takes no more than a minute."""
        is_sudden = self.unbroken_messages >= LARGE_LOSS and self.last_ms - self.unbroken_ms <= MINUTE_MS
        return is_sudden or (self.is_large and self.per_minute >= LARGE_LOSS)

    def is_brief(self, settled_ms: int) -> bool:
        """A failover spreads one burst over several readings, so only the time since `settled_ms` counts."""
        return not self.is_heavy and (self.is_burst or self.last_ms - max(self.unbroken_ms, settled_ms) < _BRIEF_MS)

    @property
    def is_steady(self) -> bool:
        return (self.is_heavy or self.sightings >= _STEADY_SIGHTINGS) and self.longest_gap_ms <= _STEADY_GAP_MS

    @property
    def hold_ms(self) -> int:
        """How long nothing must be lost until the episode ends."""
        # A few messages expire each time that a device is offline.
        if self.is_steady and not self.is_small_expiry:
            return _STEADY_HOLD_MS
        return min(max(_SPORADIC_HOLD_MS, 4 * self.longest_gap_ms), DAY_MS)

    def add_loss(self, loss: Loss, after_ms: int = 0) -> None:
        """Count the part of a loss that is new and later than `after_ms`."""
        times_ms = np.rint(loss.times_s * 1000).astype(np.int64)
        steps = np.diff(loss.totals, prepend=loss.totals[0])
        rows = np.flatnonzero((steps > 0) & (times_ms > max(self.last_ms, after_ms))).tolist()
        is_after_pause = np.diff([self.last_ms, *times_ms[rows]]) > _STEADY_GAP_MS
        is_isolated = np.count_nonzero(~is_after_pause) < 2 and is_after_pause[:1].any()
        has_ended = not self.is_open or (is_isolated and not loss.is_counted and self.is_steady)
        # A loss that has ended is no evidence for a new one.
        if has_ended and steps[times_ms <= self.last_ms].any() and steps[rows].sum() <= loss.margin:
            return
        for row in rows:
            self._add(int(times_ms[row - 1]), int(times_ms[row]), float(steps[row]))
        if rows:
            age_s = loss.times_s[rows[-1]] - loss.times_s
            has_enough = steps[age_s < _SHORT_SPAN_S].sum() >= _ENOUGH_FOR_RATE
            first = np.flatnonzero((steps > 0) & (age_s < (_SHORT_SPAN_S if has_enough else _RATE_SPAN_S)))[0]
            span_s = loss.times_s[rows[-1]] - loss.times_s[first - 1]
            recent, times_s = steps[first:], loss.times_s[first:]
            is_near = abs(times_s[:, None] - times_s) <= _BURST_S / 2
            self.is_burst = bool((is_near @ recent).max() > recent.sum() / 2)
            # One or two steps have no rate of their own, so they are spread over a minute.
            self.per_minute = float(60 * recent.sum() / max(span_s, 60 * (np.count_nonzero(recent) < 3)))
            self.candidates = loss.candidates[:20]

    def add_rate(self, per_second: float, start_ms: int, end_ms: int) -> None:
        """Count a steady loss, of which only the rate is known."""
        start_ms = max(start_ms, self.last_ms)
        self._add(start_ms, end_ms, per_second * max(end_ms - start_ms, 0) / 1000)
        self.per_minute = 60 * per_second
        self.is_heavy = True

    def _add(self, start_ms: int, end_ms: int, messages: float) -> None:
        gap_ms = start_ms - self.last_ms if self.last_ms else 0
        if not self.is_open or gap_ms > _STEADY_GAP_MS:
            self.unbroken_ms = end_ms
            self.unbroken_messages = 0
        if not self.is_open:
            if not self.is_routine:
                self.reported_messages = self.messages * self.is_small_expiry
            self.is_large = False
            self.routine_ms = 0
            self.is_open = True
            self.since_ms = start_ms
            self.messages = 0
            self.sightings = 0
            self.is_heavy = False
            self.is_routine = self.reason is Reason.EXPIRED
        # Each sighting shortens the remembered pause, so that an old pause doesn't prolong a later, steady loss.
        self.longest_gap_ms = max(gap_ms, round(0.9 * self.longest_gap_ms))
        self.last_ms = end_ms
        self.messages += messages
        self.unbroken_messages += messages
        self.is_large |= self.unbroken_messages >= LARGE_LOSS
        self.sightings += 1


class State(msgspec.Struct):
    # The time of the last counter reading that was judged.
    at_ms: int = 0
    # When the readings resumed after their last gap.
    resumed_ms: int = 0
    episodes: list[Episode] = []
    # For each of the broker's counters, the time up to which its increases are accounted for.
    settled_ms: dict[str, int] = {}
