"""The dashboards that need no setup: one for cluster health, and one for each team."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import By
from brokers.registry.selection import NameSelection
from brokers.status.nodes import AT_THE_LIMIT, NEAR
from dashboard.charts.plots.chart_url import MOST_SERIES, ChartUrl, TopRanking
from dashboard.charts.plots.limits import NO_LIMITS, Limits
from dashboard.dashboards.models import Area, Dashboard, Panel, ProblemFilter

CLUSTER_KEY: Final = "cluster-health"
TEAM_PREFIX: Final = "team-"

# The same levels as the health checks of nodes.
_USAGE: Final = Limits("ratio", (("warning", NEAR), ("critical", AT_THE_LIMIT)))
_ANY_DOWN: Final = Limits("flag", (("critical", 1.0),), below=True)


def _rank(kind: Kind, metric: str, by: By = "max") -> TopRanking:
    return TopRanking(MOST_SERIES, metric, by, kind, None, lowest=by == "min")


def _sum(kind: Kind, metric: str) -> TopRanking:
    return _rank(kind, metric).as_sum()


def _define_chart(title: str, top: TopRanking, limits: Limits = NO_LIMITS) -> Panel:
    return Panel(ChartUrl(tops=(top,), limits=limits), title, top.measure)


def _define_number(title: str, top: TopRanking, limits: Limits = NO_LIMITS) -> Panel:
    return Panel(ChartUrl(tops=(top,), limits=limits, is_number=True), title, f"{top.measure}-now")


def _define_problems(area: Area) -> Panel:
    return Panel(ChartUrl(), id=f"{area}-problems", problems=ProblemFilter(area))


_CLUSTER: Final = (
    _define_problems("cluster"),
    _define_problems("applications"),
    _define_number("All nodes running", _rank(Kind.NODE, "running", "min"), _ANY_DOWN),
    _define_number("Memory used", _rank(Kind.NODE, "memory_share"), _USAGE),
    _define_number("Disk free", _rank(Kind.NODE, "disk_free", "min")),
    _define_number("Connections", _sum(Kind.BROKER, "connections")),
    _define_number("Ready", _sum(Kind.BROKER, "ready")),
    _define_number("Published", _sum(Kind.BROKER, "publish_rate")),
    _define_chart("Ready", _rank(Kind.BROKER, "ready")),
    _define_chart("Memory used", _rank(Kind.NODE, "memory_share"), _USAGE),
    _define_chart("Published", _rank(Kind.BROKER, "publish_rate", "mean")),
    _define_chart("Acknowledged", _rank(Kind.BROKER, "ack_rate", "mean")),
    _define_chart("Nacked (estimated)", _rank(Kind.BROKER, "nack_rate", "mean")),
    _define_chart("Unroutable", _rank(Kind.BROKER, "unroutable_rate", "mean")),
    _define_chart("Dead-lettered", _rank(Kind.BROKER, "dead_letter_rate", "mean")),
    _define_chart("Disk free", _rank(Kind.NODE, "disk_free", "min")),
    _define_chart("Connections", _rank(Kind.BROKER, "connections")),
    _define_chart("Connections opened", _rank(Kind.BROKER, "connection_open_rate", "mean")),
    _define_chart("File descriptors used", _rank(Kind.NODE, "fd_share"), _USAGE),
    _define_chart("Nodes running", _rank(Kind.BROKER, "nodes_running")),
)
_TEAM: Final = (
    _define_problems("all"),
    _define_number(
        "Ready in work queues", replace(_sum(Kind.QUEUE, "ready"), selection=NameSelection(work_queues_only=True))
    ),
    _define_number("Consumer lag", _rank(Kind.QUEUE, "time_lag")),
    _define_number("Published", _sum(Kind.QUEUE, "publish_rate")),
    _define_number("Acknowledged", _sum(Kind.QUEUE, "ack_rate")),
    _define_chart("Ready", _rank(Kind.QUEUE, "ready")),
    _define_chart("Consumer lag", _rank(Kind.QUEUE, "time_lag")),
    _define_chart("Published", _rank(Kind.QUEUE, "publish_rate", "mean")),
    _define_chart("Acknowledged", _rank(Kind.QUEUE, "ack_rate", "mean")),
    _define_chart("Failure ratio", _rank(Kind.QUEUE, "failure_ratio")),
    # Dead-letter queues normally have no consumers, and would fill this list.
    _define_chart("Consumers", replace(_rank(Kind.QUEUE, "consumers", "min"), skip_dlq=True)),
)


def build_cluster_dashboard() -> Dashboard:
    return _build_dashboard(CLUSTER_KEY, "Cluster health", _CLUSTER)


def build_team_dashboard(team_id: int, name: str) -> Dashboard:
    return _build_dashboard(f"{TEAM_PREFIX}{team_id}", name, (_limit_to_team(panel, team_id) for panel in _TEAM))


def _limit_to_team(panel: Panel, team_id: int) -> Panel:
    tops = tuple(replace(top, team=team_id) for top in panel.chart.tops)
    problems = panel.problems and replace(panel.problems, team=team_id)
    return replace(panel, chart=replace(panel.chart, tops=tops), problems=problems)


def _build_dashboard(key: str, name: str, panels: Iterable[Panel]) -> Dashboard:
    dashboard = Dashboard(name=name, shared=True)
    dashboard.built_in_key = key
    dashboard.set_panels(panels)
    return dashboard
