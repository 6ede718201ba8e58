"""Finds the moment in a queue's history when held messages were requeued, and how long they had been held."""

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import fmax, maximum
from brokers.core.clock import MINUTE_MS

METRICS: Final = ("unacked", "ready", "consumers", "redelivered")
# RabbitMQ's statistics and counters can disagree for this long.
_STATISTICS_MS: Final = 7_000
_SHORTEST_HOLD_MS: Final = 20_000
# At least this share of one consumer's messages must return to the queue.
RETURNED_SHARE: Final = 0.7


class Requeue(NamedTuple):
    """The return of unacked messages to their queue.

    `held_ms` has the possible ages of the oldest message, longest first. It is empty if the history doesn't show when
    the messages were delivered. Times can be off by `error_ms`.
    """

    at_ms: int
    messages: int
    held_ms: tuple[int, ...]
    error_ms: int
    is_abandoned: bool

    def matches_timeout(self, timeout_ms: int, *, is_exact: bool) -> bool:
        """Return whether a timeout was due. Unless `is_exact`, RabbitMQ enforces timeouts once a minute."""
        latest_ms = timeout_ms + self.error_ms + (0 if is_exact else MINUTE_MS)
        return any(timeout_ms - self.error_ms <= held_ms <= latest_ms for held_ms in self.held_ms)

    def repeats(self, earlier: Requeue) -> bool:
        """Return whether requeued messages were held as long again, until one of a new channel's checks each minute."""
        if not self.held_ms or not earlier.held_ms:
            return False
        held_ms = self.held_ms[0]
        minutes = round(held_ms / MINUTE_MS)
        return (
            minutes >= 1
            and abs(held_ms - minutes * MINUTE_MS) <= self.error_ms
            and self.at_ms - held_ms - earlier.at_ms <= MINUTE_MS
            and earlier.matches_timeout((minutes - 1) * MINUTE_MS, is_exact=False)
        )


def find_requeue(times_ms: NDArray[np.int64], values: dict[str, NDArray[np.float64]], after_ms: int) -> Requeue | None:
    """Return the first requeue of held messages after a time, given a queue's history of `METRICS`."""
    known = ~np.isnan(values["unacked"])
    times = times_ms[known]
    unacked, ready, consumers, redelivered = (_fill_forward(values[name])[known] for name in METRICS)
    holders = fmax(consumers[:-1], 1)
    per_consumer = unacked[:-1] / holders
    share = RETURNED_SHARE * maximum(per_consumer, 1)
    is_redelivered = np.diff(redelivered) >= share
    is_released = (np.diff(unacked) <= -share) & ((np.diff(ready) >= share) | (np.diff(consumers) < 0))
    for last in np.flatnonzero((is_redelivered | is_released) & (times[1:] > after_ms)).tolist():
        at_ms = int(times[last + 1])
        first = min(last, int(np.searchsorted(times, at_ms - _SHORTEST_HOLD_MS)))
        held = unacked[first : last + 1].min()
        again = np.nan_to_num(redelivered[-1] - redelivered[last])
        has_left = bool((consumers[last + 1 :] < consumers[first]).any())
        returned = again + (max(0, ready[last + 1 : last + 3].max() - ready[last]) if has_left else 0)
        if held < 1 or returned < share[last] or is_redelivered[first:last].any():
            continue
        # The messages were delivered when the queue last had none unacked, or far fewer, or at the last requeue.
        starts = [np.flatnonzero((unacked[:last] <= level) | is_redelivered[:last]) for level in (0, held / 2)]
        held_ms = tuple(at_ms - int(times[rows[-1] + 1]) for rows in starts if len(rows))
        error_ms = _STATISTICS_MS + min(at_ms - int(times[last]), MINUTE_MS)
        return Requeue(at_ms, round(min(held, returned)), held_ms, error_ms, bool(has_left and consumers[-1] == 0))
    return None


def _fill_forward(values: NDArray[np.float64]) -> NDArray[np.float64]:
    return values[np.maximum.accumulate(np.where(np.isnan(values), 0, np.arange(len(values))))]
