"""The page of charts: any measures of any objects on one chart, with its points, over the time that is asked for."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from brokers.series.metrics import Kind
from brokers.series.read import history_starts_ms
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.annotations.visible_notes import Place
from dashboard.cells import ChartPoints, View, shape_of
from dashboard.charts.address import COMPARES, MOST_SERIES, ChartAddress, ChartedMeasure, Top
from dashboard.charts.chart_axes import KEY, ChartLine, does_not_fit, figure_of
from dashboard.charts.charted_measures import NEVER
from dashboard.charts.figures import Figure
from dashboard.charts.grid import grid, last_known, places
from dashboard.charts.points import band_of, plain, resolution_words
from dashboard.charts.table import Column
from dashboard.charts.window import DEFAULT_RANGE, MAX_POINTS, RANGES, Window, shifted, window_of
from dashboard.queries.charts.alert_marks import ChartedObject, fired_marks
from dashboard.queries.charts.cards import ChartCard, Charts, RangeLink, points_json
from dashboard.queries.charts.chart_series import ReadableSeries, find, lines_of
from dashboard.queries.charts.marks import Mark, marks
from dashboard.queries.charts.series import all_series, at_once
from dashboard.queries.charts.top_lists import sources_of
from dashboard.queries.figures.facts import BrokerFacts, facts_of

# What a chart without a broker is polled at.
_CADENCE_MS = 5_000
# No two polls of a broker are this close.
_EACH_POLL_MS = 500


@dataclass(frozen=True, slots=True)
class ChartPage:
    """A chart as one person sees it: its series, what of them is drawn, over which window, and what can't be shown."""

    address: ChartAddress
    series: tuple[ReadableSeries, ...]
    lines: tuple[ChartLine, ...]
    figure: Figure
    window: Window
    # How long before lies what it is compared with; 0: nothing.
    shift_ms: int
    cadence_ms: int
    brokers: tuple[BrokerFacts, ...]
    problems: tuple[str, ...]
    marks: tuple[Mark, ...] = ()

    @property
    def resolved(self) -> ChartAddress:
        """The same, every series by its own name: top lists are ranked once, when the page is opened."""
        return replace(self.address, sources=tuple(series.source for series in self.series), tops=())

    @property
    def drawn(self) -> list[tuple[ChartLine, ReadableSeries]]:
        """The lines that the figure has, with what they are of."""
        keys = {trace.metric for trace in self.figure.traces}
        return [(line, series) for line, series in zip(self.lines, self.series, strict=True) if line.key in keys]

    @property
    def shape(self) -> str:
        """What stands for all that the page draws and that is no point."""
        brokers = [(facts.id, facts.condition, facts.reason_sentence) for facts in self.brokers]
        return shape_of([series.source for series in self.series], self.problems, self.marks, brokers)


def chart_page(rights: Rights, address: ChartAddress, zone: dt.tzinfo, now_ms: int) -> ChartPage:
    """Return the chart that an address asks for."""
    sources: list[tuple[ChartedMeasure, Top | None]] = [(source, None) for source in address.sources]
    ids = {source.broker_id for source, _ in sources} | {top.broker_id for top in address.tops}
    facts = {broker.id: broker for broker in facts_of(rights, now_ms, ids)} if ids else {}
    cadence_ms = max((int(broker.cadence_s * 1000) for broker in facts.values()), default=_CADENCE_MS)
    oldest = min((at for broker_id in facts if (at := history_starts_ms(broker_id)) is not None), default=None)
    window = window_of(address.times, now_ms, oldest, max(cadence_ms, address.step_s * 1000))
    top_problems = []
    for top in address.tops:
        ranked, problem = sources_of(rights, facts, top, window)
        top_problems.append(problem)
        listed = {source for source, _ in sources}
        sources += [(source, top) for source in ranked if source not in listed]
    if len(sources) > MOST_SERIES:
        top_problems.append(
            f"A chart can have at most {MOST_SERIES} series. The last {len(sources) - MOST_SERIES} are not shown."
        )
    readable, problems = find(rights, facts, sources[:MOST_SERIES])
    lines = lines_of(readable)
    shift_ms = shift_of(address.compare, window.end_ms, zone) if address.compare else 0
    figure = figure_of(lines, then=COMPARES[address.compare][0] if address.compare else "")
    charted = [series.source for series in readable]
    past_ms = None if window.follows else window.end_ms
    sentences = (
        *address.problems,
        window.problem,
        _step_problem(address, window),
        *top_problems,
        *problems,
        does_not_fit(lines),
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
        marks=(
            *marks(rights, _places(charted), zone, now_ms, past_ms),
            *fired_marks(rights, _objects(charted), zone, now_ms, past_ms),
        ),
    )


