"""Narrows a panel to the broker and vhost that are selected in the top bar."""

from collections.abc import Mapping
from dataclasses import replace

from brokers.core.text.formats import format_display_name
from brokers.core.units.patterns import escape_glob
from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartUrl, TopRanking
from dashboard.common.scope import Scope


def narrow_chart(chart: ChartUrl, scope: Scope) -> ChartUrl:
    """Fill in the broker and vhost of the lists and sums that name none."""
    return replace(chart, tops=tuple(dict.fromkeys(_narrow_list(top, scope) for top in chart.tops)))


def _narrow_list(top: TopRanking, scope: Scope) -> TopRanking:
    top = replace(top, broker_id=top.broker_id or scope.broker_id)
    if not scope.vhost or top.vhost is not None:
        return top
    if top.kind in {Kind.QUEUE, Kind.EXCHANGE}:
        return replace(top, vhost=scope.vhost)
    if top.kind is Kind.BROKER and top.selection.is_everything and top.measure in get_chartable_metrics(Kind.VHOST):
        top = replace(top, kind=Kind.VHOST)
    if top.kind is Kind.VHOST and top.selection.matches_name(scope.vhost):
        return replace(top, selection=NameSelection((escape_glob(scope.vhost),)))
    return top


def describe_other_scopes(chart: ChartUrl, scope: Scope, broker_names: Mapping[int, str]) -> str:
    """Name what a narrowed chart shows outside the selected scope, such as `all vhosts`, or return ""."""
    places = []
    for part in chart.parts:
        if part.broker_id and scope.broker_id not in {None, part.broker_id}:
            places.append(broker_names[part.broker_id])
        if not scope.vhost or part.vhost == scope.vhost or part.kind is Kind.NODE:
            continue
        if part.kind is Kind.BROKER:
            places.append("all vhosts")
        elif part.vhost:
            places.append(f"vhost {format_display_name(part.vhost)}")
        elif isinstance(part, TopRanking) and part.selection.only_name != scope.vhost:
            places.append(part.selection.describe("vhosts"))
    return ", ".join(dict.fromkeys(places))
