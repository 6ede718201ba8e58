"""Reads the peaks of memory, disk space and connections, and fits their straight-line trends."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from django.db.models import Q

from brokers.core.clock import DAY_MS, WEEK_MS
from brokers.core.text import formats
from brokers.detection.detectors.limits.state import Resource, Scope
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import Series
from brokers.registry.models import BrokerObject
from dashboard.charts.plots.explore_url import build_explore_url
from dashboard.charts.queries.series import ChartTarget, read_series_with_rounded_timestamps
from dashboard.cluster.queries.limits import list_limits
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.time_range.window import build_fixed_window
from dashboard.reports.queries.selection import ReportSelection

# Whole weeks, so that weekdays and weekends count equally.
TREND_DAYS = 28
FORECAST_DAYS = 90
_LABELS = {"memory_used": "Peak memory", "disk_free": "Lowest free disk space", "connections": "Peak connections"}
_LIMITS = {"memory_used": "memory_limit", "disk_free": "disk_limit"}


@dataclass(frozen=True, slots=True)
class Peak:
    """A metric's worst value in the period, which for free disk space is the lowest.

    `node` is empty for a broker's total. `limit` and the trend's slope `per_day` are NaN if they are unknown.
    """

    broker: VisibleBrokerState
    node: str
    metric: str
    value: float
    limit: float
    per_day: float
    limit_reached_ms: int | None
    url: str

    @property
    def label(self) -> str:
        return _LABELS[self.metric]

    @property
    def place(self) -> str:
        return f"{self.node or 'All nodes'} on {self.broker.name}"

    @property
    def share(self) -> float:
        """How close the value came to the limit. It is 1 at the limit, and 0 without one."""
        if math.isnan(self.limit):
            return 0
        part, whole = (self.limit, self.value) if self.metric == "disk_free" else (self.value, self.limit)
        return part / max(whole, 1)

    @property
    def value_text(self) -> str:
        return self._format(self.value)

    @property
    def limit_text(self) -> str:
        if math.isnan(self.limit):
            return "no known limit"
        if self.metric == "disk_free":
            return f"alarm below {self._format(self.limit)}"
        return f"{formats.format_percent(self.share)} of {self._format(self.limit)}"

    @property
    def trend_text(self) -> str:
        """The trend's change per week, such as `+12 MiB per week`."""
        if math.isnan(self.per_day):
            return ""
        per_week = round(7 * self.per_day)
        return f"{'+' if per_week > 0 else ''}{self._format(per_week)} per week" if per_week else "Flat"

    def _format(self, value: float) -> str:
        return formats.format_count(value) if self.metric == "connections" else formats.format_size(value)


def list_peaks(selection: ReportSelection, broker: VisibleBrokerState) -> list[Peak]:
    """Return the peaks of each node that has history in the period. The caller must check the reader's access."""
    # RabbitMQ's connection limit has no history, and all nodes are assumed to have the same one.
    rows = list_limits(selection.rights, broker.id, Scope.NODE).rows
    limit = min((row.usage.limit for row in rows if row.key.resource is Resource.CONNECTIONS), default=math.nan)
    existed = Q(gone_ms=None) | Q(gone_ms__gte=selection.start_ms)
    peaks: list[Peak] = []
    for node in BrokerObject.objects.filter(existed, broker_id=broker.id, kind=Kind.NODE).order_by("name"):
        target = ChartTarget(broker.id, Kind.NODE, (node.slot,), (*_LABELS, *_LIMITS.values()))
        peaks += _iter_peaks(selection, broker, node.name, target, limit)
    # Only Prometheus counts connections by node.
    if not any(peak.metric == "connections" for peak in peaks):
        total = ChartTarget(broker.id, Kind.BROKER, (0,), ("connections",))
        peaks += _iter_peaks(selection, broker, "", total, math.nan)
    return peaks


def _iter_peaks(
    selection: ReportSelection, broker: VisibleBrokerState, node: str, target: ChartTarget, connection_limit: float
) -> Iterator[Peak]:
    end_ms = selection.end_ms
    window = build_fixed_window(selection.start_ms, end_ms, end_ms, int(broker.cadence_s * 1000))
    series = read_series_with_rounded_timestamps(target, window)
    trend_window = build_fixed_window(end_ms - TREND_DAYS * DAY_MS, end_ms, end_ms)
    recent = read_series_with_rounded_timestamps(target, trend_window)
    for metric in _LABELS:
        if metric not in target.metrics or np.isnan(series.values[metric]).all():
            continue
        # A limit that changed within a step counts with its strictest value.
        values, strictest = (series.low, series.high) if metric == "disk_free" else (series.high, series.low)
        worst = values[metric]
        at = int(np.nanargmin(worst) if metric == "disk_free" else np.nanargmax(worst))
        limits = strictest[_LIMITS[metric]] if metric in _LIMITS else np.full(len(worst), connection_limit)
        latest_limit = next((limit for limit in reversed(limits.tolist()) if not math.isnan(limit)), math.nan)
        per_day, reached_ms = _fit_trend(recent, metric, latest_limit, end_ms)
        url = build_explore_url(metric, target.kind, broker.id, "", node, window.query)
        yield Peak(broker, node, metric, float(worst[at]), float(limits[at]), per_day, reached_ms, url)


def _fit_trend(series: Series, metric: str, limit: float, end_ms: int) -> tuple[float, int | None]:
    """Return a least-squares line's slope per day, and when it reaches the limit, if within `FORECAST_DAYS`."""
    is_known = ~np.isnan(series.values[metric])
    if is_known.sum() * series.step_ms < WEEK_MS:
        return math.nan, None
    days = (series.times_ms[is_known] + series.step_ms / 2 - end_ms) / DAY_MS
    per_day, at_end = map(float, np.polyfit(days, series.values[metric][is_known], 1))
    direction = -1 if metric == "disk_free" else 1
    headroom = direction * (limit - at_end)
    if not 0 < headroom <= direction * per_day * FORECAST_DAYS:
        return per_day, None
    return per_day, end_ms + round(headroom / abs(per_day) * DAY_MS)