def shift_of(compare: str, end_ms: int, zone: dt.tzinfo) -> int:
    """Return how long ago the same time of day was, a day or a week before, also where clocks turned meanwhile; ms."""
    end = dt.datetime.fromtimestamp(end_ms / 1000, zone)
    before = (end.replace(tzinfo=None) - dt.timedelta(days=COMPARES[compare][1])).replace(tzinfo=zone)
    return end_ms - int(before.timestamp() * 1000) if before.timestamp() > 0 else 0


@dataclass(frozen=True, slots=True)
class Points:
    """A chart's points, their step, and the coarsest resolution that they were read at (ms; 0: every poll)."""

    points: ChartPoints
    step_ms: int
    resolution_ms: int


def points_of(chart: ChartPage) -> Points:
    """Return the points of a chart, all its series on one grid of times. Reads what is not in memory."""
    window, drawn = chart.window.whole_steps, chart.drawn
    subjects = [readable.subject for _, readable in drawn]
    read = all_series(subjects, window)
    resolution_ms = max((series.resolution_ms for series in read), default=0)
    if not window.follows and resolution_ms > window.step_ms:
        # Only coarser roll-ups are left: each stands for its own time.
        window = replace(window, step_ms=resolution_ms).whole_steps
        read = all_series(subjects, window)
    at_ms = grid(window.start_ms, window.end_ms, window.step_ms)
    columns: dict[str, NDArray[np.float64]] = {}
    lines: list[NDArray[np.float64]] = []
    for (line, readable), series in zip(drawn, read, strict=True):
        where, name = places(series.times_ms, at_ms, window.step_ms), readable.source.measure
        columns[line.key] = where.take(series.values[name])
        lines.append(columns[line.key])
        columns |= {f"{line.key}:{part}": where.take(column) for part, column in band_of(series, name)}
    if chart.shift_ms:
        before = all_series(subjects, shifted(window, chart.shift_ms))
        for (line, readable), series in zip(drawn, before, strict=True):
            where = places(series.times_ms + chart.shift_ms, at_ms, window.step_ms)
            columns[f"{line.key}:then"] = where.take(series.values[readable.source.measure])
    # What goes on is drawn to its newest point; what it is compared with may lie beyond.
    upto = last_known(lines) if window.follows and not chart.shift_ms else len(at_ms)
    points = ChartPoints(
        [int(at) for at in at_ms[:upto].tolist()], {key: plain(column[:upto]) for key, column in columns.items()}
    )
    return Points(points, window.step_ms, resolution_ms)


def charts_of(chart: ChartPage, zone: str) -> Charts:
    """Return the chart's card, with its points where they are at hand."""
    window = chart.window
    cheap = all(at_once(series.subject, window) for _, series in chart.drawn) and not chart.shift_ms
    points_url = f"{reverse('pages:charts_points')}?{chart.resolved.query({})}"
    points = points_of(chart) if cheap else None
    card = ChartCard(
        figure=chart.figure,
        label=f"Chart of {', '.join(line.name for line, _ in chart.drawn)}",
        points=points.points if points else None,
        window=replace(window, step_ms=points.step_ms) if points else window,
        points_url=points_url,
        zone=zone,
        cadence_ms=chart.cadence_ms,
        says=_words(chart, points) if points else "",
    )
    return Charts(
        cards={KEY: card},
        window=window,
        ranges=tuple(
            RangeLink(name, word, page_url(chart.address, {"range": name}), name == window.range)
            for name, (word, _) in RANGES.items()
        ),
        follow_url=page_url(chart.address, {"range": window.range or DEFAULT_RANGE}),
        points_url=points_url,
        ranked=bool(chart.address.tops),
        marks=chart.marks,
    )


