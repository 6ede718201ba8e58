"""Builds the Overview page's charts of queue depth, consumer lag and publisher confirms."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from brokers.metrics.read import Series
from brokers.series.metrics import Kind
from dashboard.cells import ChartPoints
from dashboard.charts.figures import DASHED, DOTTED, Axis, ChartDefinition, Trace
from dashboard.charts.grid import align_to_grid, build_time_grid, get_length_without_trailing_nans
from dashboard.charts.points import describe_resolution, to_json_values
from dashboard.charts.window import Window, parse_window
from dashboard.queries.charts.cards import ChartCard, Charts, append_query_params, serialize_points
from dashboard.queries.charts.series import ChartTarget, read_many_series
from dashboard.queries.charts.window_start import get_earliest_chart_time_ms
from dashboard.queries.metrics.facts import VisibleBrokerState
from dashboard.queries.overview.page import Overview
from dashboard.queries.overview.top_queues import DEPTH, LAG, TopQueues

_RATES = ("publish_rate", "confirm_rate")


def _build_line_styles_for_top_queues(token: str) -> tuple[Trace, ...]:
    """Return the line styles for a chart of the top three queues.

    The lines have no labels, because the browser fills in the queue names later.
    """
    return (
        Trace("q0", "", token, area="plain"),
        Trace("q1", "", token, dash=DASHED),
        Trace("q2", "", token, dash=DOTTED),
    )


FIGURES = (
    ChartDefinition(
        "depth",
        "Queue depth",
        "ready messages",
        Axis.STOCK,
        _build_line_styles_for_top_queues("--s-ready"),
        floor=10,
        ends=False,
    ),
    ChartDefinition(
        "lag",
        "Consumer lag",
        "age of the oldest message",
        Axis.SECONDS,
        _build_line_styles_for_top_queues("--s-lag"),
        5,
        ends=False,
    ),
    ChartDefinition(
        "confirms",
        "Publisher confirms",
        "messages per second",
        Axis.FLOW,
        (Trace("publish_rate", "Published", "--s-publish"), Trace("confirm_rate", "Confirmed", "--s-confirm", DASHED)),
        floor=1,
        ends=False,
    ),
)


@dataclass(frozen=True, slots=True)
class _OverviewChartData:
    by_chart: dict[str, ChartPoints]
    step_ms: int
    resolution_ms: int


def build_overview_charts(
    page: Overview, broker_id: int | None, params: Mapping[str, str], zone: str, now_ms: int
) -> Charts:
    """Return the Overview page's empty charts. The browser fetches their data after the page has loaded."""
    window = _parse_time_window(page.counted, params, now_ms)
    scope = {"vhost": params["vhost"]} if params.get("vhost") else {}
    page_url = reverse("pages:fleet") if broker_id is None else reverse("pages:broker", args=[broker_id])
    points_url = f"{page_url.rstrip('/')}/points"
    points_url = append_query_params(points_url, scope) if scope else points_url
    cadence_ms = _get_longest_poll_interval_ms(page.counted)
    return Charts(
        cards={
            figure.key: ChartCard(figure, f"{figure.title}, {figure.says}", None, window, points_url, zone, cadence_ms)
            for figure in FIGURES
        },
        window=window,
        points_url=points_url,
        marks=page.marks,
    )


def read_overview_points(
    all_facts: Sequence[VisibleBrokerState], top: TopQueues, params: Mapping[str, str], now_ms: int
) -> dict[str, object]:
    """Return the chart points for the requested time range as JSON data."""
    window = _parse_time_window(all_facts, params, now_ms)
    points = _read_chart_data(all_facts, top, window)
    says = describe_resolution(window.step_ms, points.resolution_ms, _get_longest_poll_interval_ms(all_facts))
    return serialize_points(window, points.step_ms, says, points.by_chart)


def read_live_overview_points(page: Overview, time_range: str, now_ms: int) -> dict[str, ChartPoints]:
    """Return the data points for live updates of the Overview charts, or {} if `time_range` is empty."""
    if not time_range:
        return {}
    return _read_chart_data(
        page.counted, page.top, _parse_time_window(page.counted, {"range": time_range}, now_ms)
    ).by_chart


def _get_longest_poll_interval_ms(all_facts: Sequence[VisibleBrokerState]) -> int:
    return max((int(facts.cadence_s * 1000) for facts in all_facts), default=5_000)


def _parse_time_window(all_facts: Sequence[VisibleBrokerState], params: Mapping[str, str], now_ms: int) -> Window:
    oldest = min((at for facts in all_facts if (at := get_earliest_chart_time_ms(facts.id)) is not None), default=None)
    return parse_window(params, now_ms, oldest, _get_longest_poll_interval_ms(all_facts))


def _read_chart_data(all_facts: Sequence[VisibleBrokerState], top: TopQueues, window: Window) -> _OverviewChartData:
    window = window.rounded_window
    ranked = (("depth", DEPTH, top.depth), ("lag", LAG, top.lag))
    queues = {
        (chart, f"q{place}"): ChartTarget(queue.facts.id, Kind.QUEUE, (queue.queue_id,), (metric,))
        for chart, metric, charted in ranked
        for place, queue in enumerate(charted)
    }
    # One unreachable broker would make every sum unknown.
    brokers = [
        ChartTarget(facts.id, facts.kind, (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist()), _RATES)
        for facts in [facts for facts in all_facts if facts.has_fresh_data] or all_facts
        if facts.sees_all_vhosts or len(facts.vhost_slots)
    ]
    series = read_many_series([*queues.values(), *brokers], window)
    resolution_ms = max((one.resolution_ms for one in series), default=0)
    if not window.is_rolling and resolution_ms > window.step_ms:
        return _read_chart_data(all_facts, top, replace(window, step_ms=resolution_ms))
    at_ms = build_time_grid(window.start_ms, window.end_ms, window.step_ms)
    columns: dict[str, dict[str, NDArray[np.float64]]] = {figure.key: {} for figure in FIGURES}
    for ((chart, line), subject), one in zip(queues.items(), series, strict=False):
        columns[chart][line] = align_to_grid(one.times_ms, at_ms, window.step_ms).resample(
            one.values[subject.metrics[0]]
        )
    columns["confirms"] = {
        name: _sum_broker_series(series[len(queues) :], name, at_ms, window.step_ms) for name in _RATES
    }
    by_chart = {}
    for chart, lines in columns.items():
        end = get_length_without_trailing_nans(list(lines.values())) if window.is_rolling else len(at_ms)
        by_chart[chart] = ChartPoints(at_ms[:end].tolist(), {line: to_json_values(lines[line][:end]) for line in lines})
    return _OverviewChartData(by_chart, window.step_ms, resolution_ms)


def _sum_broker_series(
    series: Sequence[Series], metric: str, at_ms: NDArray[np.int64], step_ms: int
) -> NDArray[np.float64]:
    """Sum a metric's time series across brokers.

    A gap in any broker's data leaves a gap in the sum. However, a broker whose history starts later than the others
    counts as zero until its first value.
    """
    if not series:
        return np.full(len(at_ms), np.nan)
    values = np.stack([align_to_grid(one.times_ms, at_ms, step_ms).resample(one.values[metric]) for one in series])
    begun = np.logical_or.accumulate(~np.isnan(values), axis=1)
    return np.where(begun.any(axis=0), np.where(begun, values, 0.0).sum(axis=0), np.nan)
