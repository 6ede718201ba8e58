"""Builds the charts on the broker page.

For a user who can see only some vhosts, the charts show the sum of those vhosts.
"""

from collections.abc import Mapping

from django.urls import reverse

from brokers.core.units.plurals import pluralize
from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_url import ChartSeries
from dashboard.charts.plots.figures import get_broker_chart_definitions, list_metrics_in_charts
from dashboard.charts.queries.cards import (
    Charts,
    build_chart_cards,
    read_chart_points_for_live_update,
    read_chart_points_for_window,
)
from dashboard.charts.queries.series import ChartTarget
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import ChartPoints
from dashboard.timeline.queries import Event


def build_broker_chart_target(facts: VisibleBrokerState) -> ChartTarget:
    """For a user who can see only some vhosts, the charts show the sum of those vhosts."""
    slots = (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist())
    metrics = list_metrics_in_charts(get_broker_chart_definitions(facts.kind))
    return ChartTarget(facts.id, facts.kind, slots, metrics)


def build_broker_charts(
    facts: VisibleBrokerState, params: Mapping[str, str], now_ms: int, zone: str, marked: tuple[Event, ...] = ()
) -> Charts:
    """Return the charts for the broker page, with their timeline markers."""
    vhosts = len(facts.vhost_slots)
    part = "" if facts.sees_all_vhosts else f" ({vhosts} {pluralize('vhost', vhosts)})"
    return build_chart_cards(
        build_broker_chart_target(facts),
        get_broker_chart_definitions(facts.kind),
        params,
        points_url=reverse("pages:cluster_points", args=[facts.id]),
        of=f"{facts.name}{part}",
        now_ms=now_ms,
        zone=zone,
        cadence_ms=int(facts.cadence_s * 1000),
        source=ChartSeries("", Kind.BROKER, facts.id),
        marked=marked,
    )


def read_broker_chart_points(facts: VisibleBrokerState, params: Mapping[str, str], now_ms: int) -> dict[str, object]:
    """Return the chart points for the requested time window as JSON data."""
    target, charts = build_broker_chart_target(facts), get_broker_chart_definitions(facts.kind)
    return read_chart_points_for_window(target, charts, params, now_ms, int(facts.cadence_s * 1000))


def read_live_broker_chart_points(
    facts: VisibleBrokerState, params: Mapping[str, str], now_ms: int
) -> dict[str, ChartPoints]:
    charts = get_broker_chart_definitions(facts.kind)
    return read_chart_points_for_live_update(build_broker_chart_target(facts), charts, params, now_ms)
