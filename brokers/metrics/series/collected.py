"""Combines RabbitMQ's metrics with those of collected queues, whose messages are in Warren's archive.

The collected metrics are NaN for all other queues. A broker without collected queues doesn't store them.
"""

from collections.abc import Callable
from typing import Final

import numpy as np
from numpy.typing import NDArray

COLLECTED: Final = "collected"
COLLECTED_TOTAL: Final = "collected_total"
COLLECTED_GROWTH: Final = "collected_growth"
COLLECTED_AGE: Final = "collected_age"
COLLECTED_METRICS: Final = (COLLECTED, COLLECTED_TOTAL, COLLECTED_GROWTH, COLLECTED_AGE)
# A snapshot column, not a metric: the messages that were already archived when collecting began. They aren't growth.
ARCHIVED_BEFORE: Final = "archived_before"
# What pages and alert rules use instead of RabbitMQ's metric, if a queue is collected.
SUBSTITUTES: Final = {
    "ready": COLLECTED_TOTAL,
    "total": COLLECTED_TOTAL,
    "growth": COLLECTED_GROWTH,
    "time_lag": COLLECTED_AGE,
}


def include_collected(get_column: Callable[[str], NDArray[np.float64]], name: str) -> NDArray[np.float64]:
    """Return a queue metric's values, with those of collected queues replaced."""
    values = get_column(name)
    if name not in SUBSTITUTES:
        return values
    substitutes = get_column(SUBSTITUTES[name])
    return np.where(np.isnan(substitutes), values, substitutes)
