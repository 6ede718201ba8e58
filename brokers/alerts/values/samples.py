"""The samples that an alert rule is evaluated on."""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.condition import Values
from brokers.core.arrays import Slots


@dataclass(frozen=True, slots=True)
class MetricSamples:
    """Metric values with one row per object and one column per timestamp.

    NaN means unknown. A column that is all NaN marks a gap in the data.
    """

    times_ms: NDArray[np.int64]
    slots: Slots
    values: Values

    def __iter__(self) -> Iterator[tuple[int, Values]]:
        for place, at_ms in enumerate(self.times_ms.tolist()):
            yield at_ms, self.values[:, place]

    @property
    def last_known_value_at_ms(self) -> int | None:
        """The last time at which any object had a known value."""
        columns = np.flatnonzero(~np.isnan(self.values).all(axis=0))
        return int(self.times_ms[columns[-1]]) if len(columns) else None

    def drop_all_but_latest_sample(self) -> MetricSamples:
        """Return a copy without the older samples, keeping the latest one and any all-NaN gap markers."""
        if len(self.times_ms) < 2:
            return self
        kept = np.isnan(self.values).all(axis=0) | (self.times_ms == self.times_ms[-1])
        return MetricSamples(self.times_ms[kept], self.slots, self.values[:, kept])

    def select_objects(self, slots: Slots) -> MetricSamples:
        """Return the samples of the given objects. `slots` holds their IDs and must be sorted."""
        if len(slots) == len(self.slots):
            return self
        return MetricSamples(self.times_ms, slots, self.values[np.searchsorted(self.slots, slots)])
