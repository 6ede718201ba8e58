"""Tags `chart` and `chart_ranges`: a chart's card, and the control of the time that a page's charts show.

The card holds what the chart is (a description and its first points, as JSON data), a legend, and the last figures as a
table for who does not see the drawing. static/js/charts.js draws into it.
"""

from __future__ import annotations

from typing import Any

from django import template

from dashboard import formats
from dashboard.charts.figures import Axis
from dashboard.charts.plotly_styles import style_ids
from dashboard.queries.charts.cards import ChartCard, Charts, RangeLink

register = template.Library()


@register.inclusion_tag("charts/card.html")
def chart(charts: Charts, key: str, *, controls: bool = False, switch: tuple[RangeLink, ...] = ()) -> dict[str, Any]:
    """Render a chart's card. `controls` adds the time range. `switch` replaces the title with links to other charts."""
    card = charts[key]
    return {
        "charts": charts,
        "card": card,
        "figure": card.figure,
        "controls": controls,
        "switch": switch,
        "data_id": f"chart-{card.figure.key}",
        "latest": _latest(card),
        "step": card.says or f"one point every {formats.duration(card.window.step_ms / 1000)}",
    }


@register.inclusion_tag("charts/ranges.html")
def chart_ranges(charts: Charts) -> dict[str, Any]:
    """Draw the control of the time that a page's charts show."""
    return {"charts": charts, "style_ids": style_ids()}


def _latest(card: ChartCard) -> list[tuple[str, str, str]]:
    """Return each trace's metric, name and last known figure in the window."""
    shape = formats.rate if card.figure.axis is Axis.FLOW else formats.count
    rows = []
    for trace in card.figure.traces:
        values = card.points.values.get(trace.metric, []) if card.points else []
        last = next((value for value in reversed(values) if value is not None), None)
        rows.append((trace.metric, trace.name, "unknown" if last is None else shape(last)))
    return rows
