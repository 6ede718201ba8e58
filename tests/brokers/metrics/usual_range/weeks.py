"""Stored history around the same time in earlier weeks."""

import numpy as np

from brokers.core.clock import WEEK_MS
from brokers.metrics.series.levels import Level, get_window_start
from brokers.metrics.series.metrics import Kind
from tests.support.synthetic_history import write_synthetic_history


def store_weeks(broker, at_ms, slots=None, **weeks):
    """Store 36 hours per earlier week. Each metric is a list of weeks, each with one constant value per queue."""
    level = Level.TEN_MINUTES
    for week in range(len(next(iter(weeks.values())))):
        averages = {name: np.repeat(np.array(values[week], float)[:, None], 216, 1) for name, values in weeks.items()}
        rows = np.array(slots or range(len(next(iter(averages.values())))), np.uint32)
        start_ms = get_window_start(at_ms - (week + 1) * WEEK_MS, level.window_ms) - level.window_ms
        write_synthetic_history(broker.id, Kind.QUEUE, rows, level, start_ms, averages)
