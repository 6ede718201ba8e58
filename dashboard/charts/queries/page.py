"""Builds the chart that a URL describes, for the Charts page or a dashboard panel."""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import zip_longest
from urllib.parse import urlencode

import msgspec
import numpy as np
from django.urls import reverse
from numpy.typing import NDArray

from brokers.core.text import formats
from brokers.metrics.usual_range.read import has_usual_range
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_axes import KEY, ChartLine, build_chart_definition, describe_omitted_series
from dashboard.charts.plots.chart_metrics import NEVER
from dashboard.charts.plots.chart_url import COMPARES, MOST_SERIES, ChartSeries, ChartUrl
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.plots.grid import (
    align_to_grid,
    build_time_grid,
    get_length_without_trailing_nans,
    select_polled_times,
)
from dashboard.charts.plots.points import describe_resolution, get_min_max_band
from dashboard.charts.plots.series_csv import Column
from dashboard.charts.queries.cards import ChartCard, Charts, serialize_points
from dashboard.charts.queries.chart_series import (
    ReadableSeries,
    build_chart_lines,
    describe_missing_broker,
    resolve_requested_series,
)
from dashboard.charts.queries.labels import add_legend_details, format_chart_title
from dashboard.charts.queries.latest_values import add_latest_line_values
from dashboard.charts.queries.numbers import NumberTile, build_number_tile
from dashboard.charts.queries.series import ChartTarget, read_many_series
from dashboard.charts.queries.sums import SummedList, find_leading_outages, resolve_sum, sum_broker_series
from dashboard.charts.queries.top_lists import ListMembers, find_list_members
from dashboard.charts.queries.usual import add_usual_range_bands, build_usual_range_legend
from dashboard.charts.queries.window_start import get_earliest_chart_time_ms
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.core.cells import Cell, ChartPoints, View, hash_static_content
from dashboard.core.time_range.window import MAX_POINTS, Window, parse_window, shift_window
from dashboard.timeline.queries import Event, TimelineTarget, list_chart_markers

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
    lists: tuple[ListMembers, ...] = ()
    sums: tuple[SummedList, ...] = ()
    # The preview of a chart that dashboards show as a number.
    tile: NumberTile | None = None

    @property
    def targets_by_line(self) -> dict[str, tuple[ChartTarget, ...]]:
        """What to read for each line that is drawn. Only a sum has several targets."""
        sums = {one.line.key: one.targets for one in self.sums if one.line.key in self.figure.metrics}
        return {**{line.key: (series.subject,) for line, series in self.line_and_series_pairs}, **sums}

    @property
    def url_params_with_top_n_expanded(self) -> ChartUrl:
        """The chart's URL parameters, with each list replaced by its current members, for permalinks and exports."""
        sums = tuple(top for top in self.address.tops if top.is_sum)
        return replace(self.address, sources=tuple(series.source for series in self.series), tops=sums, panel="")

    @property
    def count_note(self) -> str:
        """A note such as `10 of 37 queues` if more objects match than are shown, or else ""."""
        return ", ".join(dict.fromkeys(members.count_text for members in self.lists if members.is_truncated))

    @property
    def count_key(self) -> str:
        return f"{self.figure.key}.count"

    @property
    def cells(self) -> dict[str, Cell]:
        """The live values. They include the count, or every temporary queue would render the page again."""
        count = {self.count_key: Cell(self.count_note)} if self.count_note else {}
        return count | (self.tile.cells if self.tile else {})

    @property
    def empty_note(self) -> str:
        """Why the chart's lists have no members, or "" if the chart has a series."""
        if self.series or self.sums or not self.address.tops:
            return ""
        kinds = " or ".join(dict.fromkeys(f"{top.kind.value}s" for top in self.address.tops))
        if self.window.is_rolling:
            return f"No {kinds} match. New matches appear automatically."
        return f"No matching {kinds} have data in this time range."

    @property
    def timeline_targets(self) -> list[TimelineTarget]:
        """The objects whose events are marked on the chart."""
        sources = sorted((series.source for series in self.series), key=repr)
        # A sum can have thousands of members, so it shows the events of their vhost or broker.
        return [
            *(TimelineTarget(source.broker_id, source.vhost, source.kind, source.name) for source in sources),
            *(TimelineTarget(target.broker_id, one.top.vhost or "") for one in self.sums for target in one.targets),
        ]

    @property
    def line_and_series_pairs(self) -> list[tuple[ChartLine, ReadableSeries]]:
        """The lines that are drawn on the chart, each paired with its series."""
        keys = {trace.metric for trace in self.figure.traces}
        return [(line, series) for line, series in zip(self.lines, self.series, strict=True) if line.key in keys]

    @property
    def content_hash(self) -> str:
        """A hash of the page's content, excluding the data points. If the hash changes, the page is rendered again."""
        brokers = [(facts.id, facts.condition, facts.reason_detail) for facts in self.brokers]
        # Sorted, because members that only swap ranks need no new page.
        lines = sorted((line.key, line.name) for line in (*self.lines, *(one.line for one in self.sums)))
        return hash_static_content(lines, bool(self.count_note), self.empty_note, self.problems, self.marks, brokers)


