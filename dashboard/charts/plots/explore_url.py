"""Links a standalone chart to the same metric on the Charts page."""

from collections.abc import Mapping

from django.urls import reverse

from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl


def build_explore_url(metric: str, kind: Kind, broker_id: int, vhost: str, name: str, window: Mapping[str, str]) -> str:
    """Return the URL for an object as the registry names it, or "" if the metric has no stored history."""
    if metric not in get_chartable_metrics(kind):
        return ""
    place = {Kind.BROKER: ("", ""), Kind.VHOST: (name, "")}.get(kind, (vhost, name))
    return f"{reverse('pages:charts')}?{ChartUrl((ChartSeries(metric, kind, broker_id, *place),)).query(window)}"
