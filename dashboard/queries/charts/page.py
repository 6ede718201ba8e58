"""Builds the Charts page, which plots any metrics of any objects on one chart."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, replace

import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import ChartPoints, View, hash_static_content
from dashboard.charts.chart_axes import KEY, ChartLine, build_chart_definition, describe_omitted_series
from dashboard.charts.chart_metrics import NEVER
from dashboard.charts.chart_url import COMPARES, MOST_SERIES, ChartSeries, ChartUrl, TopRanking
from dashboard.charts.figures import ChartDefinition
from dashboard.charts.grid import align_to_grid, build_time_grid, get_length_without_trailing_nans
from dashboard.charts.points import describe_resolution, get_min_max_band, to_json_values
from dashboard.charts.series_csv import Column
from dashboard.charts.window import MAX_POINTS, Window, parse_window, shift_window
from dashboard.queries.charts.cards import ChartCard, Charts, serialize_points
from dashboard.queries.charts.chart_series import ReadableSeries, build_chart_lines, resolve_requested_series
from dashboard.queries.charts.series import is_series_cheap_to_read, read_many_series
from dashboard.queries.charts.top_lists import find_top_n_series
from dashboard.queries.charts.window_start import get_earliest_chart_time_ms
from dashboard.queries.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.queries.timeline import Event, TimelineTarget, list_chart_markers

# The poll interval to assume for a chart without a broker.
_CADENCE_MS = 5_000
# Polls of a broker are always further apart than this.
_EACH_POLL_MS = 500


@dataclass(frozen=True, slots=True)
class ChartPage:
    """The data for the Charts page: the series, the time window and any error messages."""

    address: ChartUrl
    series: tuple[ReadableSeries, ...]
    lines: tuple[ChartLine, ...]
    figure: ChartDefinition
    window: Window
    # How far back the comparison period lies, or 0 if there is no comparison.
    shift_ms: int
    cadence_ms: int
    brokers: tuple[VisibleBrokerState, ...]
    problems: tuple[str, ...]
    marks: tuple[Event, ...] = ()

    @property
    def url_params_with_top_n_expanded(self) -> ChartUrl:
        """The chart's URL parameters, with each top-N ranking replaced by an explicit list of its objects.

        This keeps the chart showing the same objects while the page is open, even if the ranking changes.
        """
        return replace(self.address, sources=tuple(series.source for series in self.series), tops=())

    @property
    def line_and_series_pairs(self) -> list[tuple[ChartLine, ReadableSeries]]:
        """The lines that are drawn on the chart, each paired with its series."""
        keys = {trace.metric for trace in self.figure.traces}
        return [(line, series) for line, series in zip(self.lines, self.series, strict=True) if line.key in keys]

    @property
    def content_hash(self) -> str:
        """A hash of the page's content, excluding the data points. If the hash changes, the page is rendered again."""
        brokers = [(facts.id, facts.condition, facts.reason_sentence) for facts in self.brokers]
        return hash_static_content([series.source for series in self.series], self.problems, self.marks, brokers)


def build_chart_page(rights: Rights, address: ChartUrl, zone: dt.tzinfo, now_ms: int) -> ChartPage:
    sources: list[tuple[ChartSeries, TopRanking | None]] = [(source, None) for source in address.sources]
    ids = {source.broker_id for source, _ in sources} | {top.broker_id for top in address.tops}
    facts = {broker.id: broker for broker in list_broker_states(rights, now_ms, ids)} if ids else {}
    cadence_ms = max((int(broker.cadence_s * 1000) for broker in facts.values()), default=_CADENCE_MS)
    oldest = min(
        (at for broker_id in facts if (at := get_earliest_chart_time_ms(broker_id)) is not None),
        default=None,
    )
    window = parse_window(address.window_params, now_ms, oldest, max(cadence_ms, address.step_s * 1000))
    top_problems = []
    for top in address.tops:
        ranked, problem = find_top_n_series(rights, facts, top, window)
        top_problems.append(problem)
        listed = {source for source, _ in sources}
        sources += [(source, top) for source in ranked if source not in listed]
    if len(sources) > MOST_SERIES:
        top_problems.append(
            f"A chart can have at most {MOST_SERIES} series. The last {len(sources) - MOST_SERIES} are not shown."
        )
    readable, problems = resolve_requested_series(rights, facts, sources[:MOST_SERIES])
    lines = build_chart_lines(readable)
    shift_ms = compute_comparison_offset_ms(address.compare, window.end_ms, zone) if address.compare else 0
    figure = build_chart_definition(lines, then=COMPARES[address.compare][0] if address.compare else "")
    charted = [
        TimelineTarget(one.broker_id, one.vhost, one.kind, one.name) for one in (series.source for series in readable)
    ]
    past_ms = None if window.is_rolling else window.end_ms
    sentences = (
        *address.problems,
        window.problem,
        _build_step_too_small_warning(address, window),
        *top_problems,
        *problems,
        describe_omitted_series(lines),
    )
    return ChartPage(
        address=address,
        series=tuple(readable),
        lines=tuple(lines),
        figure=figure,
        window=window,
        shift_ms=shift_ms,
        cadence_ms=cadence_ms,
        brokers=tuple(facts.values()),
        problems=tuple(sentence for sentence in sentences if sentence),
        marks=list_chart_markers(rights, charted, past_ms),
    )