def build_chart_page(
    rights: Rights,
    address: ChartUrl,
    zone: dt.tzinfo,
    now_ms: int,
    *,
    key: str = KEY,
    with_marks: bool = True,
    wait_for_ranking: bool = False,
    members: Sequence[ChartSeries] = (),
    brokers: Sequence[VisibleBrokerState] | None = None,
) -> ChartPage:
    """Resolve a chart's series and lists for one viewer. Pass a saved chart through `restrict_chart_url` first.

    - `key`: identifies the chart on its page.
    - `wait_for_ranking`: rank a large broker now. A live page's refresh needs this, because its updates may come from
      another process that has finished ranking.
    - `members`: list members that an earlier call chose.
    - `brokers`: the result of `list_broker_states`, if the caller has it.
    """
    ids = replace(address, sources=(*address.sources, *members)).broker_ids
    brokers = list_broker_states(rights, now_ms, ids) if brokers is None else brokers
    facts = {broker.id: broker for broker in brokers if ids is None or broker.id in ids}
    cadence_ms = max((int(broker.cadence_s * 1000) for broker in facts.values()), default=_CADENCE_MS)
    oldest = min(
        (at for broker_id in facts if (at := get_earliest_chart_time_ms(broker_id)) is not None),
        default=None,
    )
    window = parse_window(address.window_params, now_ms, oldest, max(cadence_ms, address.step_s * 1000))
    has_many_metrics = len({part.measure for part in (*address.parts, *members)}) > 1
    sums = tuple(
        summed
        for top in address.tops
        if top.is_sum
        and (summed := resolve_sum(rights, list(facts.values()), top, window, with_metric=has_many_metrics))
    )
    ranked, most_lines = [top for top in address.tops if not top.is_sum], MOST_SERIES - len(sums)
    room = (most_lines - len(address.sources)) // max(1, len(ranked))
    lists = _fit_lists(
        [find_list_members(rights, facts, top, window, room=room, wait=wait_for_ranking) for top in ranked],
        address.sources,
        most_lines,
    )
    listed = dict.fromkeys(members) | {source: slot for one in lists for source, slot in one.slots.items()}
    readable, problems = resolve_requested_series(rights, facts, address.sources, listed)
    lines = build_chart_lines(
        readable, {source for one in lists for source in one.ambiguous}, [one.line for one in sums]
    )
    all_lines = [*lines, *(one.line for one in sums)]
    shift_ms = compute_comparison_offset_ms(address.compare, window.end_ms, zone) if address.compare else 0
    figure = build_chart_definition(all_lines, then=COMPARES[address.compare][0] if address.compare else "")
    by_key = {line.key: series for line, series in zip(lines, readable, strict=True)}
    figure = msgspec.structs.replace(
        figure,
        key=key,
        title=format_chart_title(readable, address),
        traces=tuple(
            add_legend_details(trace, by_key[trace.metric], facts) if trace.metric in by_key else trace
            for trace in figure.traces
        ),
        thresholds=address.limits.build_lines(all_lines[0].measure) if all_lines else (),
        usual=readable[0].source.measure if address.usual and can_show_usual_range(readable) else "",
    )
    details = (
        *address.problems,
        _build_step_too_small_warning(address, window),
        *(
            describe_missing_broker(broker_id)
            for top in address.tops
            if (broker_id := top.broker_id) and broker_id not in facts
        ),
        *problems,
        describe_omitted_series(all_lines),
    )
    chart = ChartPage(
        address=address,
        series=tuple(readable),
        lines=tuple(lines),
        figure=figure,
        window=window,
        shift_ms=shift_ms,
        cadence_ms=cadence_ms,
        brokers=tuple(facts.values()),
        problems=tuple(dict.fromkeys(filter(None, details))),
        lists=lists,
        sums=sums,
        tile=build_number_tile(rights, brokers, address, f"{key}.number") if address.is_number else None,
    )
    if not with_marks:
        return chart
    past_ms = None if window.is_rolling else window.end_ms
    return replace(chart, marks=list_chart_markers(rights, chart.timeline_targets, past_ms))


