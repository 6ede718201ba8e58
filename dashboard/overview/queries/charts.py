"""Builds the Overview page's charts of queue depth, consumer lag and publisher confirms."""

import glob
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec
import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from brokers.metrics.series.metrics import Kind
from brokers.registry.selection import NameSelection
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.plots.figures import DASHED, DOTTED, Axis, ChartDefinition, Trace, get_series_color
from dashboard.charts.plots.grid import (
    align_to_grid,
    build_time_grid,
    get_length_without_trailing_nans,
    select_polled_times,
)
from dashboard.charts.plots.points import describe_resolution
from dashboard.charts.queries.cards import ChartCard, Charts, append_query_params, serialize_points
from dashboard.charts.queries.latest_values import add_latest_line_values
from dashboard.charts.queries.series import ChartTarget, read_many_series
from dashboard.charts.queries.sums import sum_broker_series
from dashboard.charts.queries.window_start import get_earliest_chart_time_ms
from dashboard.common.links.connections import build_publishers_url
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window, parse_window
from dashboard.overview.queries.page import Overview
from dashboard.overview.queries.top_queues import CHARTED, DEPTH, LAG, TopQueues

_RANKED = {
    DEPTH: ChartDefinition("depth", "Queue depth", "ready messages", Axis.STOCK, (), floor=10),
    LAG: ChartDefinition("lag", "Consumer lag", "age of the oldest message", Axis.SECONDS, (), floor=5),
}
_RATES = ("publish_rate", "confirm_rate", "nack_rate", "return_rate", "drop_rate")
_NO_NACKS = "RabbitMQ doesn’t count nacks. The estimate requires current rates from the Prometheus plugin."
_NO_UNCONFIRMED = (
    "The total is only available for whole brokers with the Prometheus plugin. Publishers lists each client’s count."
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
    cards = {
        figure.key: ChartCard(
            figure,
            f"{figure.title}, {figure.says}",
            None,
            window,
            points_url,
            zone,
            cadence_ms,
            explore_url=f"{reverse('pages:charts')}?{address.query(window.query)}",
        )
        for figure, address in _define_charts(page, broker_id, params.get("vhost", ""))
    }
    return Charts(cards=cards, window=window, points_url=points_url)


def _define_charts(page: Overview, broker_id: int | None, vhost: str) -> Iterator[tuple[ChartDefinition, ChartUrl]]:
    """Yield each chart with its equivalent on the Charts page."""
    for metric, figure in _RANKED.items():
        traces = tuple(
            Trace(f"q{place}", name.text, get_series_color(place), url=name.url)
            for place, name in enumerate(page.charted_queues[figure.key])
        )
        top = TopRanking(CHARTED, metric, "last", Kind.QUEUE, broker_id, vhost or None, skip_dlq=True)
        yield msgspec.structs.replace(figure, traces=traces), ChartUrl(tops=(top,))
    yield define_confirm_chart(page.counted, broker_id, vhost), build_confirm_chart_url(page.counted, broker_id, vhost)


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
    window = _parse_time_window(page.counted, {"range": time_range}, now_ms)
    return _read_chart_data(page.counted, page.top, window).by_chart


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
    brokers = list_confirm_targets(all_facts)
    series = read_many_series([*queues.values(), *brokers], window)
    resolution_ms = max((one.resolution_ms for one in series), default=0)
    if not window.is_rolling and resolution_ms > window.step_ms:
        return _read_chart_data(all_facts, top, replace(window, step_ms=resolution_ms))
    at_ms = build_time_grid(window.start_ms, window.end_ms, window.step_ms)
    at_ms = select_polled_times(at_ms, [one.times_ms for one in series], window.step_ms)
    columns: dict[str, dict[str, NDArray[np.float64]]] = {"depth": {}, "lag": {}, "confirms": {}}
    targets: dict[str, dict[str, tuple[ChartTarget, ...]]] = {chart: {} for chart in columns}
    for ((chart, line), subject), one in zip(queues.items(), series, strict=False):
        alignment = align_to_grid(one.times_ms, at_ms, window.step_ms)
        columns[chart][line] = alignment.resample(one.values[subject.metrics[0]])
        targets[chart][line] = (subject,)
    for name in list_confirm_metrics(all_facts):
        columns["confirms"][name] = sum_broker_series(series[len(queues) :], name, at_ms, window.step_ms)
        targets["confirms"][name] = tuple(replace(broker, metrics=(name,)) for broker in brokers)
    by_chart = {}
    for chart, lines in columns.items():
        end = get_length_without_trailing_nans(list(lines.values())) if window.is_rolling else len(at_ms)
        points = ChartPoints(at_ms[:end], {line: values[:end] for line, values in lines.items()})
        by_chart[chart] = add_latest_line_values(points, targets[chart], window)
    return _OverviewChartData(by_chart, window.step_ms, resolution_ms)


def define_confirm_chart(all_facts: Sequence[VisibleBrokerState], broker_id: int | None, vhost: str) -> ChartDefinition:
    url, has_count = build_publishers_url(broker_id, vhost), "unconfirmed" in list_confirm_metrics(all_facts)
    traces = (
        Trace("publish_rate", "Published", "--s-publish"),
        Trace("confirm_rate", "Confirmed", "--s-confirm", DASHED),
        Trace("nack_rate", "Nacked (est.)", "--s-nacked", area="plain", why=_NO_NACKS, url=url),
        Trace("return_rate", "Returned", "--s-returned", area="plain", url=url),
        Trace("drop_rate", "Dropped", "--s-dropped", area="plain", url=url),
        Trace("unconfirmed", "Unconfirmed", "--s-unconfirmed", DOTTED, right=has_count, why=_NO_UNCONFIRMED, url=url),
    )
    right = Axis.STOCK if has_count else None
    return ChartDefinition(
        "confirms", "Publisher confirms", "messages/s", Axis.FLOW, traces, 1, right=right, right_floor=100
    )


def list_confirm_targets(all_facts: Sequence[VisibleBrokerState]) -> list[ChartTarget]:
    """Return what to sum for the chart. Unreachable brokers are left out, or every sum would be unknown."""
    metrics = list_confirm_metrics(all_facts)
    return [
        ChartTarget(facts.id, facts.kind, (0,) if facts.sees_all_vhosts else tuple(facts.vhost_slots.tolist()), metrics)
        for facts in [facts for facts in all_facts if facts.has_fresh_data] or all_facts
        if facts.sees_all_vhosts or len(facts.vhost_slots)
    ]


def build_confirm_chart_url(all_facts: Sequence[VisibleBrokerState], broker_id: int | None, vhost: str) -> ChartUrl:
    """Return the chart for the Charts page. It can't hold six sums, so several brokers or vhosts become lists."""
    metrics = list_confirm_metrics(all_facts)
    if len(all_facts) == 1 and ((facts := all_facts[0]).sees_all_vhosts or len(facts.vhosts) == 1):
        name = "" if facts.sees_all_vhosts else facts.vhosts[0].name
        return ChartUrl(tuple(ChartSeries(metric, facts.kind, facts.id, name) for metric in metrics))
    kind = Kind.BROKER if "unconfirmed" in metrics else Kind.VHOST
    ranked = ("confirm_rate", "nack_rate", "unroutable_rate")
    return ChartUrl(
        tops=tuple(
            TopRanking(3, one, "max", kind, broker_id, selection=NameSelection.from_fields(glob.escape(vhost)))
            for one in ranked
        )
    )


def list_confirm_metrics(all_facts: Sequence[VisibleBrokerState]) -> tuple[str, ...]:
    return (*_RATES, "unconfirmed") if all(facts.sees_all_vhosts for facts in all_facts) else _RATES
