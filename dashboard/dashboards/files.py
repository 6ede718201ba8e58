"""Converts dashboards to and from YAML files, and plans what applying a file would change."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any
from urllib.parse import parse_qs

from brokers.alerts.files.rules_file import FileDifference, compare_documents, dump_documents, read_documents
from brokers.core.units.durations import LONGEST_S, format_rule_duration
from brokers.core.units.patterns import escape_glob
from brokers.metrics.series.metrics import NAME_FIELDS, Kind
from dashboard.accounts.audit import ActionRefusedError
from dashboard.charts.plots.chart_url import MOST_SERIES, ChartSeries, ChartUrl, TopRanking, parse_chart_url
from dashboard.charts.plots.limits import parse_limits
from dashboard.charts.queries.chart_series import resolve_requested_series
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.visible_patterns import build_pattern_check
from dashboard.dashboards.document import DashboardDocument, PanelDocument
from dashboard.dashboards.models import Dashboard, Panel, ProblemFilter
from dashboard.dashboards.queries import Viewer


def read_dashboards(data: bytes) -> list[DashboardDocument]:
    """Return the dashboards in a file. Raises RulesFileError with the errors and their lines."""
    return read_documents(data, DashboardDocument, "dashboard", example="Checkout")


def dump_dashboards(viewer: Viewer, dashboards: Iterable[Dashboard]) -> str:
    """Serialize as YAML what the user can see of these dashboards."""
    return dump_documents(
        [{"name": one.name, "panels": _dump_panels(viewer, viewer.list_panels(one))} for one in dashboards]
    )


def dump_all_dashboards(viewer: Viewer, *, shared: bool) -> str:
    return dump_dashboards(viewer, (one for one in viewer.list_saved() if one.shared == shared))


def describe_dashboard(viewer: Viewer, dashboard: Dashboard) -> dict[str, Any]:
    """Return the fields that the audit log compares."""
    return {"name": dashboard.name, "shared": dashboard.shared} | _number_panels(viewer, viewer.list_panels(dashboard))


def _number_panels(viewer: Viewer, panels: Iterable[Panel]) -> dict[str, Any]:
    return {f"panel {number}": panel for number, panel in enumerate(_dump_panels(viewer, panels), 1)}


def _dump_panels(viewer: Viewer, panels: Iterable[Panel]) -> list[dict[str, Any]]:
    return [_dump_panel(viewer, panel) for panel in panels if not panel.is_empty]


def _dump_panel(viewer: Viewer, panel: Panel) -> dict[str, Any]:
    chart, title = panel.chart, panel.title or None
    if problems := panel.problems:
        return _omit_none(title=title, problems=problems.area, team=problems.team and viewer.team_names[problems.team])
    return _omit_none(
        title=title,
        show="number" if chart.is_number else None,
        series=[_dump_series(viewer, series) for series in chart.parts],
        compare=chart.compare or None,
        step=format_rule_duration(chart.step_s * 1000) if chart.step_s else None,
        **chart.active_limits.texts,
        below=chart.active_limits.below or None,
        usual=chart.usual or None,
    )


def _dump_series(viewer: Viewer, series: ChartSeries | TopRanking) -> dict[str, Any]:
    fields = _omit_none(
        metric=series.measure,
        kind=None if series.kind is Kind.QUEUE else series.kind.value,
        broker=series.broker_id and viewer.broker_names[series.broker_id],
    )
    if isinstance(series, ChartSeries):
        return fields | {field: getattr(series, field) for field in NAME_FIELDS[series.kind]}
    return fields | _omit_none(
        vhost=series.vhost,
        **{name: value or None for name, value in series.selection.to_fields("pattern").items()},
        team=series.team and viewer.team_names[series.team],
        **({"sum": True} if series.is_sum else {"top": series.number, "by": series.by}),
        order="lowest" if series.lowest else None,
        skip="dlq" if series.skip_dlq else None,
    )


def _omit_none(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}


@dataclass(frozen=True, slots=True)
class ImportPlan:
    """The changes that a file would make. `to_save` pairs each new or changed dashboard with its new panels."""

    difference: FileDifference[DashboardDocument]
    to_save: list[tuple[Dashboard, list[Panel]]]
    to_delete: list[Dashboard]


def plan_import(
    viewer: Viewer, documents: Sequence[DashboardDocument], *, shared: bool, prune: bool, lock: bool = False
) -> ImportPlan:
    """Compare a file with the shared dashboards, or with the user's private ones. Raises ActionRefusedError."""
    if prune and not documents:
        raise ActionRefusedError("The file has no dashboards, so pruning would delete every dashboard.")
    rows = Dashboard.objects.filter(shared=shared).order_by("name")
    if shared:
        viewer.require_share()
    else:
        rows = rows.filter(owner_id=viewer.rights.user_id)
    stored = {one.name: one for one in (rows.select_for_update() if lock else rows)}
    panels = _build_panels(viewer, documents)
    difference = compare_documents(
        documents,
        {name: _number_panels(viewer, viewer.list_panels(one)) for name, one in stored.items() if viewer.may_see(one)},
        lambda document: _number_panels(viewer, panels[document.name]),
    )
    to_save = [
        stored.get(document.name) or Dashboard(name=document.name, shared=shared, owner_id=viewer.rights.user_id)
        for document in (*difference.added, *(document for document, _ in difference.changed))
    ]
    to_delete = [stored[name] for name in difference.others if prune]
    for dashboard in (*to_save, *to_delete):
        viewer.require_edit(dashboard)
        if viewer.has_hidden_series(*dashboard.get_panels()):
            raise ActionRefusedError(
                f"“{dashboard.name}” has series that you can’t see, which this file would remove. "
                "Edit the dashboard on its page instead."
            )
    return ImportPlan(
        replace(difference, warnings=tuple(_find_warnings(viewer, panels))),
        [(dashboard, panels[dashboard.name]) for dashboard in to_save],
        to_delete,
    )


