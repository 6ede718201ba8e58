"""Determines the earliest time at which a live chart can start."""

from brokers.metrics.series.read import find_history_start_ms
from dashboard.core.batch import run_query_once_per_batch


def get_earliest_chart_time_ms(broker_id: int) -> int | None:
    """Return the start of a broker's metric history."""
    return run_query_once_per_batch(("history start", broker_id), lambda: find_history_start_ms(broker_id))
