"""Finds the queues in which newer messages may be overtaking the oldest, so that counters underestimate the lag."""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.counters.statistics_interval import QueueCounters
from brokers.metrics.series.current import build_reorder_function

_HELD_MS = 30_000
# `held_*`: the time and ack counter since which consumers have had both unacked messages and room for more.
_COLUMNS = ("acked", "held_ms", "held_acked", "held")


@dataclass(slots=True)
class Overtaking:
    """Tracks held messages from poll to poll."""

    _slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    _columns: dict[str, Floats] = field(default_factory=lambda: {name: np.empty(0) for name in _COLUMNS})

    @property
    def suspected(self) -> NDArray[np.bool_]:
        """A mask of the last poll's queues whose oldest message may have been overtaken."""
        mask: NDArray[np.bool_] = self._columns["held"] == 1
        return mask

    def add_poll(self, reading: QueueCounters) -> None:
        if not np.array_equal(self._slots, reading.slots):
            align = build_reorder_function(self._slots, reading.slots)
            self._slots = reading.slots
            self._columns = {name: align(values, np.nan) for name, values in self._columns.items()}
        np.copyto(self._columns["acked"], reading.acknowledged, where=~np.isnan(reading.acknowledged))
        if reading.unacked is not None:
            self._track_held_messages(reading, reading.unacked)

    def _track_held_messages(self, reading: QueueCounters, unacked: Floats) -> None:
        c = self._columns
        restart = (unacked == 0) | (reading.total > unacked) | ~(c["acked"] >= c["held_acked"])
        c["held_ms"][restart] = reading.at_ms
        np.copyto(c["held_acked"], c["acked"], where=restart)
        c["held"][(reading.at_ms - c["held_ms"] >= _HELD_MS) & (c["acked"] > c["held_acked"])] = 1
        c["held"][unacked == 0] = 0
