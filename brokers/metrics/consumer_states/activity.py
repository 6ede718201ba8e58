"""Sums up what a queue's publishers and consumers did in a period."""

import math
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
import numpy as np

from brokers.core.arrays import Floats

_COUNTERS: Final = ("published", "delivered", "acknowledged", "redelivered")
ACTIVITY_METRICS: Final = (*_COUNTERS, "ready", "unacked", "consumers", "prefetch", "uncounted")
# RabbitMQ's counters are up to 5 s old, which would distort a shorter period's rates by more than a tenth.
_SHORTEST_S: Final = 45
FEWEST_MESSAGES: Final = 5


class Activity(msgspec.Struct, frozen=True, kw_only=True):
    """One queue's traffic in a period. Unknown values are NaN. Detectors store it, so a new field needs a default."""

    seconds: float
    arrived: float
    # Deliveries that a consumer finished, whether it acked, rejected or requeued the message.
    attempts: float
    requeued: float
    # The median count of active consumers, and the total time that they were subscribed, busy or not.
    consumers: int
    consumer_s: float
    # The mean unacked count and the latest prefetch limit, per consumer.
    held: float
    prefetch: float
    has_backlog: bool
    has_single_active: bool
    acks_whole_prefetch: bool

    @property
    def handling_s(self) -> float:
        """A consumer's time per attempt, including any idle time."""
        return self.consumer_s / self.attempts if self.attempts >= FEWEST_MESSAGES else math.nan


def measure_activity(
    times_s: Floats, series: Mapping[str, Floats], *, has_single_active: bool, blocked_s: Sequence[float] = (0, 0)
) -> Activity | None:
    """Return None if the counters cover too little of the period, or miss some of the queue's traffic.

    `blocked_s` is the start and end of a time that is left out, because an alarm was holding back the input.
    """
    is_read = ~np.isnan(series["delivered"] + series["acknowledged"] + series["ready"] + series["unacked"])
    read = {name: np.nan_to_num(values[is_read]) for name, values in series.items()}
    changes = {name: np.diff(values) for name, values in read.items()}
    # A counter that fell was reset.
    is_counted = np.all([changes[name] >= 0 for name in _COUNTERS], axis=0)
    is_counted &= (times_s[is_read][1:] <= blocked_s[0]) | (times_s[is_read][:-1] >= blocked_s[1])
    spans_s = np.diff(times_s[is_read]) * is_counted
    seconds = float(spans_s.sum())
    active = np.minimum(series["consumers"], 1 if has_single_active else math.inf)
    is_listed = ~np.isnan(active)
    if seconds < _SHORTEST_S or not is_listed.any() or read["uncounted"].any():
        return None
    total = {name: float(values.sum(where=is_counted)) for name, values in changes.items()}
    attempts = max(total["delivered"] - total["unacked"], total["acknowledged"])
    # After a restart, messages are flagged as redelivered although no attempt failed.
    requeued = min(total["redelivered"], attempts - total["acknowledged"])
    consumers = round(float(np.nanmedian(active)))
    counts = np.interp(times_s[is_read], times_s[is_listed], active[is_listed])
    # Polls can be uneven. Clients that use basic.get aren't counted as consumers.
    consumer_s = float(spans_s @ (counts[:-1] + counts[1:])) / 2 if consumers and spans_s @ counts[1:] else math.nan
    limits = series["prefetch"] / np.fmax(active, 1)
    prefetch = next((float(limit) for limit in limits[::-1] if limit > 0), math.nan)
    return Activity(
        seconds=seconds,
        # RabbitMQ doesn't count dead-lettered messages as published.
        arrived=max(total["published"], attempts - requeued + total["ready"] + total["unacked"]),
        attempts=attempts,
        requeued=requeued,
        consumers=consumers,
        has_single_active=has_single_active,
        consumer_s=consumer_s,
        held=float(spans_s @ read["unacked"][1:]) / consumer_s,
        prefetch=prefetch,
        has_backlog=bool(np.mean(read["ready"] > 0) > 0.1),
        acks_whole_prefetch=_comes_in_batches(changes["acknowledged"][is_counted], prefetch),
    )


def _comes_in_batches(acks_per_poll: Floats, size: float) -> bool:
    batches = acks_per_poll[acks_per_poll > 0]
    is_beyond_chance = len(batches) * math.log10(size) >= 4 and not (batches % size).any()
    # A steady consumer can also ack the same multiple in every poll.
    return is_beyond_chance and bool(np.mean(acks_per_poll == np.median(batches)) <= 0.75)
