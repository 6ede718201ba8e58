"""Finds the queues in which newer messages may be overtaking the oldest, so that counters underestimate the lag."""

from __future__ import annotations

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.lag.statistics_interval import Floats, QueueCounters
from brokers.series.current import build_reorder_function

_HELD_MS, _LOOP_MS = 30_000, 60_000
# `held_*`: the time and ack counter since which consumers have had both unacked messages and room for more.
# `loop_*`: the time of the last redelivery, the ack counter at the first, and the number of polls with one.
_COLUMNS = ("acked", "redelivered", "held_ms", "held_acked", "held", "loop_ms", "loop_acked", "loops")


@dataclass(slots=True)
class Overtaking:
    """Tracks held and looping messages from poll to poll."""

    _slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    _columns: dict[str, Floats] = field(default_factory=lambda: {name: np.empty(0) for name in _COLUMNS})

    @property
    def suspected(self) -> NDArray[np.bool_]:
        """A mask of the last poll's queues whose oldest message may have been overtaken."""
        c = self._columns
        mask: NDArray[np.bool_] = (c["held"] == 1) | ((c["loops"] >= 3) & (c["acked"] > c["loop_acked"]))
        return mask

    def add_poll(self, reading: QueueCounters) -> None:
        if not np.array_equal(self._slots, reading.slots):
            align = build_reorder_function(self._slots, reading.slots)
            self._slots = reading.slots
            self._columns = {name: align(values, np.nan) for name, values in self._columns.items()}
        np.copyto(self._columns["acked"], reading.acknowledged, where=~np.isnan(reading.acknowledged))
        if reading.unacked is not None:
            self._track_held_messages(reading, reading.unacked)
        if reading.redelivered is not None:
            self._track_redeliveries(reading, reading.redelivered)

    def _track_held_messages(self, reading: QueueCounters, unacked: Floats) -> None:
        c = self._columns
        restart = (unacked == 0) | (reading.total > unacked) | ~(c["acked"] >= c["held_acked"])
        c["held_ms"][restart] = reading.at_ms
        np.copyto(c["held_acked"], c["acked"], where=restart)
        c["held"][(reading.at_ms - c["held_ms"] >= _HELD_MS) & (c["acked"] > c["held_acked"])] = 1
        c["held"][unacked == 0] = 0

    def _track_redeliveries(self, reading: QueueCounters, redelivered: Floats) -> None:
        c = self._columns
        again, is_read = redelivered > c["redelivered"], ~np.isnan(redelivered)
        c["loop_ms"][again] = reading.at_ms
        ended = (is_read & ~(reading.at_ms - c["loop_ms"] <= _LOOP_MS)) | (reading.total == 0)
        c["loops"] = np.where(ended, 0, c["loops"] + again)
        np.copyto(c["loop_acked"], c["acked"], where=ended)
        np.copyto(c["redelivered"], redelivered, where=is_read)
