"""The chart on a queue's page."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlencode

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard.cells import ChartPoints
from dashboard.charts.address import ChartedMeasure
from dashboard.charts.figures import Figure, metrics_of, queue_figures
from dashboard.queries.charts.cards import Charts, RangeLink, charts, live_points, with_query
from dashboard.queries.charts.marks import Mark
from dashboard.queries.charts.series import Subject
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.addresses import queue_url

# The `chart` query parameter: the key of its figure, and its label in the switch.
_VIEWS = {"depth": ("waiting", "Depth"), "lag": ("lag", "Lag"), "rates": ("flow", "Rates")}
_WINDOW = ("range", "from", "to")


def chosen_view(params: Mapping[str, str]) -> str:
    """Return the chart that the URL selects."""
    return params["chart"] if params.get("chart") in _VIEWS else "depth"


def subject_of(queue: VisibleQueue, figures: tuple[Figure, ...]) -> Subject:
    """Return the series to read for some charts of a queue."""
    return Subject(queue.facts.id, Kind.QUEUE, (queue.slot,), metrics_of(figures))


def figures_for(params: Mapping[str, str]) -> tuple[Figure, ...]:
    """Return the chart that the `chart` parameter selects, or all charts without that parameter."""
    key = _VIEWS[chosen_view(params)][0]
    return tuple(figure for figure in queue_figures() if figure.key == key or not params.get("chart"))


def queue_charts(
    queue: VisibleQueue, params: Mapping[str, str], now_ms: int, zone: str, marked: tuple[Mark, ...] = ()
) -> Charts:
    """Return the selected chart, with annotations."""
    view = {"chart": chosen_view(params)}
    figures = figures_for(view)
    query = urlencode({"vhost": queue.vhost, "name": queue.name, **view})
    return charts(
        subject_of(queue, figures),
        figures,
        params,
        page_url=with_query(queue_url(queue.facts.id, queue.vhost, queue.name), view),
        points_url=f"{reverse('pages:queue_points', args=[queue.facts.id])}?{query}",
        of=queue.name,
        now_ms=now_ms,
        zone=zone,
        cadence_ms=int(queue.facts.cadence_s * 1000),
        source=ChartedMeasure("", Kind.QUEUE, queue.facts.id, queue.vhost, queue.name),
        marked=marked,
    )


def chart_switch(queue: VisibleQueue, params: Mapping[str, str]) -> tuple[RangeLink, ...]:
    """Return the links that switch between the charts and keep the time range."""
    url = queue_url(queue.facts.id, queue.vhost, queue.name)
    window = {name: params[name] for name in _WINDOW if name in params}
    return tuple(
        RangeLink(name, label, with_query(url, {"chart": name, **window}), name == chosen_view(params))
        for name, (_, label) in _VIEWS.items()
    )


def queue_live(queue: VisibleQueue, params: Mapping[str, str], now_ms: int) -> dict[str, ChartPoints]:
    """Return the chart points for a subscription."""
    figures = figures_for(params)
    return live_points(subject_of(queue, figures), figures, params, now_ms)
