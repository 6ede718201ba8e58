"""Records how many messages each queue has received over time, to estimate when a message arrived.

The totals are saved at checkpoints, and messages are assumed to arrive at a steady rate in between. Old checkpoints are
thinned out until the gaps reach 5% of their age. As a result, about 300 checkpoints cover several months and use 12 MB
per 10,000 queues.

The totals are 32-bit integers that wrap around. Results are correct for queues that hold up to two billion messages.
"""

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.core.clock import DAY_MS
from brokers.metrics.series.current import find_common_indexes

Counts = NDArray[np.uint32]

# The maximum distance between checkpoints as a fraction of their age, if polls are frequent enough.
SPACING = 0.05
# Older checkpoints are dropped, so for earlier messages only a minimum age is known.
HORIZON_MS = 90 * DAY_MS
_GROW = 64


def wrap_to_uint32(values: Floats) -> Counts:
    """Round message counts, and wrap them around on overflow. They must fit in a signed 64-bit integer."""
    return np.rint(values).astype(np.int64).astype(np.uint32)


def _subtract_with_wraparound(later: Counts, earlier: Counts) -> Floats:
    return (later - earlier).astype(np.int32).astype(np.float64)


class ArrivalHistory:
    """The total number of messages that each queue has received, with a row per checkpoint and a column per queue."""

    def __init__(self) -> None:
        self.slots: NDArray[np.uint32] = np.empty(0, dtype=np.uint32)
        self.times_ms: list[int] = []
        self._counts: NDArray[np.uint32] = np.empty((_GROW, 0), dtype=np.uint32)
        # The buffer row of each checkpoint, oldest first, and the unused rows.
        self._rows: list[int] = []
        self._free: list[int] = list(range(_GROW))

    def __len__(self) -> int:
        return len(self.times_ms)

    def append(self, at_ms: int, counts: Counts) -> None:
        """Add a checkpoint and thin out older ones. Raises ValueError unless `at_ms` is later than the last one."""
        if self.times_ms and at_ms <= self.times_ms[-1]:
            raise ValueError("moments must ascend")
        if not self._free:
            self._free = list(range(len(self._counts), len(self._counts) + _GROW))
            self._counts = np.concatenate((self._counts, np.empty((_GROW, len(self.slots)), dtype=np.uint32)))
        row = self._free.pop()
        self._counts[row] = counts
        self._rows.append(row)
        self.times_ms.append(at_ms)
        self._drop_redundant_checkpoints(at_ms)

    def set_tracked_queues(self, slots: NDArray[np.uint32], before: Counts) -> None:
        """Track only the queues in `slots`. The history of a new queue is filled with its count from `before`."""
        if np.array_equal(slots, self.slots):
            return
        old, new = find_common_indexes(self.slots, slots)
        counts = np.tile(before, (len(self._counts), 1))
        counts[:, new] = self._counts[:, old]
        self._counts, self.slots = counts, slots

    def correct_estimated_counts(
        self,
        where: NDArray[np.intp],
        since_ms: int,
        counts_then: Counts,
        counts_now: Counts,
        shaped: NDArray[np.bool_],
    ) -> None:
        """Correct the estimated arrival counts since `since_ms`, now that the real counts are known.

        - `where` holds the indexes of the queues to correct.
        - `counts_then` and `counts_now` are the real counts at the start and the end of the period.
        - `shaped` marks the queues whose estimates are scaled to match the real counts. For the other queues, a
          constant arrival rate is assumed.
        """
        if not len(where) or not self.times_ms:
            return
        end_ms = self.times_ms[-1]
        # If the count decreased, earlier arrivals were overestimated.
        grown = np.maximum(_subtract_with_wraparound(counts_now, counts_then), 0.0)
        self.clamp_history_to_current_counts(where[grown == 0], counts_now[grown == 0])
        counts_then = np.where(grown > 0, counts_then, counts_now)
        inside = [place for place in range(len(self.times_ms) - 1) if self.times_ms[place] > since_ms]
        if not inside:
            return
        stored = np.array(
            [_subtract_with_wraparound(self._counts[self._rows[place], where], counts_then) for place in inside]
        )
        guessed = np.maximum.accumulate(np.maximum(stored, 0.0), axis=0)
        # Extrapolate the estimate to the present.
        until = guessed[-1] * (end_ms - since_ms) / (self.times_ms[inside[-1]] - since_ms)
        for place, entered in zip(inside, guessed, strict=True):
            even = np.full(len(where), (self.times_ms[place] - since_ms) / (end_ms - since_ms))
            share = np.divide(entered, until, out=even, where=(until > 0) & shaped)
            self._counts[self._rows[place], where] = counts_then + wrap_to_uint32(grown * np.minimum(share, 1.0))

    def clamp_history_to_current_counts(self, where: NDArray[np.intp], counts: Counts) -> None:
        """Cap the past counts of the queues at the indexes `where`, so that their history never decreases."""
        for row in reversed(self._rows[:-1]):
            stored = self._counts[row, where]
            above = (stored - counts).astype(np.int32) > 0
            if not above.any():
                return
            self._counts[row, where] = np.where(above, counts, stored)

    def estimate_arrival_times(
        self, counts: Counts, behind: Floats, columns: NDArray[np.intp] | None = None
    ) -> tuple[Floats, NDArray[np.bool_]]:
        """Estimate when a given message in each queue arrived.

        - `counts` is the total number of messages that each queue has received.
        - `behind` is the message's position in its queue, counting back from the newest message.
        - `columns` holds the indexes of the queues, and defaults to all queues. An index may appear more than once.

        Return the arrival times and a boolean mask of the messages that arrived before the history began. For those
        messages, the start of the history is returned as the arrival time.
        """
        columns = np.arange(len(self.slots)) if columns is None else columns
        rows = np.array(self._rows, dtype=np.intp)
        times = np.array(self.times_ms, dtype=np.float64)
        # Binary search for the last checkpoint before the message arrived.
        low = np.zeros(len(columns), dtype=np.intp)
        high = np.full(len(columns), len(rows) - 1, dtype=np.intp)
        oldest = _subtract_with_wraparound(counts, self._counts[rows[0], columns])
        older = oldest < behind
        while True:
            open_ = high - low > 1
            if not open_.any():
                break
            middle = (low + high) // 2
            later = _subtract_with_wraparound(counts, self._counts[rows[middle], columns])
            before = later >= behind
            low = np.where(open_ & before, middle, low)
            high = np.where(open_ & ~before, middle, high)
        from_low = _subtract_with_wraparound(counts, self._counts[rows[low], columns])
        from_high = _subtract_with_wraparound(counts, self._counts[rows[high], columns])
        came = from_low - from_high
        share = np.divide(from_low - behind, came, out=np.ones(len(columns)), where=came > 0)
        span_ms = times[high] - times[low]
        offset_ms = np.clip(share, 0.0, 1.0) * span_ms
        entry_ms = times[low] + offset_ms
        return np.where(older, times[0], entry_ms), older

    def _drop_redundant_checkpoints(self, now_ms: int) -> None:
        while len(self.times_ms) > 2 and now_ms - self.times_ms[1] > HORIZON_MS:
            self._drop_checkpoint(0)
        place = len(self.times_ms) - 3
        while place > 0:
            around = self.times_ms[place + 1] - self.times_ms[place - 1]
            if around <= SPACING * (now_ms - self.times_ms[place + 1]):
                self._drop_checkpoint(place)
            place -= 1

    def _drop_checkpoint(self, place: int) -> None:
        self._free.append(self._rows.pop(place))
        del self.times_ms[place]