def _build_panels(viewer: Viewer, documents: Sequence[DashboardDocument]) -> dict[str, list[Panel]]:
    panels: dict[str, list[Panel]] = {document.name: [] for document in documents}
    errors = []
    for document in documents:
        for number, panel in enumerate(document.panels, 1):
            try:
                panels[document.name].append(_build_panel(viewer, panel))
            except ValueError as error:
                errors.append(f"{document.name}: panel {number}: {error}")
    if errors:
        raise ActionRefusedError("\n".join(errors))
    return panels


def _build_panel(viewer: Viewer, panel: PanelDocument) -> Panel:
    if panel.problems:
        team = _find_id("team", panel.team, viewer.team_names)
        return Panel(ChartUrl(), panel.title, problems=ProblemFilter(panel.problems, team))
    return Panel(_build_chart(viewer, panel), panel.title, author_id=viewer.rights.user_id)


def _build_chart(viewer: Viewer, panel: PanelDocument) -> ChartUrl:
    chart = ChartUrl(compare=panel.compare or "", step_s=panel.step // 1000)
    for one in panel.series:
        broker_id = _find_id("broker", one.broker, viewer.broker_names)
        if broker_id and not one.is_top_list:
            chart = chart.with_series(ChartSeries(one.metric, one.kind, broker_id, one.vhost or "", one.name or ""))
        else:
            number, team = one.top or MOST_SERIES, _find_id("team", one.team, viewer.team_names)
            top = TopRanking(number, one.metric, one.by, one.kind, broker_id, one.vhost, one.selection, team)
            top = replace(top, lowest=one.order == "lowest", skip_dlq=one.skip == "dlq")
            chart = chart.with_top_ranking(top.as_sum() if one.sum else top)
    limits = parse_limits(chart.first_metric, panel.warning, panel.critical, below=panel.below)
    chart = replace(chart, limits=limits, usual=panel.usual, is_number=panel.show == "number")
    return parse_panel_chart(viewer, chart.query())


def parse_panel_chart(viewer: Viewer, query: str) -> ChartUrl:
    """Parse a query string of the Charts page as a chart that the user can save. Raises ValueError."""
    parsed = parse_chart_url(parse_qs(query))
    chart = replace(parsed, window=None, panel="", step_s=min(parsed.step_s, LONGEST_S))
    # The stored query is percent-encoded, which can make a name too long to be read back.
    if problems := parsed.problems or parse_chart_url(parse_qs(chart.query())).problems:
        raise ValueError(" ".join(problems))
    if not (chart.sources or chart.tops):
        raise ValueError("The chart is empty. Add a series first.")
    if viewer.restrict(Panel(chart, author_id=viewer.rights.user_id)).params != chart.params:
        raise ValueError("The chart has a series that doesn’t exist, or that you don’t have access to.")
    return chart


def _find_id(noun: str, name: str | None, names: Mapping[int, str]) -> int | None:
    if name is not None and name not in names.values():
        raise ValueError(f"There is no {noun} “{name}”.")
    return next((pk for pk, other in names.items() if other == name), None)


def _find_warnings(viewer: Viewer, panels: Mapping[str, list[Panel]]) -> Iterator[str]:
    """Report likely typos. They aren't errors, because a dashboard may be applied before its queues are declared."""
    brokers = {broker.id: broker for broker in list_broker_states(viewer.rights, viewer.now_ms)}
    get_check = cache(partial(build_pattern_check, viewer.rights))
    for name, own in panels.items():
        sources = [source for panel in own for source in panel.chart.sources]
        yield from (f"{name}: {text}" for text in resolve_requested_series(viewer.rights, brokers, sources, {})[1])
        for top in dict.fromkeys(top for panel in own for top in panel.chart.tops):
            if top.kind is not Kind.BROKER and not top.selection.is_everything:
                check = get_check(top.broker_id)
                if warning := check.find_warning(top.kind, "", escape_glob(top.vhost or ""), top.selection):
                    yield f"{name}: {warning}"
