"""Overview's charts: queue depth, consumer lag and publisher confirms."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from brokers.measures.read import Series
from brokers.series.metrics import Kind
from brokers.series.read import history_starts_ms
from dashboard.cells import ChartPoints
from dashboard.charts.figures import DASHED, DOTTED, Axis, Figure, Trace
from dashboard.charts.grid import grid, last_known, places
from dashboard.charts.points import plain, resolution_words
from dashboard.charts.window import DEFAULT_RANGE, RANGES, Window, window_of
from dashboard.queries.charts.cards import ChartCard, Charts, RangeLink, points_json, with_query
from dashboard.queries.charts.series import Subject, all_series
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.overview.page import Overview
from dashboard.queries.overview.top_queues import DEPTH, LAG, TopQueues

_RANGES = ("15m", "1h", "6h", "24h", "7d")
_RATES = ("publish_rate", "confirm_rate")


def _queue_lines(token: str) -> tuple[Trace, ...]:
    """Return a line for each place in the ranking. charts.js takes their names from the live legend."""
    return (
        Trace("q0", "", token, area="plain"),
        Trace("q1", "", token, dash=DASHED),
        Trace("q2", "", token, dash=DOTTED),
    )


FIGURES = (
    Figure("depth", "Queue depth", "ready messages", Axis.STOCK, _queue_lines("--s-ready"), floor=10, ends=False),
    Figure("lag", "Consumer lag", "age of the oldest message", Axis.SECONDS, _queue_lines("--s-lag"), 5, ends=False),
    Figure(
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
class _Points:
    by_chart: dict[str, ChartPoints]
    step_ms: int
    resolution_ms: int


def overview_charts(page: Overview, broker_id: int | None, params: Mapping[str, str], zone: str, now_ms: int) -> Charts:
    """Describe the charts without their points, which the browser requests so that the page does not wait."""
    window = _window(page.counted, params, now_ms)
    scope = {"vhost": params["vhost"]} if params.get("vhost") else {}
    page_url = reverse("pages:fleet") if broker_id is None else reverse("pages:broker", args=[broker_id])
    points_url = f"{page_url.rstrip('/')}/points"
    points_url = with_query(points_url, scope) if scope else points_url
    cadence_ms = _cadence_ms(page.counted)
    return Charts(
        cards={
            figure.key: ChartCard(figure, f"{figure.title}, {figure.says}", None, window, points_url, zone, cadence_ms)
            for figure in FIGURES
        },
        window=window,
        ranges=tuple(
            RangeLink(name, RANGES[name][0], with_query(page_url, {**scope, "range": name}), name == window.range)
            for name in _RANGES
        ),
        follow_url=with_query(page_url, {**scope, "range": window.range or DEFAULT_RANGE}),
        points_url=points_url,
        marks=page.marks,
    )


def window_points(
    all_facts: Sequence[BrokerFacts], top: TopQueues, params: Mapping[str, str], now_ms: int
) -> dict[str, object]:
    """Return the JSON with the points of a time range."""
    window = _window(all_facts, params, now_ms)
    points = _points(all_facts, top, window)
    says = resolution_words(window.step_ms, points.resolution_ms, _cadence_ms(all_facts))
    return points_json(window, points.step_ms, says, points.by_chart)


def live_points(page: Overview, time_range: str, now_ms: int) -> dict[str, ChartPoints]:
    """Return the points for a subscription. A fixed time range has no `time_range`, and gets none."""
    if not time_range:
        return {}
    return _points(page.counted, page.top, _window(page.counted, {"range": time_range}, now_ms)).by_chart


def _cadence_ms(all_facts: Sequence[BrokerFacts]) -> int:
    return max((int(facts.cadence_s * 1000) for facts in all_facts), default=5_000)


def _window(all_facts: Sequence[BrokerFacts], params: Mapping[str, str], now_ms: int) -> Window:
    oldest = min((at for facts in all_facts if (at := history_starts_ms(facts.id)) is not None), default=None)
    return window_of(params, now_ms, oldest, _cadence_ms(all_facts))


def _points(all_facts: Sequence[BrokerFacts], top: TopQueues, window: Window) -> _Points:
    window = window.whole_steps
    ranked = (("depth", DEPTH, top.depth), ("lag", LAG, top.lag))
    queues = {
        (chart, f"q{place}"): Subject(queue.facts.id, Kind.QUEUE, (queue.slot,), (metric,))
        for chart, metric, charted in ranked
        for place, queue in enumerate(charted)
    }
    # One unreachable broker would make every sum unknown.
    brokers = [
        Subject(facts.id, facts.kind, (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist()), _RATES)
        for facts in [facts for facts in all_facts if facts.fresh] or all_facts
        if facts.sees_all_vhosts or len(facts.vhost_slots)
    ]
    series = all_series([*queues.values(), *brokers], window)
    resolution_ms = max((one.resolution_ms for one in series), default=0)
    if not window.follows and resolution_ms > window.step_ms:
        return _points(all_facts, top, replace(window, step_ms=resolution_ms))
    at_ms = grid(window.start_ms, window.end_ms, window.step_ms)
    columns: dict[str, dict[str, NDArray[np.float64]]] = {figure.key: {} for figure in FIGURES}
    for ((chart, line), subject), one in zip(queues.items(), series, strict=False):
        columns[chart][line] = places(one.times_ms, at_ms, window.step_ms).take(one.values[subject.metrics[0]])
    columns["confirms"] = {name: _summed(series[len(queues) :], name, at_ms, window.step_ms) for name in _RATES}
    by_chart = {}
    for chart, lines in columns.items():
        end = last_known(list(lines.values())) if window.follows else len(at_ms)
        by_chart[chart] = ChartPoints(at_ms[:end].tolist(), {line: plain(lines[line][:end]) for line in lines})
    return _Points(by_chart, window.step_ms, resolution_ms)


def _summed(series: Sequence[Series], metric: str, at_ms: NDArray[np.int64], step_ms: int) -> NDArray[np.float64]:
    """Sum brokers. Each counts from its first value on; after that, a gap in one is a gap in the sum."""
    if not series:
        return np.full(len(at_ms), np.nan)
    values = np.stack([places(one.times_ms, at_ms, step_ms).take(one.values[metric]) for one in series])
    begun = np.logical_or.accumulate(~np.isnan(values), axis=1)
    return np.where(begun.any(axis=0), np.where(begun, values, 0.0).sum(axis=0), np.nan)
