"""Builds the chart cards on broker and queue pages, including their initial points."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.text import formats
from brokers.metrics.series.rates import compute_gap_limit_ms
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.plots.points import build_points_by_chart, describe_resolution
from dashboard.charts.queries.latest_values import add_latest_values
from dashboard.charts.queries.series import ChartTarget, is_series_cheap_to_read, read_series_with_rounded_timestamps
from dashboard.charts.queries.usual import UsualRangeLegend, add_usual_range_bands, build_usual_range_legend
from dashboard.charts.queries.window_start import get_earliest_chart_time_ms
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window, parse_window
from dashboard.timeline.queries import Event


@dataclass(frozen=True, slots=True)
class ChartCard:
    """The template data for one chart. If `points` is None, the browser fetches them from `points_url`."""

    figure: ChartDefinition
    label: str
    points: ChartPoints | None
    window: Window
    points_url: str
    zone: str
    cadence_ms: int
    # A description of the resolution, if known.
    says: str = ""
    # Links to the same series on the Charts page.
    explore_url: str = ""
    usual: UsualRangeLegend | None = None
    # Whether a user composed the chart. Its title may then name objects, so a new panel doesn't copy it.
    is_custom: bool = False
    # The positions in `Charts.marks` of the markers to show. None shows them all.
    mark_indexes: tuple[int, ...] | None = None

    @property
    def resolution(self) -> str:
        return self.says or f"one point every {formats.format_duration(self.window.step_ms / 1000)}"

    @property
    def chart_config(self) -> dict[str, object]:
        """The chart's configuration for charts.js, as JSON data."""
        return {
            "figure": self.figure.serialize(),
            "window": {
                "start": self.window.start_ms,
                "end": self.window.end_ms,
                "step": self.window.step_ms,
                "range": self.window.range,
                # The full length of the range. For a new broker, the window starts shorter and grows to this length.
                **({"span": self.window.span_ms} if self.window.is_rolling else {}),
                "says": self.says,
            },
            "points": None if self.points is None else {"times": self.points.times, "values": self.points.values},
            "gap": float(compute_gap_limit_ms(self.cadence_ms)),
            "zone": self.zone,
            **({} if self.mark_indexes is None else {"markIndexes": self.mark_indexes}),
        }


@dataclass(frozen=True, slots=True)
class Charts:
    """A page's chart cards, indexed by chart key, and the time range that they share."""

    cards: Mapping[str, ChartCard]
    window: Window
    points_url: str
    marks: tuple[Event, ...] = ()

    @property
    def serialized_markers(self) -> list[dict[str, object]]:
        """The timeline markers in the format that the browser expects."""
        return [mark.chart_marker for mark in self.marks]

    def __getitem__(self, key: str) -> ChartCard:
        return self.cards[key]


def build_chart_cards(
    subject: ChartTarget,
    figures: tuple[ChartDefinition, ...],
    params: Mapping[str, str],
    *,
    points_url: str,
    of: str,
    now_ms: int,
    zone: str = "UTC",
    cadence_ms: int = 5_000,
    source: ChartSeries | None = None,
    marked: tuple[Event, ...] = (),
) -> Charts:
    """Return a page's charts for the time range in `params`.

    If the data points would be slow to read, they are left out, and the browser fetches them after the page has loaded.

    - `points_url`: the URL of the data points, without time range parameters.
    - `of`: the name of the charted object.
    - `source`: the series used to link each chart to the Charts page.
    - `marked`: the timeline events to mark on the charts.
    """
    window = parse_window(params, now_ms, get_earliest_chart_time_ms(subject.broker_id))
    points: dict[str, ChartPoints] = {}
    says = ""
    if is_series_cheap_to_read(subject, window):
        points, window, says = read_chart_points(subject, figures, window, cadence_ms)
    cards = {
        figure.key: ChartCard(
            figure=figure,
            label=f"{figure.title} for {of}, {figure.says}",
            points=points.get(figure.key),
            window=window,
            points_url=points_url,
            zone=zone,
            cadence_ms=cadence_ms,
            says=says,
            explore_url=_build_charts_page_url(source, figure, window) if source else "",
            usual=build_usual_range_legend(subject, figure, window),
        )
        for figure in figures
    }
    return Charts(
        cards=cards,
        window=window,
        points_url=points_url,
        marks=marked,
    )


def _build_charts_page_url(source: ChartSeries, figure: ChartDefinition, window: Window) -> str:
    sources = tuple(replace(source, measure=metric) for metric in figure.metrics)
    return f"{reverse('pages:charts')}?{ChartUrl(sources, window=window.query).query()}"


def read_chart_points_for_window(
    subject: ChartTarget,
    figures: tuple[ChartDefinition, ...],
    params: Mapping[str, str],
    now_ms: int,
    cadence_ms: int = 5_000,
) -> dict[str, object]:
    """Return the chart points for the time window in `params`, as JSON data."""
    window = parse_window(params, now_ms, get_earliest_chart_time_ms(subject.broker_id))
    points, window, says = read_chart_points(subject, figures, window, cadence_ms)
    return serialize_points(window, window.step_ms, says, points)


def read_chart_points(
    subject: ChartTarget, figures: tuple[ChartDefinition, ...], window: Window, cadence_ms: int
) -> tuple[dict[str, ChartPoints], Window, str]:
    """Return the points by chart key, the window with their actual step, and a caption for their resolution."""
    series = read_series_with_rounded_timestamps(subject, window)
    points = add_usual_range_bands(build_points_by_chart(series, figures), subject, figures, window)
    says = describe_resolution(window.step_ms, series.resolution_ms, cadence_ms)
    return add_latest_values(points, subject, figures, window), replace(window, step_ms=series.step_ms), says


def serialize_points(window: Window, step_ms: int, says: str, by_key: Mapping[str, ChartPoints]) -> dict[str, object]:
    """Return chart points as JSON data. `says` is a caption that states the interval between points."""
    return {
        "window": {
            "start": window.start_ms,
            "end": window.end_ms,
            "step": step_ms,
            "range": window.range,
            "says": says,
        },
        "charts": {key: {"times": points.times, "values": points.values} for key, points in by_key.items()},
    }


def read_chart_points_for_live_update(
    subject: ChartTarget, figures: tuple[ChartDefinition, ...], params: Mapping[str, str], now_ms: int
) -> dict[str, ChartPoints]:
    """Return the chart points for a live update. The result is empty if the chart shows a fixed time window."""
    if not params.get("range"):
        return {}
    window = run_query_once_per_batch(
        ("window", subject.broker_id, params["range"], now_ms),
        lambda: parse_window({"range": params["range"]}, now_ms, get_earliest_chart_time_ms(subject.broker_id)),
    )
    points = build_points_by_chart(read_series_with_rounded_timestamps(subject, window), figures)
    return add_latest_values(add_usual_range_bands(points, subject, figures, window), subject, figures, window)


def append_query_params(url: str, more: Mapping[str, str]) -> str:
    return f"{url}{'&' if '?' in url else '?'}{urlencode(more)}"
