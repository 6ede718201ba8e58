"""Stores generated metric values as a broker's history."""

from collections.abc import Mapping

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series.generated import write_synthetic_window
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind


def write_synthetic_history(
    broker_id: int, kind: Kind, slots: NDArray[np.uint32], level: Level, start_ms: int, averages: Mapping[str, Floats]
) -> None:
    """Store generated metric values as a broker's history.

    `averages` maps each metric to a matrix with one row per object ID in `slots` and one column per sample. `slots`
    must be sorted, and `start_ms` must be a multiple of `level.window_ms`.

    Raises `WindowConflictError` if history is already stored for the same period.
    """
    if start_ms % level.window_ms:
        raise ValueError(f"{start_ms} is not the start of a {level.name} window")
    per_window = level.window_ms // level.resolution_ms
    for first in range(0, next(iter(averages.values())).shape[1], per_window):
        window = {name: values[:, first : first + per_window] for name, values in averages.items()}
        window_ms = start_ms + first * level.resolution_ms
        write_synthetic_window(broker_id, level, window_ms, window_ms + level.window_ms, {kind: (slots, window)})
