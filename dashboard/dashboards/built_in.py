"""The dashboards that need no setup: one for cluster health, and one for each team."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from brokers.series.metrics import Kind
from brokers.series.top import By
from dashboard.charts.plots.chart_url import MOST_SERIES, ChartUrl, TopRanking
from dashboard.dashboards.models import Dashboard, Panel

CLUSTER_KEY: Final = "cluster-health"
TEAM_PREFIX: Final = "team-"

_Row = tuple[str, Kind, str, By]
_CLUSTER: Final[tuple[_Row, ...]] = (
    ("Memory used", Kind.NODE, "memory_share", "max"),
    ("Disk free", Kind.NODE, "disk_free", "min"),
    ("File descriptors used", Kind.NODE, "fd_share", "max"),
    ("Nodes running", Kind.BROKER, "nodes_running", "max"),
    ("Connections", Kind.BROKER, "connections", "max"),
    ("Connections opened", Kind.BROKER, "connection_open_rate", "mean"),
    ("Ready", Kind.BROKER, "ready", "max"),
    ("Published", Kind.BROKER, "publish_rate", "mean"),
    ("Acknowledged", Kind.BROKER, "ack_rate", "mean"),
    ("Nacked (estimated)", Kind.BROKER, "nack_rate", "mean"),
    ("Unroutable", Kind.BROKER, "unroutable_rate", "mean"),
    ("Dead-lettered", Kind.BROKER, "dead_letter_rate", "mean"),
)
_TEAM: Final[tuple[_Row, ...]] = (
    ("Ready", Kind.QUEUE, "ready", "max"),
    ("Consumer lag", Kind.QUEUE, "time_lag", "max"),
    ("Published", Kind.QUEUE, "publish_rate", "mean"),
    ("Acknowledged", Kind.QUEUE, "ack_rate", "mean"),
    ("Failure ratio", Kind.QUEUE, "failure_ratio", "max"),
    ("Consumers", Kind.QUEUE, "consumers", "min"),
)
# For these metrics, a low value is the problem.
_LOWEST_FIRST: Final = frozenset({"disk_free", "consumers"})


def build_cluster_dashboard(broker_id: int | None = None) -> Dashboard:
    """Return the health dashboard of one broker, or of all brokers."""
    key = f"{CLUSTER_KEY}-{broker_id}" if broker_id else CLUSTER_KEY
    return _build_dashboard(key, "Cluster health", _CLUSTER, broker_id=broker_id)


def build_team_dashboard(team_id: int, name: str) -> Dashboard:
    return _build_dashboard(f"{TEAM_PREFIX}{team_id}", name, _TEAM, team_id=team_id)


def _build_dashboard(
    key: str, name: str, rows: Iterable[_Row], *, broker_id: int | None = None, team_id: int | None = None
) -> Dashboard:
    dashboard = Dashboard(name=name, shared=True)
    dashboard.built_in_key = key
    panels = []
    for title, kind, metric, by in rows:
        # Dead-letter queues normally have no consumers, and would fill that list.
        lowest, skip_dlq = metric in _LOWEST_FIRST, metric == "consumers"
        top = TopRanking(MOST_SERIES, metric, by, kind, broker_id, team=team_id, lowest=lowest, skip_dlq=skip_dlq)
        panels.append(Panel(ChartUrl(tops=(top,)), title, metric))
    dashboard.set_panels(panels)
    return dashboard
