"""The chart on a queue's page."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlencode

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard.cells import ChartPoints
from dashboard.charts.chart_url import ChartSeries
from dashboard.charts.figures import ChartDefinition, get_queue_chart_definitions, list_metrics_in_charts
from dashboard.queries.charts.cards import (
    Charts,
    RangeLink,
    append_query_params,
    build_chart_cards,
    read_chart_points_for_live_update,
)
from dashboard.queries.charts.series import ChartTarget
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.urls import build_queue_url
from dashboard.queries.timeline import Event

# Maps each value of the `chart` query parameter to its chart key and its tab label.
_VIEWS = {
    "depth": ("waiting", "Depth"),
    "lag": ("lag", "Lag"),
    "rates": ("flow", "Rates"),
    "failures": ("failures", "Failures"),
}
_WINDOW = ("range", "from", "to")


def get_selected_chart_name(params: Mapping[str, str]) -> str:
    """Return the name of the chart that is selected in the URL, defaulting to queue depth."""
    return params["chart"] if params.get("chart") in _VIEWS else "depth"


def build_queue_chart_target(queue: VisibleQueue, figures: tuple[ChartDefinition, ...]) -> ChartTarget:
    """Return a `ChartTarget` that specifies which of the queue's metrics to load for the given charts."""
    return ChartTarget(queue.facts.id, Kind.QUEUE, (queue.slot,), list_metrics_in_charts(figures))


def select_queue_charts(params: Mapping[str, str]) -> tuple[ChartDefinition, ...]:
    """Return the chart named by the `chart` parameter, or all charts if the parameter is missing."""
    key = _VIEWS[get_selected_chart_name(params)][0]
    return tuple(figure for figure in get_queue_chart_definitions() if figure.key == key or not params.get("chart"))


def build_queue_charts(
    queue: VisibleQueue, params: Mapping[str, str], now_ms: int, zone: str, marked: tuple[Event, ...] = ()
) -> Charts:
    """Return the queue chart that is selected in the URL, annotated with the events in `marked`."""
    view = {"chart": get_selected_chart_name(params)}
    figures = select_queue_charts(view)
    query = urlencode({"vhost": queue.vhost, "name": queue.name, **view})
    return build_chart_cards(
        build_queue_chart_target(queue, figures),
        figures,
        params,
        points_url=f"{reverse('pages:queue_points', args=[queue.facts.id])}?{query}",
        of=queue.name,
        now_ms=now_ms,
        zone=zone,
        cadence_ms=int(queue.facts.cadence_s * 1000),
        source=ChartSeries("", Kind.QUEUE, queue.facts.id, queue.vhost, queue.name),
        marked=marked,
    )


def build_chart_tab_links(queue: VisibleQueue, params: Mapping[str, str]) -> tuple[RangeLink, ...]:
    """Return links for switching between a queue's charts. The links preserve the selected time range."""
    url = build_queue_url(queue.facts.id, queue.vhost, queue.name)
    window = {name: params[name] for name in _WINDOW if name in params}
    return tuple(
        RangeLink(
            name, label, append_query_params(url, {"chart": name, **window}), name == get_selected_chart_name(params)
        )
        for name, (_, label) in _VIEWS.items()
    )


def read_live_queue_chart_points(queue: VisibleQueue, params: Mapping[str, str], now_ms: int) -> dict[str, ChartPoints]:
    """Return the data points for live updates of a queue's charts."""
    figures = select_queue_charts(params)
    return read_chart_points_for_live_update(build_queue_chart_target(queue, figures), figures, params, now_ms)