def can_show_usual_range(series: Sequence[ReadableSeries]) -> bool:
    """Return whether the first series is one chosen object, and its metric has a usual range."""
    return any(
        not first.is_listed
        and len(first.subject.slots) == 1
        and has_usual_range(first.subject.kind, first.source.measure)
        for first in series[:1]
    )


def _fit_lists(
    lists: Sequence[ListMembers], sources: Sequence[ChartSeries], most_lines: int
) -> tuple[ListMembers, ...]:
    """Shorten the lists evenly, so that they fit on one chart with its individual series."""
    by_rank = (source for row in zip_longest(*(one.slots for one in lists)) for source in row if source)
    shown = set(list(dict.fromkeys((*sources, *by_rank)))[:most_lines])
    return tuple(
        replace(one, slots={source: slot for source, slot in one.slots.items() if source in shown}) for one in lists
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
    """A chart's data points, their interval, and the resolution of the stored history, which is 0 for raw polls."""

    points: ChartPoints
    step_ms: int
    resolution_ms: int


def read_chart_points(chart: ChartPage) -> Points:
    """Return the points of all the chart's series, aligned to one time grid."""
    window, drawn = chart.window.rounded_window, chart.targets_by_line
    subjects = [target for targets in drawn.values() for target in targets]
    read = read_many_series(subjects, window)
    resolution_ms = max((series.resolution_ms for series in read), default=0)
    if not window.is_rolling and resolution_ms > window.step_ms:
        # Only coarser rollups are still stored, so use their resolution as the step.
        window = replace(window, step_ms=resolution_ms).rounded_window
        read = read_many_series(subjects, window)
    at_ms = build_time_grid(window.start_ms, window.end_ms, window.step_ms)
    if not chart.shift_ms:
        at_ms = select_polled_times(at_ms, [series.times_ms for series in read], window.step_ms)
    columns: dict[str, NDArray[np.float64]] = {}
    by_target = dict(zip(subjects, read, strict=True))
    for key, targets in drawn.items():
        own, name = [by_target[target] for target in targets], targets[0].metrics[0]
        if len(own) > 1:
            columns[key] = sum_broker_series(own, name, at_ms, window.step_ms)
            columns[key][find_leading_outages(dict(zip(targets, own, strict=True)), at_ms)] = np.nan
            continue
        where = align_to_grid(own[0].times_ms, at_ms, window.step_ms)
        columns[key] = where.resample(own[0].values[name])
        columns |= {f"{key}:{part}": where.resample(column) for part, column in get_min_max_band(own[0], name)}
    if chart.shift_ms:
        before = dict(zip(subjects, read_many_series(subjects, shift_window(window, chart.shift_ms)), strict=True))
        for key, targets in drawn.items():
            own, name = [before[target] for target in targets], targets[0].metrics[0]
            columns[f"{key}:then"] = sum_broker_series(own, name, at_ms, window.step_ms, chart.shift_ms)
    lines = [columns[key] for key in drawn]
    # A live chart ends at its newest point, unless a comparison series may extend beyond that point.
    upto = get_length_without_trailing_nans(lines) if window.is_rolling and not chart.shift_ms else len(at_ms)
    points = ChartPoints(at_ms[:upto], {key: column[:upto] for key, column in columns.items()})
    points = add_latest_line_values(points, drawn, window)
    if chart.figure.usual:
        points = add_usual_range_bands({chart.figure.key: points}, subjects[0], (chart.figure,), window)[
            chart.figure.key
        ]
    return Points(points, window.step_ms, resolution_ms)


def build_chart_card(chart: ChartPage, zone: str) -> ChartCard:
    """Build the chart's card. The browser fetches its points, so that they don't delay the page."""
    return ChartCard(
        figure=chart.figure,
        label=f"{chart.figure.title}: {', '.join(trace.name for trace in chart.figure.traces)}",
        points=None,
        window=chart.window,
        points_url=_build_points_url(chart),
        zone=zone,
        cadence_ms=chart.cadence_ms,
        explore_url=build_chart_page_url(replace(chart.address, panel=""), chart.window.query),
        usual=build_usual_range_legend(chart.series[0].subject, chart.figure, chart.window) if chart.series else None,
        is_custom=True,
    )


def _build_points_url(chart: ChartPage) -> str:
    """Return the URL of the chart's points. It names the lists' members, so that it returns the lines on the page."""
    series = [("member" if one.is_listed else "s", one.source.url_param_value) for one in chart.series]
    options = replace(chart.url_params_with_top_n_expanded, sources=()).params
    return f"{reverse('pages:charts_points')}?{urlencode([*series, *options, ('key', chart.figure.key)])}"


def build_charts_for_page(chart: ChartPage, zone: str) -> Charts:
    """Build the Charts page's card, whose legend can remove series."""
    urls = {
        line.key: build_chart_page_url(chart.address.without_series(series.source))
        for line, series in chart.line_and_series_pairs
        if not series.is_listed
    }
    traces = tuple(msgspec.structs.replace(one, remove_url=urls.get(one.metric, "")) for one in chart.figure.traces)
    removable = replace(chart, figure=msgspec.structs.replace(chart.figure, traces=traces))
    card = build_chart_card(removable, zone)
    return Charts(
        cards={KEY: card},
        window=chart.window,
        points_url=card.points_url,
        marks=chart.marks,
    )


def build_points_response(chart: ChartPage) -> dict[str, object]:
    """Return the chart's points as JSON data."""
    points = read_chart_points(chart)
    return serialize_points(
        chart.window, points.step_ms, _describe_resolution(chart, points), {chart.figure.key: points.points}
    )


def read_columns_for_export(chart: ChartPage) -> list[Column]:
    """Return each series for export. If the chart shows individual polls, each one keeps its exact timestamp."""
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
    return columns + _read_sum_columns(chart)


def _read_sum_columns(chart: ChartPage) -> list[Column]:
    """Return the sums as they are drawn. Brokers are polled at different times, so a sum has no exact timestamps."""
    if not chart.sums:
        return []
    points = read_chart_points(chart).points
    suffixes = {"": "", ":then": f", {COMPARES[chart.address.compare][0]}"} if chart.shift_ms else {"": ""}
    return [
        (f"{one.top.measure} {one.line.name}{label}", points.times_ms, points.columns[one.line.key + part])
        for one in chart.sums
        for part, label in suffixes.items()
        if one.line.key in points.columns
    ]


def _format_column_name(series: ReadableSeries) -> str:
    where = f" ({series.location})" if series.location != series.of else ""
    return f"{series.source.measure} {series.of}{where}"


def build_live_update_for_chart(chart: ChartPage) -> View:
    """Return the data for a chart's live update. It has no points if the chart shows a fixed time window."""
    at_ms = max((facts.at_ms or 0 for facts in chart.brokers), default=0)
    return View(cells=chart.cells, charts=read_live_points(chart), at_ms=at_ms, shape=chart.content_hash)


def read_live_points(chart: ChartPage) -> dict[str, ChartPoints]:
    """Return the chart's entry for `View.charts`. An empty chart or a fixed time window has none."""
    is_live = chart.window.is_rolling and chart.figure.traces
    return {chart.figure.key: read_chart_points(chart).points} if is_live else {}


def build_chart_page_url(address: ChartUrl, window: Mapping[str, str] | None = None) -> str:
    """Return the URL of the Charts page for a chart, optionally with a different time window."""
    query = address.query(window)
    return f"{reverse('pages:charts')}?{query}" if query else reverse("pages:charts")


def _describe_resolution(chart: ChartPage, points: Points) -> str:
    if all(np.isnan(points.points.columns[key]).all() for key in chart.figure.metrics):
        never = any(line.measure.missing == NEVER for line, _ in chart.line_and_series_pairs)
        return (
            "no data for this time range, or the backlog was not shrinking" if never else "no data for this time range"
        )
    words = describe_resolution(chart.window.step_ms, points.resolution_ms, chart.cadence_ms)
    before = [values for key, values in points.points.columns.items() if key.endswith(":then")]
    if before and all(np.isnan(values).all() for values in before):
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
