"""The template tag for the time picker."""

from __future__ import annotations

from typing import Any

from django import template

from dashboard.charts.window import RANGES
from dashboard.queries.charts.cards import Charts

register = template.Library()


@register.inclusion_tag("time/picker.html", takes_context=True)
def time_picker(context: template.RequestContext, charts: Charts) -> dict[str, Any]:
    """Render the time picker for a page's charts."""
    return {"request": context.request, "charts": charts, "window": charts.window, "ranges": RANGES}
