"""The per-queue counters and estimates that are kept between polls to estimate inflow and outflow."""
# ruff: noqa: RUF009 - `_declare_array_field` returns a dataclass field

from collections.abc import Callable
from dataclasses import dataclass, field, fields
from typing import Any

import numpy as np

from brokers.core.arrays import Floats

# Maps an array to a new set of queues. The second argument is the value for queues that were not in the old set.
Aligner = Callable[[Floats, float], Floats]


def _declare_array_field(initial: float) -> Any:
    """Declare a field that holds an array with one element per queue. A new queue gets the value `initial`."""
    return field(default_factory=lambda: np.empty(0), metadata={"initial": initial})


@dataclass(slots=True)
class _QueueArrays:
    def reorder_arrays(self, aligner: Aligner) -> None:
        """Reorder all per-queue arrays, including nested ones, to match a new set of queues."""
        for member in fields(self):
            value = getattr(self, member.name)
            if isinstance(value, _QueueArrays):
                value.reorder_arrays(aligner)
            else:
                setattr(self, member.name, aligner(value, member.metadata["initial"]))


@dataclass(slots=True)
class CounterState(_QueueArrays):
    """Tracks one RabbitMQ counter as a running total that survives broker restarts and missed polls."""

    # RabbitMQ's value at the last reading, the time of that reading, and the time since the reading before.
    raw: Floats = _declare_array_field(np.nan)
    read_ms: Floats = _declare_array_field(-np.inf)
    span_ms: Floats = _declare_array_field(0.0)
    # Messages since the queue was first seen: at the last reading, and extrapolated to the present.
    total_read: Floats = _declare_array_field(0.0)
    total: Floats = _declare_array_field(0.0)
    # Messages per millisecond between the last two readings, and in the preceding interval.
    rate: Floats = _declare_array_field(0.0)
    previous_rate: Floats = _declare_array_field(0.0)

    @property
    def recent_rate(self) -> Floats:
        """The higher of the last two rates, because a rate is zero if RabbitMQ didn't update the counter in between."""
        return np.maximum(self.rate, self.previous_rate)


@dataclass(slots=True)
class FlowState(_QueueArrays):
    """The counters and estimates that track each queue's inflow and outflow. Booleans are stored as 0.0 or 1.0."""

    published: CounterState = field(default_factory=CounterState)
    acked: CounterState = field(default_factory=CounterState)
    # A counter decreased in the last reading: the broker restarted, or the queue was declared again.
    was_reset: Floats = _declare_array_field(0.0)
    # The last reported depth, and whether it is newer than the counters.
    reported_depth: Floats = _declare_array_field(np.nan)
    depth_is_newer: Floats = _declare_array_field(0.0)
    readings: Floats = _declare_array_field(0.0)

    # Uncounted inflow minus uncounted outflow, with the bounds of that estimate.
    surplus: Floats = _declare_array_field(np.nan)
    low: Floats = _declare_array_field(-np.inf)
    high: Floats = _declare_array_field(np.inf)
    # Messages that entered uncounted.
    extra: Floats = _declare_array_field(0.0)
    # The same four values at the last reading of `published`.
    surplus_read: Floats = _declare_array_field(np.nan)
    low_read: Floats = _declare_array_field(-np.inf)
    high_read: Floats = _declare_array_field(np.inf)
    extra_read: Floats = _declare_array_field(0.0)
    # Recent corrections of the surplus, which fade with each reading.
    moved_up: Floats = _declare_array_field(0.0)
    moved_down: Floats = _declare_array_field(0.0)
    # The last depth called for a lower (1) or higher (-1) surplus, between these bounds, and awaits confirmation.
    doubt: Floats = _declare_array_field(0.0)
    doubt_low: Floats = _declare_array_field(np.nan)
    doubt_high: Floats = _declare_array_field(np.nan)

    # Nothing is known about the queue before `since_ms`. If `born` is set, no message is older than that.
    since_ms: Floats = _declare_array_field(np.inf)
    born: Floats = _declare_array_field(0.0)
    # When the queue was last reported empty, and when the head message of the last reading had entered.
    empty_ms: Floats = _declare_array_field(-np.inf)
    head_ms: Floats = _declare_array_field(np.nan)

    # After a purge, consumers still held messages, the oldest of which arrived at `held_ms`. Some are certainly held
    # while `acked.total` is below `held_until`, and possibly while it is below `held_perhaps`.
    held_ms: Floats = _declare_array_field(np.nan)
    held_until: Floats = _declare_array_field(-np.inf)
    held_perhaps: Floats = _declare_array_field(-np.inf)

    # The redelivery counter, and when it last increased.
    redelivered: Floats = _declare_array_field(0.0)
    redelivered_ms: Floats = _declare_array_field(-np.inf)

    @property
    def published_minus_acked(self) -> Floats:
        return self.published.total - self.acked.total

    @property
    def published_plus_acked(self) -> Floats:
        return self.published.total + self.acked.total