def compute_comparison_offset_ms(compare: str, end_ms: int, zone: dt.tzinfo) -> int:
    """Return the milliseconds between `end_ms` and the same local time a day or a week earlier.

    `compare` selects the day or the week. Daylight saving time changes are taken into account.
    """
    end = dt.datetime.fromtimestamp(end_ms / 1000, zone)
    before = (end.replace(tzinfo=None) - dt.timedelta(days=COMPARES[compare][1])).replace(tzinfo=zone)
    return end_ms - int(before.timestamp() * 1000) if before.timestamp() > 0 else 0


@dataclass(frozen=True, slots=True)
class Points:
    """A chart's data points and the interval between them (`step_ms`).

    `resolution_ms` is the resolution of the stored history that the points were read from. It is 0 for raw data, which
    has a value for every poll.
    """

    points: ChartPoints
    step_ms: int
    resolution_ms: int


def read_chart_points(chart: ChartPage) -> Points:
    """Return the points of all the chart's series, aligned to one time grid."""
    window, drawn = chart.window.rounded_window, chart.line_and_series_pairs
    subjects = [readable.subject for _, readable in drawn]
    read = read_many_series(subjects, window)
    resolution_ms = max((series.resolution_ms for series in read), default=0)
    if not window.is_rolling and resolution_ms > window.step_ms:
        # Only coarser rollups are still stored, so use their resolution as the step.
        window = replace(window, step_ms=resolution_ms).rounded_window
        read = read_many_series(subjects, window)
    at_ms = build_time_grid(window.start_ms, window.end_ms, window.step_ms)
    columns: dict[str, NDArray[np.float64]] = {}
    lines: list[NDArray[np.float64]] = []
    for (line, readable), series in zip(drawn, read, strict=True):
        where, name = align_to_grid(series.times_ms, at_ms, window.step_ms), readable.source.measure
        columns[line.key] = where.resample(series.values[name])
        lines.append(columns[line.key])
        columns |= {f"{line.key}:{part}": where.resample(column) for part, column in get_min_max_band(series, name)}
    if chart.shift_ms:
        before = read_many_series(subjects, shift_window(window, chart.shift_ms))
        for (line, readable), series in zip(drawn, before, strict=True):
            where = align_to_grid(series.times_ms + chart.shift_ms, at_ms, window.step_ms)
            columns[f"{line.key}:then"] = where.resample(series.values[readable.source.measure])
    # A live chart ends at its newest point, unless a comparison series may extend beyond that point.
    upto = get_length_without_trailing_nans(lines) if window.is_rolling and not chart.shift_ms else len(at_ms)
    points = ChartPoints(
        [int(at) for at in at_ms[:upto].tolist()],
        {key: to_json_values(column[:upto]) for key, column in columns.items()},
    )
    return Points(points, window.step_ms, resolution_ms)


