"""Summarizes the latest flow probe result for the broker list."""

from __future__ import annotations

import math

from django.urls import reverse

from brokers.cluster.probe.last_round import get_latest_probe_results
from brokers.core.text.wording import format_milliseconds
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell


def build_probe_cell(facts: VisibleBrokerState) -> Cell:
    """Format a broker's latest flow probe result for the broker list.

    Show the round-trip time if the probe passed, or the name of the failed step if it didn't.
    """
    failed = facts.get_metric_total("probe_failed")
    if math.isnan(failed) or not facts.has_fresh_data:
        return Cell(hidden=True)
    url = reverse("pages:flow_probe", args=[facts.id])
    if failed:
        steps = [row.failed for row in get_latest_probe_results(facts.id, facts.at_ms or 0) if row.failed]
        return Cell(text=f"probe failed at {steps[0]}" if steps else "probe failed", url=url)
    took_ms = facts.get_metric_total("probe_time") * 1000
    took = f"{took_ms:.0f} ms" if 1 <= took_ms < 1000 else format_milliseconds(took_ms)
    return Cell(text=f"probe passed in {took}", url=url)
