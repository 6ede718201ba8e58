"""Chooses prefetch counts that keep a read within the broker's memory budget, and within Warren's own memory.

RabbitMQ limits deliveries by count, not by size, so the size of the next messages has to be estimated.
"""

from typing import Final

from brokers.core import clock
from brokers.messages.reading.consuming.memory_budget import MINIMUM, MemoryBudget

# How much of Warren's memory the messages of one prefetch should take.
PREFETCH_BYTES: Final = 32 << 20
# Until messages have arrived, they are assumed to be this large, unless the whole queue is smaller.
_UNSEEN_SIZE: Final = 1 << 20
_SAMPLE: Final = 10
# A prefetch uses at most this share of the allowance, because the broker frees acknowledged messages late.
_SHARE: Final = 1 / 4
# The recent size is an average over about this many messages.
_RECENT: Final = 50
_RECONSIDER_S: Final = 15.0


class PrefetchPlanner:
    """Reserves memory for each of a reader's subscriptions, and notices when a prefetch no longer fits."""

    def __init__(self, budget: MemoryBudget) -> None:
        self._budget = budget
        self._seen = 0
        self._recent_size = self._recent_body_size = 0.0
        self._planned_cost = 0
        self._planned_at = clock.monotonic()
        # Whether the last prefetch is only meant to find out how large the messages are.
        self.is_sampling = False

    def record_deliveries(self, count: int, size: int, body_size: int) -> None:
        """Record `count` messages with `size` bytes in total, of which `body_size` are in their bodies."""
        self._seen += count
        weight = min(1, count / min(self._seen, _RECENT))
        self._recent_size += (size / count - self._recent_size) * weight
        self._recent_body_size += (body_size / count - self._recent_body_size) * weight

    def reserve_prefetch(self, wanted: int, in_use: int) -> int:
        """Reserve memory for up to `wanted` messages in addition to `in_use` bytes, and return how many fit.

        One message always fits if no memory is in use.
        """
        budget, each = self._budget, self._cost_per_message
        self.is_sampling = False
        if wanted > _SAMPLE and self._seen < _SAMPLE:
            size = wanted * _UNSEEN_SIZE
            worst = budget.estimate_cost(wanted, min(size, budget.total_size or size))
            self.is_sampling = worst > MINIMUM and worst > budget.fetch_allowance()[0]
        count = self._limit_to_share(_SAMPLE if self.is_sampling else wanted)
        count = max(0 if in_use else 1, (budget.reserve(in_use + count * each) - in_use) // each)
        self._planned_cost, self._planned_at = count * each, clock.monotonic()
        return count

    def should_replace(self, prefetch: int, wanted: int) -> bool:
        """Return whether the messages or the budget have changed so much that a channel needs another prefetch."""
        if prefetch > 1 and prefetch * self._cost_per_message > max(MINIMUM, 2 * self._planned_cost):
            return True
        if clock.monotonic() - self._planned_at < _RECONSIDER_S:
            return False
        self._planned_at = clock.monotonic()
        return not prefetch / 2 <= self._limit_to_share(max(prefetch, wanted)) <= prefetch * 2

    @property
    def _expected_size(self) -> int:
        return max(int(self._recent_size), self._budget.mean_size or 0)

    @property
    def _cost_per_message(self) -> int:
        return self._budget.estimate_cost(1, self._expected_size)

    @property
    def _hidden_size(self) -> float:
        """How many bytes the queue has beyond what the recent messages suggest. They belong to larger messages."""
        mean, total = self._budget.mean_size, self._budget.total_size
        return total * max(0, 1 - self._recent_body_size / mean) if self._seen and mean and total else 0

    def _limit_to_share(self, count: int) -> int:
        budget, each = self._budget, self._cost_per_message
        count = max(1, min(count, PREFETCH_BYTES // max(1, self._expected_size)))
        hidden = budget.estimate_cost(0, int(self._hidden_size))
        if count == 1 or max(count * each, hidden) <= MINIMUM:
            return count
        allowance = budget.fetch_allowance()[0]
        if hidden > allowance:
            # The large messages could all arrive together.
            count = min(count, max(_SAMPLE, allowance // budget.estimate_cost(1, _UNSEEN_SIZE)))
        return max(1, min(count, int(max(MINIMUM, allowance * _SHARE)) // each))
