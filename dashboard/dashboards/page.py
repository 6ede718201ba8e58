"""Builds a dashboard's panels for one viewer, for the first render and for live updates."""

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import groupby
from typing import Final

import msgspec
from django.utils import timezone

from brokers.core.text.formats import format_display_name
from dashboard.accounts.rights import Rights
from dashboard.charts.queries.cards import Charts
from dashboard.charts.queries.numbers import NumberTile, build_number_tile
from dashboard.charts.queries.page import (
    ChartPage,
    build_chart_card,
    build_chart_page,
    build_chart_page_url,
    read_live_points,
)
from dashboard.charts.queries.scope import parse_query_scope
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.batch import run_query_or_reuse_stale_result
from dashboard.core.cells import Cells, View, hash_static_content
from dashboard.core.time_range.window import Window, parse_window
from dashboard.dashboards.models import AREAS, Dashboard, Panel
from dashboard.dashboards.problem_list import ProblemList, build_problem_list
from dashboard.dashboards.queries import Viewer, compute_revision
from dashboard.dashboards.scope import describe_other_scopes, narrow_chart
from dashboard.timeline.queries import Event, TimelineTarget, list_chart_markers

UNAVAILABLE_SHAPE: Final = "unavailable"


@dataclass(frozen=True, slots=True)
class ShownPanel:
    """A panel as one viewer sees it. It has one of `chart`, `tile` and `problems`."""

    id: str
    title: str
    # The Charts page, with the panel open for editing.
    edit_url: str = ""
    chart: ChartPage | None = None
    tile: NumberTile | None = None
    problems: ProblemList | None = None
    explore_url: str = ""

    @property
    def kind(self) -> str:
        return "chart" if self.chart else "number" if self.tile else "problems"

    @property
    def cells(self) -> Cells:
        content = self.chart or self.tile or self.problems
        return content.cells if content else {}

    @property
    def broker_ids(self) -> frozenset[int]:
        """The brokers whose data is shown."""
        if content := self.tile or self.problems:
            return content.broker_ids
        lines = self.chart.targets_by_line.values() if self.chart else ()
        return frozenset(target.broker_id for targets in lines for target in targets)

    @property
    def content_hash(self) -> str:
        content = self.chart or self.problems
        return hash_static_content(self.id, self.title, self.edit_url, content and content.content_hash)

    @property
    def legend_order(self) -> str:
        """Which values the legend lists first. It is "" for two units, whose values can't be compared."""
        if self.chart is None or self.chart.figure.right:
            return ""
        return "lowest" if any(top.lowest for top in self.chart.address.tops) else "highest"


@dataclass(frozen=True, slots=True)
class DashboardPage:
    """The panels that one viewer can see."""

    dashboard: Dashboard
    panels: tuple[ShownPanel, ...]
    window: Window
    # The brokers whose data is shown.
    broker_ids: frozenset[int]
    may_edit: bool
    # The time of the latest poll that is shown.
    at_ms: int

    @property
    def charts(self) -> list[ChartPage]:
        return [panel.chart for panel in self.panels if panel.chart]

    @property
    def runs(self) -> list[list[ShownPanel]]:
        """The groups of adjacent panels of one kind. Each group starts a new row."""
        return [list(run) for _, run in groupby(self.panels, lambda panel: panel.kind)]

    @property
    def hidden_count(self) -> int:
        return len(self.dashboard.stored_panels) - len(self.panels)

    @property
    def content_hash(self) -> str:
        """A hash of everything except the points. If it changes, open pages are rendered again."""
        panels = [one.content_hash for one in self.panels]
        header = self.dashboard.name, self.dashboard.shared, self.may_edit, self.hidden_count
        # Beside a fixed range, numbers and problems are labeled as current.
        has_now_labels = not self.window.is_rolling and len(self.charts) < len(self.panels)
        return hash_static_content(header, panels, has_now_labels, sorted(self.broker_ids))

    def build_charts(self, zone: str) -> Charts:
        # Panels share most markers, so the page holds each only once.
        indexes: dict[Event, int] = {}
        cards = {}
        for chart in self.charts:
            own = tuple(indexes.setdefault(mark, len(indexes)) for mark in chart.marks)
            cards[chart.figure.key] = replace(build_chart_card(chart, zone), mark_indexes=own)
        return Charts(cards=cards, window=self.window, points_url="", marks=tuple(indexes))


