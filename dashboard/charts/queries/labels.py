"""Builds the title and the legend entries of a chart that a URL describes."""

from collections.abc import Mapping, Sequence

import msgspec
from django.urls import reverse

from brokers.core.text.queue_links import build_exchange_url, build_queue_list_url, build_queue_url
from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_metrics import NEVER, get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.plots.figures import Trace
from dashboard.charts.queries.chart_series import ReadableSeries
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown

_NOTHING = "No data for this time range."
_NEVER = "No data for this time range, or the backlog was not shrinking."
_METRICS_IN_TITLE = 3


def format_chart_title(readable: Sequence[ReadableSeries], address: ChartUrl) -> str:
    """Return what the line names omit, such as `Ready by queue` or `Ready, Unacked · orders`."""
    sources = [series.source for series in readable] or address.sources
    parts: list[ChartSeries | TopRanking] = [*sources, *address.tops]
    metrics = list(dict.fromkeys(get_chartable_metrics(part.kind)[part.measure].word for part in parts))
    title = ", ".join(metrics) if len(metrics) <= _METRICS_IN_TITLE else f"{len(metrics)} metrics"
    if not address.tops and len({(series.of, series.location) for series in readable}) == 1:
        return f"{title} · {readable[0].of}"
    if address.tops and not sources and all(top.is_sum for top in address.tops):
        return title
    if len({part.kind for part in parts}) == 1:
        return f"{title} by {parts[0].kind.value}"
    return title or "Chart"


def add_legend_details(trace: Trace, series: ReadableSeries, facts: Mapping[int, VisibleBrokerState]) -> Trace:
    """Return the trace with a link to its object, and the reason to show if its value is unknown."""
    source = series.source
    why = explain_why_metric_is_unknown(series.subject.kind, source.measure, facts[source.broker_id].unknown)
    return msgspec.structs.replace(
        trace, url=_get_object_url(source), why=why or (_NEVER if trace.missing == NEVER else _NOTHING)
    )


def _get_object_url(source: ChartSeries) -> str:
    if source.kind is Kind.QUEUE:
        return build_queue_url(source.broker_id, source.vhost, source.name)
    if source.kind is Kind.EXCHANGE:
        return build_exchange_url(source.broker_id, source.vhost, source.name)
    if source.kind is Kind.VHOST:
        return build_queue_list_url(source.broker_id, vhost=source.vhost)
    return reverse("pages:broker", args=[source.broker_id])
