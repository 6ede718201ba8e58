"""Template tags that connect charts on other pages to dashboards."""

from dataclasses import replace
from typing import Any

from django import template
from django.http import HttpRequest
from django.urls import reverse

from dashboard.accounts.rights import get_request_rights
from dashboard.charts.plots.chart_url import ChartUrl
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.charts.queries.cards import ChartCard, append_query_params
from dashboard.dashboards.queries import Viewer

register = template.Library()


@register.simple_tag
def add_panel_url(card: ChartCard | StandaloneChart) -> str:
    """Return the URL of the Add to dashboard dialog, which suggests a built-in chart's title."""
    url = f"{reverse('pages:dashboard_add_panel')}?{card.explore_url.partition('?')[2]}"
    is_custom = isinstance(card, ChartCard) and card.is_custom
    return url if is_custom else append_query_params(url, {"title": card.figure.title})


@register.simple_tag
def find_edited_panel(request: HttpRequest, address: ChartUrl) -> dict[str, Any] | None:
    """Resolve the Charts page's `panel` parameter: `DASHBOARD.PANEL.REVISION`, or `DASHBOARD` for a new panel."""
    key, panel_id, revision, *_ = (*address.panel.split("."), "", "")
    viewer = Viewer(get_request_rights(request))
    dashboard = viewer.find(key)
    if dashboard is None or not viewer.may_edit(dashboard):
        return None
    return {
        "dashboard": dashboard,
        "panel": next((panel for panel in viewer.list_panels(dashboard) if panel.id == panel_id), None),
        "revision": revision,
        "query": replace(address, panel="").query({}),
    }