def window_points(chart: ChartPage) -> dict[str, object]:
    """Return the points as the endpoint of points answers them."""
    points = points_of(chart)
    return points_json(chart.window, points.step_ms, _words(chart, points), {KEY: points.points})


def columns_of(chart: ChartPage) -> list[Column]:
    """Return every series of the chart as it was read, and what it is compared with: names, times and values.

    The times are those of the readings, not of the chart's steps, as far as the resolution has them. Where the chart
    has a point for each poll, each poll gets its own row: two that fell into one step are not averaged.
    """
    step_ms = chart.window.step_ms
    exact = replace(chart.window, range="", step_ms=_EACH_POLL_MS if step_ms <= chart.cadence_ms else step_ms)
    columns: list[Column] = []
    names = [_column_name(readable) for readable in chart.series]
    subjects = [readable.subject for readable in chart.series]
    for readable, name, series in zip(chart.series, names, all_series(subjects, exact), strict=True):
        columns.append((name, series.times_ms, series.values[readable.source.measure]))
    if chart.shift_ms:
        then = COMPARES[chart.address.compare][0]
        before = all_series(subjects, shifted(exact, chart.shift_ms))
        for readable, name, series in zip(chart.series, names, before, strict=True):
            values = series.values[readable.source.measure]
            columns.append((f"{name}, {then}", series.times_ms + chart.shift_ms, values))
    return columns


def _column_name(series: ReadableSeries) -> str:
    where = f" ({series.where})" if series.where != series.of else ""
    return f"{series.source.measure} {series.of}{where}"


def live(chart: ChartPage) -> View:
    """Return what a subscription gets: points where the chart follows the present, none where its window is fixed."""
    at_ms = max((facts.at_ms or 0 for facts in chart.brokers), default=0)
    charts = {KEY: points_of(chart).points} if chart.window.follows and chart.figure.traces else {}
    return View(cells={}, charts=charts, at_ms=at_ms, shape=chart.shape)


def page_url(address: ChartAddress, window: Mapping[str, str] | None = None) -> str:
    """Return the page's address that shows this, or the same over another window."""
    query = address.query(window)
    return f"{reverse('pages:charts')}?{query}" if query else reverse("pages:charts")


def _places(sources: Sequence[ChartedMeasure]) -> set[Place]:
    """Return the vhosts that a chart's series are of, and the brokers of which they are more than that."""
    in_vhost = {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST}
    return {(source.broker_id, source.vhost if source.kind in in_vhost else None) for source in sources}


def _objects(sources: Sequence[ChartedMeasure]) -> set[ChartedObject]:
    return {ChartedObject(source.broker_id, source.kind, source.vhost, source.name) for source in sources}


def _words(chart: ChartPage, points: Points) -> str:
    lines = {line.key for line, _ in chart.drawn}
    if all(value is None for key, values in points.points.values.items() if key in lines for value in values):
        never = any(line.measure.missing == NEVER for line, _ in chart.drawn)
        return (
            "no data for this time range, or the backlog was not shrinking" if never else "no data for this time range"
        )
    words = resolution_words(chart.window.step_ms, points.resolution_ms, chart.cadence_ms)
    before = [values for key, values in points.points.values.items() if key.endswith(":then")]
    if before and all(value is None for values in before for value in values):
        words += f"; no data for {COMPARES[chart.address.compare][0]}"
    return words


def _step_problem(address: ChartAddress, window: Window) -> str:
    if not address.step_s or address.step_s * 1000 >= window.step_ms:
        return ""
    return (
        f"A step of {formats.duration(address.step_s)} is too small. A chart can have at most {MAX_POINTS} points, and "
        f"one point per poll. Using a step of {formats.duration(window.step_ms / 1000)}."
    )
