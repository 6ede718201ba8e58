"""Builds the series list on the Charts page, and the suggestions shown for an empty chart."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.charts.chart_metrics import NEVER, get_chartable_metrics
from dashboard.charts.chart_url import BYS, MOST_SERIES, MOST_TOPS, ChartSeries, ChartUrl, TopRanking
from dashboard.charts.window import Window, get_range
from dashboard.formats import format_display_name
from dashboard.queries.charts.chart_series import ReadableSeries
from dashboard.queries.charts.page import ChartPage, build_chart_page_url
from dashboard.queries.metrics.facts import VisibleBrokerState
from dashboard.queries.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.queries.queues.urls import build_queue_list_url, build_queue_url

_NOTHING = "No data for this time range."
_NEVER = "No data for this time range, or the backlog was not shrinking."
# Charts are suggested for at most this many brokers.
_STARTERS = 6
# The top list form offers at most this many vhosts per broker.
_PLACES = 200


@dataclass(frozen=True, slots=True)
class SeriesRow:
    """A row in the series list below the chart.

    `style` is the suffix of the CSS color class, or empty if the series is not drawn.
    """

    key: str
    style: str
    measure: str
    says: str
    unit: str
    of: str
    where: str
    # The explanation to show if the series has no data.
    why: str
    url: str
    # The chart's URL without this series. Empty if the series came from a top list.
    less_url: str


@dataclass(frozen=True, slots=True)
class SuggestedChart:
    word: str
    url: str


def build_series_rows(chart: ChartPage) -> list[SeriesRow]:
    reasons = {facts.id: facts.unknown for facts in chart.brokers}
    styles = {trace.metric: trace.css_class_suffix for trace in chart.figure.traces}
    return [
        SeriesRow(
            key=line.key,
            style=styles.get(line.key, ""),
            measure=line.measure.word,
            says=line.measure.says,
            unit=line.measure.unit,
            of=series.of,
            where=series.location if series.source.kind is not Kind.BROKER else "",
            why=explain_why_metric_is_unknown(
                series.subject.kind, series.source.measure, reasons.get(series.source.broker_id, {})
            )
            or (_NEVER if line.measure.missing == NEVER else _NOTHING),
            url=get_object_url(series),
            less_url="" if series.is_listed else build_chart_page_url(chart.address.without_series(series.source)),
        )
        for line, series in zip(chart.lines, chart.series, strict=True)
    ]


def get_object_url(series: ReadableSeries) -> str:
    """Return the URL of the page for the series' queue, vhost or broker."""
    source = series.source
    if source.kind is Kind.QUEUE:
        return build_queue_url(source.broker_id, source.vhost, source.name)
    if source.kind is Kind.VHOST:
        return build_queue_list_url(source.broker_id, vhost=source.vhost)
    return reverse("pages:broker", args=[source.broker_id])


def build_default_top_n_lists(brokers: Sequence[VisibleBrokerState], broker: str, vhost: str) -> tuple[TopRanking, ...]:
    """Return the top-N rankings for the default chart, which shows the queues with the most ready messages.

    `broker` is a broker ID, or empty for all brokers.
    """
    selected = [
        facts
        for facts in brokers
        if broker in {"", str(facts.id)} and (not vhost or any(entry.name == vhost for entry in facts.vhosts))
    ][:MOST_TOPS]
    number = 5 if len(selected) == 1 else MOST_SERIES // MOST_TOPS
    return tuple(TopRanking(number, "ready", "max", Kind.QUEUE, facts.id, vhost or None) for facts in selected)


def list_suggested_charts(brokers: Sequence[VisibleBrokerState], address: ChartUrl) -> list[SuggestedChart]:
    """Return links to suggested charts, each showing one broker's message rates and backlog.

    Only the first few brokers get a link.
    """
    links = []
    for broker in brokers[:_STARTERS]:
        flow = ("publish_rate", "deliver_rate", "ack_rate", "ready")
        chart = ChartUrl(tuple(ChartSeries(name, Kind.BROKER, broker.id) for name in flow), window=address.window)
        links.append(SuggestedChart(f"Rates and backlog on {broker.name}", build_chart_page_url(chart)))
    return links


def list_top_n_scope_choices(brokers: Sequence[VisibleBrokerState]) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return the dropdown choices for which objects a top-N chart ranks, grouped by broker.

    Each choice is a (label, value) pair. For example, the value `queue:1:%2F` means the queues on broker 1 in the vhost
    `/`.
    """
    groups = []
    for broker in brokers:
        kinds = (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST, *((Kind.NODE,) if broker.sees_all_vhosts else ()))
        places = [(f"All {kind.value}s on {broker.name}", f"{kind.value}:{broker.id}") for kind in kinds]
        for vhost in broker.vhosts[:_PLACES]:
            place = f"{broker.id}:{quote(vhost.name, safe='')}"
            places += [
                (f"{kind.value.capitalize()}s in {format_display_name(vhost.name)}", f"{kind.value}:{place}")
                for kind in kinds[:2]
            ]
        groups.append((broker.name, places))
    return groups


def format_top_n_title(top_list: TopRanking, broker: str, window: Window, *, sees_all_vhosts: bool = True) -> str:
    """Return a title such as `Top 10 queues in shop on eu by Ready (average over 1 h)`."""
    kind = top_list.kind.value if top_list.number == 1 else f"{top_list.kind.value}s"
    of = f"in {format_display_name(top_list.vhost)} on {broker}" if top_list.vhost is not None else f"on {broker}"
    if not sees_all_vhosts and top_list.vhost is None:
        kind = f"{kind} that you can see"
    word = get_chartable_metrics(top_list.kind)[top_list.measure].word
    span = (
        get_range(window.range)[0]
        if window.range
        else formats.format_duration((window.end_ms - window.start_ms) / 1000)
    )
    return f"Top {top_list.number} {kind} {of} by {word} ({BYS[top_list.by]} over {span})"
