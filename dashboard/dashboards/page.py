"""Builds a dashboard's charts for one viewer, for the first render and for live updates."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Final

import msgspec
from django.utils import timezone

from brokers.text.formats import format_display_name
from dashboard.accounts.rights import Rights
from dashboard.charts.queries.cards import Charts
from dashboard.charts.queries.page import (
    ChartPage,
    build_chart_card,
    build_chart_page,
    build_chart_page_url,
    read_live_points,
)
from dashboard.common.metrics.data_age import (
    StaleDataWarning,
    build_stale_data_warning,
    load_brokers_with_status_fields,
)
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.batch import run_query_or_reuse_stale_result
from dashboard.core.cells import View, hash_static_content
from dashboard.core.time_range.window import Window, parse_window
from dashboard.dashboards.models import Dashboard
from dashboard.dashboards.queries import Viewer, compute_revision
from dashboard.timeline.queries import Event, TimelineTarget, list_chart_markers

UNAVAILABLE_SHAPE: Final = "unavailable"


@dataclass(frozen=True, slots=True)
class PanelChart:
    """A panel's chart, and the URL that edits it on the Charts page."""

    id: str
    chart: ChartPage
    edit_url: str

    @property
    def legend_order(self) -> str:
        """Which values the legend lists first. It is "" for two units, whose values can't be compared."""
        if self.chart.figure.right:
            return ""
        return "lowest" if any(top.lowest for top in self.chart.address.tops) else "highest"


@dataclass(frozen=True, slots=True)
class DashboardPage:
    """The panels that one viewer can see."""

    dashboard: Dashboard
    panels: tuple[PanelChart, ...]
    window: Window
    stale: StaleDataWarning
    may_edit: bool

    @property
    def hidden_count(self) -> int:
        return len(self.dashboard.stored_panels) - len(self.panels)

    @property
    def content_hash(self) -> str:
        """A hash of everything except the points. If it changes, open pages are rendered again."""
        panels = [(one.edit_url, one.chart.figure.title, one.chart.content_hash) for one in self.panels]
        header = self.dashboard.name, self.dashboard.shared, self.may_edit, self.hidden_count
        return hash_static_content(header, panels, self.stale.shape)

    def build_charts(self, zone: str) -> Charts:
        charts = [panel.chart for panel in self.panels]
        # Panels share most markers, so the page holds each only once.
        indexes: dict[Event, int] = {}
        cards = {}
        for chart in charts:
            own = tuple(indexes.setdefault(mark, len(indexes)) for mark in chart.marks)
            cards[chart.figure.key] = replace(build_chart_card(chart, zone), mark_indexes=own)
        return Charts(cards=cards, window=self.window, points_url="", marks=tuple(indexes))


def build_dashboard_page(
    viewer: Viewer, dashboard: Dashboard, params: Mapping[str, str], zone: dt.tzinfo, *, wait_for_ranking: bool = False
) -> DashboardPage:
    """Build the dashboard for the time range in `params`."""
    rights, now_ms = viewer.rights, viewer.now_ms
    window_params = {name: params[name] for name in ("range", "from", "to") if name in params}
    brokers = list_broker_states(rights, now_ms)
    read_markers = cache(partial(_read_markers, rights, zone))
    panels = []
    for panel in viewer.list_panels(dashboard):
        url, revision = replace(panel.chart, window=window_params), compute_revision(panel)
        # An edited chart gets a new key, so that the browser doesn't join its points to those of the old series.
        key = f"p{panel.id}-{revision}"
        chart = build_chart_page(
            rights,
            url,
            zone,
            now_ms,
            key=key,
            title=panel.title,
            with_marks=False,
            brokers=brokers,
            wait_for_ranking=wait_for_ranking,
        )
        chart = _add_object_to_subtitle(chart) if panel.title else _add_filters_to_title(viewer, chart)
        past_ms = None if chart.window.is_rolling else chart.window.end_ms
        chart = replace(chart, marks=read_markers(frozenset(chart.timeline_targets), past_ms))
        edit_url = build_chart_page_url(replace(panel.chart, panel=f"{dashboard.key}.{panel.id}.{revision}"))
        panels.append(PanelChart(panel.id, chart, edit_url))
    windows = [one.chart.window for one in panels if one.chart.brokers]
    window = min(windows, key=lambda one: one.start_ms) if windows else parse_window(window_params, now_ms, None)
    # A list can cover many brokers. Only those with a line count, unless missing data leaves no lines at all.
    charted = {series.source.broker_id for one in panels for series in one.chart.series}
    charted = charted or {broker.id for one in panels for broker in one.chart.brokers}
    rows = [broker for broker in load_brokers_with_status_fields() if broker.pk in charted]
    stale = build_stale_data_warning(rights, rows, now_ms, include_paused=True)
    return DashboardPage(dashboard, tuple(panels), window, stale, viewer.may_edit(dashboard))


def _read_markers(
    rights: Rights, zone: dt.tzinfo, targets: frozenset[TimelineTarget], past_ms: int | None
) -> tuple[Event, ...]:
    return run_query_or_reuse_stale_result(
        ("dashboard markers", targets, past_ms),
        timezone.override(zone)(lambda: list_chart_markers(rights, sorted(targets), past_ms)),
    )


def _add_object_to_subtitle(chart: ChartPage) -> ChartPage:
    """Name the chart's only object if the legend has just the metrics."""
    if not chart.lines or any(line.name != line.measure.word for line in chart.lines):
        return chart
    says = f"{chart.series[0].of} · {chart.figure.says}"
    return replace(chart, figure=msgspec.structs.replace(chart.figure, says=says))


def _add_filters_to_title(viewer: Viewer, chart: ChartPage) -> ChartPage:
    """Append the lists' teams, vhosts and patterns, which distinguish panels of the same metric."""
    filters = [
        (viewer.team_names[top.team] if top.team else "", top.vhost, top.selection.summarize(f"{top.kind}s"))
        for top in chart.address.tops
    ]
    names = dict.fromkeys(format_display_name(name) for row in filters for name in row if name)
    return replace(chart, figure=msgspec.structs.replace(chart.figure, title=" · ".join((chart.figure.title, *names))))


def build_live_dashboard_view(rights: Rights, params: Mapping[str, str], zone: dt.tzinfo, now_ms: int) -> View:
    """Return the points of all panels. An unavailable dashboard stays subscribed, in case access is restored."""
    viewer = Viewer(rights, now_ms)
    dashboard = viewer.find(params.get("dashboard", ""))
    if dashboard is None:
        return View(cells={}, shape=UNAVAILABLE_SHAPE)
    page = build_dashboard_page(viewer, dashboard, params, zone)
    return View(
        cells={**page.stale.cells, **{key: cell for one in page.panels for key, cell in one.chart.cells.items()}},
        charts={key: points for one in page.panels for key, points in read_live_points(one.chart).items()},
        at_ms=max((broker.at_ms or 0 for one in page.panels for broker in one.chart.brokers), default=0),
        shape=page.content_hash,
    )
