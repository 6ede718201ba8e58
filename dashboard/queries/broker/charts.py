"""The charts of a broker: of the whole for those who see it, else of the sum over the vhosts that a person sees."""

from __future__ import annotations

from collections.abc import Mapping

from django.urls import reverse

from brokers.series.metrics import Kind
from dashboard.cells import ChartPoints
from dashboard.charts.address import ChartedMeasure
from dashboard.charts.figures import Figure, broker_figures, metrics_of
from dashboard.queries.charts.cards import Charts, charts, live_points, window_points, with_query
from dashboard.queries.charts.marks import Mark
from dashboard.queries.charts.series import Subject
from dashboard.queries.figures.facts import BrokerFacts


def figures(facts: BrokerFacts) -> tuple[Figure, ...]:
    """Return the charts that a person gets: connections can't be told for vhosts alone."""
    return broker_figures(facts.kind)


def subject(facts: BrokerFacts) -> Subject:
    """Return what the charts are of. A sum is unknown where any vhost in it is: half a sum would read as the whole."""
    slots = (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist())
    return Subject(facts.id, facts.kind, slots, metrics_of(figures(facts)))


def broker_charts(
    facts: BrokerFacts, params: Mapping[str, str], now_ms: int, zone: str, marked: tuple[Mark, ...] = ()
) -> Charts:
    """Return the charts of a broker's page, with notes in time."""
    vhosts = len(facts.vhost_slots)
    part = "" if facts.sees_all_vhosts else f" ({vhosts} vhost{'' if vhosts == 1 else 's'})"
    page_url = reverse("pages:cluster", args=[facts.id])
    if params.get("exchanges"):  # another time range keeps the order of the exchanges
        page_url = with_query(page_url, {"exchanges": params["exchanges"]})
    return charts(
        subject(facts),
        figures(facts),
        params,
        page_url=page_url,
        points_url=reverse("pages:cluster_points", args=[facts.id]),
        of=f"{facts.name}{part}",
        now_ms=now_ms,
        zone=zone,
        cadence_ms=int(facts.cadence_s * 1000),
        source=ChartedMeasure("", Kind.BROKER, facts.id),
        marked=marked,
    )


def broker_points(facts: BrokerFacts, params: Mapping[str, str], now_ms: int) -> dict[str, object]:
    """Return the points of a window, for the endpoint that charts ask."""
    return window_points(subject(facts), figures(facts), params, now_ms, int(facts.cadence_s * 1000))


def broker_live(facts: BrokerFacts, params: Mapping[str, str], now_ms: int) -> dict[str, ChartPoints]:
    """Return the points of a broker's charts for a subscription."""
    return live_points(subject(facts), figures(facts), params, now_ms)
