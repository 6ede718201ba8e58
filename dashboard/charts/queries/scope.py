"""Derives the scope from the series of a chart."""

from collections.abc import Mapping

from django.http import HttpRequest

from dashboard.charts.plots.chart_url import parse_chart_url
from dashboard.common.scope import LONGEST_VHOST, Scope, parse_scope_from_url
from dashboard.core.ids import parse_id


def parse_page_scope(request: HttpRequest) -> Scope:
    """Return the scope of any page, including the Charts page, whose URL names series instead of a broker."""
    match = request.resolver_match
    if match and match.url_name in {"dashboards", "dashboard"}:
        return parse_query_scope(request.GET.dict())
    return _get_chart_scope(request) if match and match.url_name == "charts" else parse_scope_from_url(request)


def parse_query_scope(params: Mapping[str, str]) -> Scope:
    return Scope(parse_id(params.get("broker", "")) or None, params.get("vhost", "")[:LONGEST_VHOST])


def _get_chart_scope(request: HttpRequest) -> Scope:
    """Return the broker and vhost that all series of the chart share. A part that they don't share is left unset."""
    address = parse_chart_url(dict(request.GET.lists()))
    places: list[tuple[int | None, str]] = [(source.broker_id, source.vhost) for source in address.sources]
    places += [(top.broker_id, top.vhost or "") for top in address.tops]
    if not places:
        return parse_query_scope(request.GET.dict())
    broker_ids, vhosts = {broker_id for broker_id, _ in places}, {vhost for _, vhost in places}
    return Scope(broker_ids.pop() if len(broker_ids) == 1 else None, vhosts.pop() if len(vhosts) == 1 else "")
