"""Removes the names that a viewer may not see from a chart that another user saved."""

from dataclasses import replace

from brokers.core.units.patterns import filter_names
from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from dashboard.accounts.rights import Rights, Role
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.queries.list_candidates import can_see_metric, find_candidates
from dashboard.common.metrics.facts import list_broker_states


def restrict_chart_url(rights: Rights, address: ChartUrl, now_ms: int) -> ChartUrl:
    """Return the chart without the series and lists that the viewer may not see.

    A pattern or a team can reveal a name too. If such a list also covers hidden vhosts, it is kept only while it
    matches a visible object, and so is each of its patterns. Call this again for each live update.
    """
    if rights.has_role(Role.VIEWER):
        return address
    return replace(
        address,
        sources=tuple(source for source in address.sources if _can_see_series(rights, source)),
        tops=tuple(filter(None, (_restrict_list(rights, top, now_ms) for top in address.tops))),
        # Parse errors quote the URL.
        problems=(),
    )


def _can_see_series(rights: Rights, source: ChartSeries) -> bool:
    if source.kind is Kind.BROKER and source.measure in get_chartable_metrics(Kind.VHOST):
        return rights.can_see_broker(source.broker_id)
    if source.kind in {Kind.BROKER, Kind.NODE}:
        return rights.can_see_whole_broker(source.broker_id)
    return rights.can_see_vhost(source.broker_id, source.vhost)


def _restrict_list(rights: Rights, top: TopRanking, now_ms: int) -> TopRanking | None:
    if rights.has_role(Role.VIEWER, top.broker_id, top.vhost):
        return top
    brokers = [
        broker
        for broker in list_broker_states(rights, now_ms)
        if top.broker_id in {None, broker.id}
        and (top.vhost is None or any(vhost.name == top.vhost for vhost in broker.vhosts))
        and can_see_metric(broker, top.kind, top.measure)
    ]
    is_filtered = top.selection.include or top.team is not None
    if not any(not is_filtered or len(find_candidates(rights, broker, top).slots) for broker in brokers):
        return None
    if len(top.selection.include) <= 1 and not top.selection.exclude:
        return top
    unfiltered = replace(top, selection=NameSelection(("*",)), team=None, skip_dlq=False)
    names = {one.name for broker in brokers for one in find_candidates(rights, broker, unfiltered).list_by_name()}
    include, exclude = (
        tuple(pattern for pattern in patterns if any(True for _ in filter_names(pattern, names)))
        for patterns in (top.selection.include, top.selection.exclude)
    )
    return replace(top, selection=replace(top.selection, include=include, exclude=exclude))
