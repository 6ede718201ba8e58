"""The flow probe in a few words, for the list of brokers."""

from __future__ import annotations

import math

from django.urls import reverse

from brokers.probe.last_round import newest_rounds
from dashboard.cells import Cell
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.probe.page import milliseconds


def probe_cell(facts: BrokerFacts) -> Cell:
    """Say how long a message takes through a broker, or which step fails; hidden where nothing was probed lately."""
    failed = facts.total("probe_failed")
    if math.isnan(failed) or not facts.fresh:
        return Cell(hidden=True)
    url = reverse("pages:flow_probe", args=[facts.id])
    if failed:
        steps = [row.failed for row in newest_rounds(facts.id, facts.at_ms or 0) if row.failed]
        return Cell(text=f"probe failed at {steps[0]}" if steps else "probe failed", url=url)
    took_ms = facts.total("probe_time") * 1000
    took = f"{took_ms:.0f} ms" if 1 <= took_ms < 1000 else milliseconds(took_ms)
    return Cell(text=f"probe passed in {took}", url=url)