def build_dashboard_page(
    viewer: Viewer, dashboard: Dashboard, params: Mapping[str, str], zone: dt.tzinfo, *, wait_for_ranking: bool = False
) -> DashboardPage:
    """Build the dashboard for the time range, broker and vhost in `params`."""
    rights, now_ms = viewer.rights, viewer.now_ms
    window_params = {name: params[name] for name in ("range", "from", "to") if name in params}
    brokers = list_broker_states(rights, now_ms)
    read_markers = cache(partial(_read_markers, rights, zone))
    scope = parse_query_scope(params)
    panels = []
    for panel in viewer.list_panels(dashboard):
        url, revision = narrow_chart(replace(panel.chart, window=window_params), scope), compute_revision(panel)
        # An edited chart gets a new key, so that the browser doesn't join its points to those of the old series.
        key = f"p{panel.id}-{revision}"
        edit_url = build_chart_page_url(replace(panel.chart, panel=f"{dashboard.key}.{panel.id}.{revision}"))
        elsewhere = describe_other_scopes(url, scope, viewer.broker_names)
        if panel.problems:
            problems = build_problem_list(viewer, panel.problems, scope, key)
            title = _format_title(viewer, panel, AREAS[panel.problems.area], elsewhere)
            panels.append(ShownPanel(panel.id, title, problems=problems))
            continue
        if url.is_number and url.parts:
            title = _format_title(viewer, panel, ", ".join(dict.fromkeys(one.word for one in url.metrics)), elsewhere)
            tile = build_number_tile(rights, brokers, url, key)
            panels.append(ShownPanel(panel.id, title, edit_url, tile=tile, explore_url=build_chart_page_url(url)))
            continue
        chart = build_chart_page(
            rights,
            url,
            zone,
            now_ms,
            key=key,
            with_marks=False,
            brokers=brokers,
            wait_for_ranking=wait_for_ranking,
        )
        chart = _add_object_to_subtitle(chart) if panel.title else chart
        title = _format_title(viewer, panel, chart.figure.title, elsewhere)
        chart = replace(chart, figure=msgspec.structs.replace(chart.figure, title=title))
        past_ms = None if chart.window.is_rolling else chart.window.end_ms
        chart = replace(chart, marks=read_markers(frozenset(chart.timeline_targets), past_ms))
        panels.append(ShownPanel(panel.id, title, edit_url, chart))
    windows = [one.chart.window for one in panels if one.chart and one.chart.brokers]
    window = min(windows, key=lambda one: one.start_ms) if windows else parse_window(window_params, now_ms, None)
    # A list can cover many brokers. Only those with a line count, unless missing data leaves no lines at all.
    charted = {broker_id for one in panels for broker_id in one.broker_ids}
    charted = charted or {broker.id for one in panels if one.chart for broker in one.chart.brokers}
    at_ms = max((broker.at_ms or 0 for broker in brokers if broker.id in charted), default=0)
    return DashboardPage(dashboard, tuple(panels), window, frozenset(charted), viewer.may_edit(dashboard), at_ms)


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


def _format_title(viewer: Viewer, panel: Panel, default: str, elsewhere: str) -> str:
    """Return the panel's title, or else `default` with the teams, vhosts and patterns that distinguish the panel."""
    filters = [viewer.team_names[panel.problems.team]] if panel.problems and panel.problems.team else []
    for top in panel.chart.tops:
        filters += [viewer.team_names[top.team] if top.team else "", top.vhost or ""]
        filters.append(top.selection.summarize(f"{top.kind}s"))
    title = panel.title or " · ".join((default, *dict.fromkeys(format_display_name(name) for name in filters if name)))
    return f"{title} ({elsewhere})" if elsewhere else title


def build_live_dashboard_view(rights: Rights, params: Mapping[str, str], zone: dt.tzinfo, now_ms: int) -> View:
    """Return the points of all panels. An unavailable dashboard stays subscribed, in case access is restored."""
    viewer = Viewer(rights, now_ms)
    dashboard = viewer.find(params.get("dashboard", ""))
    if dashboard is None:
        return View(cells={}, shape=UNAVAILABLE_SHAPE)
    page = build_dashboard_page(viewer, dashboard, params, zone)
    return View(
        cells={key: cell for one in page.panels for key, cell in one.cells.items()},
        charts={key: points for chart in page.charts for key, points in read_live_points(chart).items()},
        at_ms=page.at_ms,
        shape=page.content_hash,
    )
