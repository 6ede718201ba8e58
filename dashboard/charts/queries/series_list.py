"""Describes a chart's lists for the Charts page, and builds the default and suggested charts."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.core.text.formats import format_display_name
from brokers.core.units.patterns import explain_pattern_mistake
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import BYS, MOST_SERIES, ChartSeries, ChartUrl, TopRanking
from dashboard.charts.queries.cards import append_query_params
from dashboard.charts.queries.chart_series import get_object_name
from dashboard.charts.queries.page import ChartPage, build_chart_page_url
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.teams.queries.directory import VisibleTeams

# Charts are suggested for at most this many brokers.
_STARTERS = 6
_DEFAULT_QUEUES = 5


@dataclass(frozen=True, slots=True)
class EditorRow:
    """A part of the chart that the legend can't remove: a list, or a series that is not drawn."""

    title: str
    details: str
    remove_url: str
    edit_url: str = ""
    warning: str = ""


@dataclass(frozen=True, slots=True)
class SuggestedChart:
    word: str
    url: str


def build_editor_rows(rights: Rights, chart: ChartPage) -> list[EditorRow]:
    address, teams = chart.address, VisibleTeams(rights)
    rows = []
    matched = {one.top for one in chart.lists if one.match_count} | {one.top for one in chart.sums}
    for position, top in enumerate(address.tops):
        details = [describe_list_scope(top.kind, top.broker_id, top.vhost, chart.brokers)]
        if not top.selection.is_one_pattern:
            details.append(top.selection.describe(f"{top.kind}s"))
        elif top.selection.include:
            details.append(f"named {format_display_name(top.selection.include[0])}")
        if top.team is not None:
            details.append(
                f"owned by {next((team.name for team in teams.teams if team.pk == top.team), 'an unknown team')}"
            )
        if top.skip_dlq:
            details.append("without dead-letter queues")
        advice = next(filter(None, map(explain_pattern_mistake, top.selection.include)), "")
        order = "Lowest" if top.lowest else "Top"
        metric = get_chartable_metrics(top.kind)[top.measure].word
        rows.append(
            EditorRow(
                f"Sum of {metric}" if top.is_sum else f"{order} {top.number} by {metric} ({BYS[top.by]})",
                ", ".join(details),
                build_chart_page_url(address.without_top_ranking(top)),
                append_query_params(build_chart_page_url(address), {"list": str(position)}),
                "" if top in matched else f"No matches. {advice}",
            )
        )
    drawn = {series.source for _, series in chart.line_and_series_pairs}
    return rows + [
        EditorRow(
            get_chartable_metrics(source.kind)[source.measure].word,
            get_object_name(source, _get_broker_name(source.broker_id, chart.brokers)),
            build_chart_page_url(address.without_series(source)),
            warning="Not shown.",
        )
        for source in address.sources
        if source not in drawn
    ]


def describe_list_scope(
    kind: Kind, broker_id: int | None, vhost: str | None, brokers: Sequence[VisibleBrokerState]
) -> str:
    """Return a label such as `Queues in shop on eu`."""
    broker = "all brokers" if broker_id is None else _get_broker_name(broker_id, brokers)
    if kind is Kind.BROKER:
        return "All brokers" if broker_id is None else broker
    return f"{kind.value.capitalize()}s{'' if vhost is None else f' in {format_display_name(vhost)}'} on {broker}"


def _get_broker_name(broker_id: int, brokers: Sequence[VisibleBrokerState]) -> str:
    return next((broker.name for broker in brokers if broker.id == broker_id), "an unknown broker")


def build_default_list(brokers: Sequence[VisibleBrokerState], broker: str, vhost: str) -> TopRanking | None:
    """Return the deepest queues in a scope, or None if the user can't see it. `broker` is an ID, or "" for all."""
    for facts in brokers:
        if broker in {"", str(facts.id)} and (not vhost or any(entry.name == vhost for entry in facts.vhosts)):
            return TopRanking(_DEFAULT_QUEUES, "ready", "max", Kind.QUEUE, facts.id if broker else None, vhost or None)
    return None


def list_suggested_charts(brokers: Sequence[VisibleBrokerState], address: ChartUrl) -> list[SuggestedChart]:
    """Return the charts that an empty Charts page offers."""
    charts = {
        "Deepest queues": address.with_top_ranking(TopRanking(MOST_SERIES, "ready", "max", Kind.QUEUE, None)),
        "Highest consumer lag": address.with_top_ranking(TopRanking(MOST_SERIES, "time_lag", "max", Kind.QUEUE, None)),
    }
    for broker in brokers[:_STARTERS]:
        metrics = ("publish_rate", "deliver_rate", "ack_rate", "ready")
        sources = tuple(ChartSeries(name, Kind.BROKER, broker.id) for name in metrics)
        charts[f"Rates and backlog on {broker.name}"] = replace(address, sources=sources)
    return [SuggestedChart(word, build_chart_page_url(chart)) for word, chart in charts.items()]
