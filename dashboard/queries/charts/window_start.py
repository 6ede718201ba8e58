"""Determines the earliest time at which a live chart can start."""

from __future__ import annotations

from collections.abc import Mapping

from django.conf import settings

from brokers.series.levels import Level
from brokers.series.read import find_history_start_ms
from dashboard.charts.window import DEFAULT_RANGE, get_range, normalize_range
from dashboard.queries.batch import run_query_once_per_batch


def get_earliest_chart_time_ms(broker_id: int, params: Mapping[str, str]) -> int | None:
    """Return the earliest time that a broker's chart can show, normally the start of its metric history.

    In demo mode, the older history is generated, and there is a gap between it and the first real poll. To hide this
    gap, charts with a short time range start at the first real poll.
    """
    _, span_ms = get_range(normalize_range(params.get("range", "")) or DEFAULT_RANGE)
    if settings.WARREN_DEMO and span_ms is not None and span_ms < Level.TEN_MINUTES.window_ms:
        return find_history_start_ms(broker_id, (Level.RAW,))
    return run_query_once_per_batch(("history start", broker_id), lambda: find_history_start_ms(broker_id))
