"""Template tags that render a chart in a card.

The chart is drawn in the browser by static/js/charts.js, from JSON embedded in the card. The card also has a legend
and, for screen readers, a table of the latest values.
"""

from __future__ import annotations

from typing import Any

from django import template
from django.template.loader import render_to_string
from django.utils.safestring import SafeString

from dashboard import formats
from dashboard.charts.figures import Axis
from dashboard.charts.plotly_styles import get_style_ids
from dashboard.queries.charts.cards import ChartCard, Charts
from dashboard.templatetags.components import register_component

register = template.Library()


@register.simple_tag(takes_context=True)
def chart(context: template.Context, charts: Charts, key: str, **options: Any) -> SafeString:
    """Render a chart in a card. The options are those of `chart_card`."""
    return chart_card(context, SafeString(""), charts, key, **options)


def chart_card(context: template.Context, content: SafeString, charts: Charts, key: str, **options: Any) -> SafeString:
    """Render a chart in a card, with the slots `note`, `header`, `actions` and `footer`."""
    card = charts[key]
    values = {
        **dict.fromkeys(("size", "css", "note", "header", "actions", "footer"), ""),
        **options,
        "charts": charts,
        "card": card,
        "figure": card.figure,
        "data_id": f"chart-{card.figure.key}",
        "latest": _list_latest_values(card),
        "step": card.says or f"one point every {formats.format_duration(card.window.step_ms / 1000)}",
    }
    return render_to_string("charts/card.html", context.flatten() | values)


register_component(chart_card, register)


@register.inclusion_tag("charts/page_data.html")
def chart_page_data(charts: Charts) -> dict[str, Any]:
    """Render the data that a page's charts share. The time picker includes it."""
    return {"charts": charts, "style_ids": get_style_ids()}


def _list_latest_values(card: ChartCard) -> list[tuple[str, str, str]]:
    """Return the metric, name and latest known value of each line in a chart."""
    shape = formats.format_rate if card.figure.axis is Axis.FLOW else formats.format_count
    rows = []
    for trace in card.figure.traces:
        values = card.points.values.get(trace.metric, []) if card.points else []
        last = next((value for value in reversed(values) if value is not None), None)
        rows.append((trace.metric, trace.name, "unknown" if last is None else shape(last)))
    return rows
