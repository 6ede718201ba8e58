"""Template tags that render a chart's markup and configuration. static/js/charts/charts.js draws the chart."""

import json
from typing import Any, Literal

from django import template
from django.utils.safestring import SafeString

from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.plots.legend import build_legend_rows, choose_legend_width
from dashboard.charts.plots.plotly_styles import get_style_ids
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.charts.queries.cards import ChartCard, Charts
from dashboard.charts.queries.usual import UsualRangeLegend
from dashboard.core.tags.components import register_component

register = template.Library()
Size = Literal["", "compact", "normal", "tall"]


@register.simple_tag(takes_context=True)
def chart(context: template.Context, charts: Charts, key: str, *, size: Size = "", css: str = "") -> SafeString:
    """Render a chart in a card."""
    return chart_card(context, SafeString(""), charts, key, size=size, css=css)


def chart_card(
    context: template.Context,
    content: SafeString,
    charts: Charts,
    key: str,
    *,
    size: Size = "",
    css: str = "",
    note: str = "",
    header: str = "",
    actions: str = "",
    footer: str = "",
) -> SafeString:
    """Render a chart in a card, with the page's own content in slots. `note` replaces the unit beside the title."""
    card = charts[key]
    size = size or ("tall" if card.figure.tall else "normal")
    slots = {"note": note, "header": header, "actions": actions, "footer": footer, "content": content}
    with context.push(slots, card=card, size=size, css=f"plot-card {css}"):
        return template.Engine.get_default().get_template("charts/card.html").render(context)


register_component(chart_card, register)


@register.inclusion_tag("charts/plot.html")
def plot(card: ChartCard | StandaloneChart, size: Size = "normal") -> dict[str, Any]:
    """Render a chart's plot and legend, without a card."""
    return {
        "card": card,
        "figure": card.figure,
        "size": size,
        "data_id": f"chart-{card.figure.key}",
        "rows": build_legend_rows(card.figure, card.points),
        "legend_width": choose_legend_width(card.figure),
        "standalone_config": json.dumps(card.chart_config) if isinstance(card, StandaloneChart) else "",
    }


@register.inclusion_tag("charts/placeholder.html")
def chart_placeholder(figure: ChartDefinition, usual: UsualRangeLegend | None) -> dict[str, Any]:
    """Render the space for a chart that loads later. `usual` is from another chart of the same object."""
    has_usual = bool(figure.usual and usual and usual.available)
    rows = range(len(figure.traces) + has_usual)
    return {"figure": figure, "legend_rows": rows, "legend_width": choose_legend_width(figure)}


@register.inclusion_tag("charts/page_data.html")
def chart_page_data(charts: Charts) -> dict[str, Any]:
    """Render the data that a page's charts share. The time picker includes it."""
    return {"charts": charts}


@register.simple_tag
def plotly_style_ids() -> str:
    return " ".join(get_style_ids())