def build_charts_for_page(chart: ChartPage, zone: str) -> Charts:
    """Build the chart card for the Charts page.

    The data points are included if they are quick to read. Otherwise, the browser fetches them separately.
    """
    window = chart.window
    cheap = (
        all(is_series_cheap_to_read(series.subject, window) for _, series in chart.line_and_series_pairs)
        and not chart.shift_ms
    )
    points_url = f"{reverse('pages:charts_points')}?{chart.url_params_with_top_n_expanded.query({})}"
    points = read_chart_points(chart) if cheap else None
    card = ChartCard(
        figure=chart.figure,
        label=f"Chart of {', '.join(line.name for line, _ in chart.line_and_series_pairs)}",
        points=points.points if points else None,
        window=replace(window, step_ms=points.step_ms) if points else window,
        points_url=points_url,
        zone=zone,
        cadence_ms=chart.cadence_ms,
        says=_describe_resolution(chart, points) if points else "",
    )
    return Charts(
        cards={KEY: card},
        window=window,
        points_url=points_url,
        ranked=bool(chart.address.tops),
        marks=chart.marks,
    )


def build_points_response(chart: ChartPage) -> dict[str, object]:
    """Return the chart's points as JSON data."""
    points = read_chart_points(chart)
    return serialize_points(chart.window, points.step_ms, _describe_resolution(chart, points), {KEY: points.points})


def read_columns_for_export(chart: ChartPage) -> list[Column]:
    """Return the name, timestamps and values of each series for export.

    If the chart is detailed enough to show individual polls, each poll is exported with its exact timestamp.
    """
    # The same window as the chart's points, each of which covers a whole step.
    drawn = chart.window.rounded_window
    exact = replace(drawn, range="", step_ms=_EACH_POLL_MS if drawn.step_ms <= chart.cadence_ms else drawn.step_ms)
    columns: list[Column] = []
    names = [_format_column_name(readable) for readable in chart.series]
    subjects = [readable.subject for readable in chart.series]
    for readable, name, series in zip(chart.series, names, read_many_series(subjects, exact), strict=True):
        columns.append((name, series.times_ms, series.values[readable.source.measure]))
    if chart.shift_ms:
        then = COMPARES[chart.address.compare][0]
        before = read_many_series(subjects, shift_window(exact, chart.shift_ms))
        for readable, name, series in zip(chart.series, names, before, strict=True):
            values = series.values[readable.source.measure]
            columns.append((f"{name}, {then}", series.times_ms + chart.shift_ms, values))
    return columns


def _format_column_name(series: ReadableSeries) -> str:
    where = f" ({series.location})" if series.location != series.of else ""
    return f"{series.source.measure} {series.of}{where}"


def build_live_update_for_chart(chart: ChartPage) -> View:
    """Return the data for a chart's live update. It has no points if the chart shows a fixed time window."""
    at_ms = max((facts.at_ms or 0 for facts in chart.brokers), default=0)
    charts = {KEY: read_chart_points(chart).points} if chart.window.is_rolling and chart.figure.traces else {}
    return View(cells={}, charts=charts, at_ms=at_ms, shape=chart.content_hash)


def build_chart_page_url(address: ChartUrl, window: Mapping[str, str] | None = None) -> str:
    """Return the URL of the Charts page for a chart, optionally with a different time window."""
    query = address.query(window)
    return f"{reverse('pages:charts')}?{query}" if query else reverse("pages:charts")


def _describe_resolution(chart: ChartPage, points: Points) -> str:
    lines = {line.key for line, _ in chart.line_and_series_pairs}
    if all(value is None for key, values in points.points.values.items() if key in lines for value in values):
        never = any(line.measure.missing == NEVER for line, _ in chart.line_and_series_pairs)
        return (
            "no data for this time range, or the backlog was not shrinking" if never else "no data for this time range"
        )
    words = describe_resolution(chart.window.step_ms, points.resolution_ms, chart.cadence_ms)
    before = [values for key, values in points.points.values.items() if key.endswith(":then")]
    if before and all(value is None for values in before for value in values):
        words += f"; no data for {COMPARES[chart.address.compare][0]}"
    return words


def _build_step_too_small_warning(address: ChartUrl, window: Window) -> str:
    if not address.step_s or address.step_s * 1000 >= window.step_ms:
        return ""
    return (
        f"A step of {formats.format_duration(address.step_s)} is too small. "
        f"A chart can have at most {MAX_POINTS} points, and "
        f"one point per poll. Using a step of {formats.format_duration(window.step_ms / 1000)}."
    )
