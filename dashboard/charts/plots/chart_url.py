"""Parses and builds the Charts page URL, which holds the whole state of the chart.

- `s=ready:queue:1:%2F:orders` adds one series. The parts are the metric, object type, broker ID, vhost and name. Names
  are percent-encoded.
- `top=10:ready:mean:queue:1:%2F` adds a list, here the 10 queues with the most ready messages on average. The broker
  can be `*`, the vhost is optional, and `:name=PATTERN`, `:team=ID`, `:order=lowest` and `:skip=dlq` can follow. So
  can `:include=A,B`, `:exclude=A,B` and `:work_queues_only=1`.
- `sum=ready:queue:1:%2F` adds one line for the sum of all matching objects. It accepts the filters of a list.
- `warning=…` and `critical=…` are thresholds in the first metric's unit. With `below=1`, low values cross them.
- `usual=1` shades the usual range of the first series.
- `show=number` shows the current values instead of lines on a dashboard.
- `compare=day` or `compare=week` overlays the same period from yesterday or last week.
- `range=…` or `from=…&to=…` sets the time range.
- `step=…` requests a longer interval between points, in seconds.
- `panel=…` identifies the dashboard panel that is being edited.

The URL is untrusted input. Invalid parameters produce error messages, not exceptions.
"""

import datetime as dt
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import quote, unquote, urlencode

from brokers.core.units.quantities import parse_whole_quantity
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import By
from brokers.registry.selection import EVERYTHING, NameSelection
from dashboard.charts.plots.chart_metrics import MetricStyle, get_chartable_metrics
from dashboard.charts.plots.limits import LEVELS, NO_LIMITS, Limits, parse_limits
from dashboard.core.ids import parse_id
from dashboard.core.time_range.window import parse_url_time_ms

MOST_SERIES = 10
MOST_TOPS = 3
LONGEST = 4_000
COMPARES = {"day": ("yesterday", 1), "week": ("last week", 7)}
BYS: dict[By, str] = {"mean": "average", "max": "maximum", "min": "minimum", "last": "last value"}
RANKED = (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST, Kind.NODE, Kind.BROKER)
LONGEST_PATTERN = 255
ALL_BROKERS = "*"
TOO_MANY_NAMES = "A list has too many names for a URL. Use * to match many names."
_LONGEST_PANEL = 40
_LIST_OPTIONS = ("name=", "include=", "exclude=", "work_queues_only=", "team=", "order=", "skip=")
_WITH_VHOST = frozenset({Kind.QUEUE, Kind.EXCHANGE})


@dataclass(frozen=True, slots=True)
class ChartSeries:
    """One line in a chart: a metric of one object. Fields that don't apply are empty, such as a node's `vhost`."""

    measure: str
    kind: Kind
    broker_id: int
    vhost: str = ""
    name: str = ""

    @property
    def url_param_value(self) -> str:
        """The value of the `s` URL parameter."""
        return ":".join(
            (
                self.measure,
                self.kind.value,
                str(self.broker_id),
                _percent_encode(self.vhost),
                _percent_encode(self.name),
            )
        )


@dataclass(frozen=True, slots=True)
class TopRanking:
    """A list of the objects that match a vhost, a selection and a team, limited to the `number` highest or lowest.

    If `broker_id` or `vhost` is None, the list covers all that the viewer can access. `team` is a team's ID.
    With `is_sum`, all matching objects are added up instead of ranked.
    """

    number: int
    measure: str
    by: By
    kind: Kind
    broker_id: int | None
    vhost: str | None = None
    selection: NameSelection = EVERYTHING
    team: int | None = None
    lowest: bool = False
    skip_dlq: bool = False
    is_sum: bool = False

    def as_sum(self) -> TopRanking:
        """Return the sum of the matching objects. Raises ValueError if the metric can't be added up."""
        metric = get_chartable_metrics(self.kind)[self.measure]
        if not metric.can_sum:
            raise ValueError(f"{metric.word} can’t be summed. Only counts, sizes and rates can.")
        return replace(self, number=1, by="max", lowest=False, is_sum=True)

    @property
    def url_param_value(self) -> str:
        """The value of the `top` or `sum` URL parameter."""
        parts = [self.measure] if self.is_sum else [str(self.number), self.measure, self.by]
        parts += [self.kind.value, str(self.broker_id or ALL_BROKERS)]
        parts += [] if self.vhost is None else [_percent_encode(self.vhost)]
        include, exclude = self.selection.include, self.selection.exclude
        parts += [f"{'include' if len(include) > 1 else 'name'}={_encode_patterns(include)}"] if include else []
        parts += [f"exclude={_encode_patterns(exclude)}"] if exclude else []
        parts += ["work_queues_only=1"] if self.selection.work_queues_only else []
        parts += [] if self.team is None else [f"team={self.team}"]
        parts += ["order=lowest"] if self.lowest else []
        parts += ["skip=dlq"] if self.skip_dlq else []
        return ":".join(parts)


@dataclass(frozen=True, slots=True)
class ChartUrl:
    """A parsed Charts page URL. `problems` has an error message for each invalid parameter."""

    sources: tuple[ChartSeries, ...] = ()
    tops: tuple[TopRanking, ...] = ()
    compare: str = ""
    # The URL parameters that define the time window.
    window: Mapping[str, str] | None = None
    step_s: int = 0
    problems: tuple[str, ...] = ()
    panel: str = ""
    limits: Limits = NO_LIMITS
    usual: bool = False
    is_number: bool = False

    @property
    def parts(self) -> tuple[ChartSeries | TopRanking, ...]:
        """The series, then the lists, then the sums, as they are drawn."""
        return (*self.sources, *sorted(self.tops, key=lambda top: top.is_sum))

    @property
    def metrics(self) -> list[MetricStyle]:
        return [get_chartable_metrics(part.kind)[part.measure] for part in self.parts]

    @property
    def first_metric(self) -> MetricStyle | None:
        """The metric on the left axis, whose unit the thresholds have."""
        return next(iter(self.metrics), None)

    @property
    def active_limits(self) -> Limits:
        """The thresholds, unless the series that they were set for has been removed or hidden."""
        return self.limits.select_for(self.first_metric)

    def check_number(self) -> None:
        """Raise ValueError if the chart is to be shown as a number, but has a metric that isn't one."""
        for metric in self.metrics if self.is_number else ():
            if metric.base_unit == "code":
                raise ValueError(f"{metric.word} is not a quantity, so it can’t be shown as a number.")

    @property
    def broker_ids(self) -> frozenset[int] | None:
        """The IDs of the charted brokers, or None if a list covers all brokers."""
        ids = [top.broker_id for top in self.tops] + [source.broker_id for source in self.sources]
        return None if None in ids else frozenset(filter(None, ids))

    @property
    def window_params(self) -> dict[str, str]:
        return dict(self.window or {})

    @property
    def params(self) -> list[tuple[str, str]]:
        """The URL parameters, excluding the time window."""
        pairs = [("s", source.url_param_value) for source in self.sources]
        pairs += [("sum" if top.is_sum else "top", top.url_param_value) for top in self.tops]
        if self.limits.levels:
            pairs += self.active_limits.texts.items()
            pairs += [("below", "1")] if self.active_limits.below else []
        pairs += [("usual", "1")] if self.usual else []
        pairs += [("show", "number")] if self.is_number else []
        pairs += [("compare", self.compare)] if self.compare else []
        pairs += [("step", str(self.step_s))] if self.step_s else []
        pairs += [("panel", self.panel)] if self.panel else []
        return pairs

    def query(self, window: Mapping[str, str] | None = None) -> str:
        """Return this chart's query string, optionally with a different time window."""
        return urlencode([*self.params, *(self.window_params if window is None else window).items()])

    def with_comparison(self, compare: str) -> ChartUrl:
        """Return a copy that is compared with the previous "day" or "week", or with nothing for ""."""
        return replace(self, compare=compare)

    def with_series(self, source: ChartSeries) -> ChartUrl:
        return self if source in self.sources else replace(self, sources=(*self.sources, source))

    def without_series(self, source: ChartSeries) -> ChartUrl:
        return replace(self, sources=tuple(other for other in self.sources if other != source))

    def with_top_ranking(self, top: TopRanking) -> ChartUrl:
        return self if top in self.tops else replace(self, tops=(*self.tops, top))

    def without_top_ranking(self, top: TopRanking) -> ChartUrl:
        return replace(self, tops=tuple(other for other in self.tops if other != top))


def parse_chart_url(params: Mapping[str, Sequence[str]], zone: dt.tzinfo = dt.UTC) -> ChartUrl:
    """Parse the Charts page's URL parameters. A `from` or `to` without a UTC offset is in the time zone `zone`."""
    problems: list[str] = []
    sources = _parse_repeated_param(params.get("s", ()), _parse_series, problems)
    tops = _parse_repeated_param(params.get("top", ()), parse_top_ranking, problems)
    tops += _parse_repeated_param(params.get("sum", ()), _parse_sum, problems)
    if len(sources) > MOST_SERIES:
        problems.append(
            f"A chart can have at most {MOST_SERIES} series. The last {len(sources) - MOST_SERIES} are not shown."
        )
    if len(tops) > MOST_TOPS:
        problems.append(f"A chart can have at most {MOST_TOPS} lists. The last {len(tops) - MOST_TOPS} are not shown.")
    compare = _get_last_param_value(params, "compare")
    if compare and compare not in COMPARES:
        problems.append("Invalid comparison. You can compare with yesterday or last week.")
        compare = ""
    step = _parse_step_seconds(_get_last_param_value(params, "step"))
    if step is None:
        problems.append("The step must be a whole number of seconds. Using the default step.")
        step = 0
    window = {name: _get_last_param_value(params, name) for name in ("range", "from", "to") if params.get(name)}
    window |= {
        name: normalize_timestamp(window[name], zone, latest=name == "to") for name in ("from", "to") if name in window
    }
    panel = _get_last_param_value(params, "panel")[:_LONGEST_PANEL]
    chart = ChartUrl(
        tuple(sources[:MOST_SERIES]), tuple(tops[:MOST_TOPS]), compare, window, step, tuple(problems), panel
    )
    try:
        return _add_display_options(chart, params)
    except ValueError as error:
        return replace(chart, problems=(*chart.problems, str(error)))


def _add_display_options(chart: ChartUrl, params: Mapping[str, Sequence[str]]) -> ChartUrl:
    warning, critical, below, usual, show = (
        _get_last_param_value(params, name) for name in (*LEVELS, "below", "usual", "show")
    )
    if show not in {"", "chart", "number"}:
        raise ValueError("A panel can show a chart or a number.")
    limits = parse_limits(chart.first_metric, warning, critical, below=below == "1")
    chart = replace(chart, limits=limits, usual=usual == "1", is_number=show == "number")
    chart.check_number()
    return chart


def normalize_timestamp(text: str, zone: dt.tzinfo, *, latest: bool = False) -> str:
    """Convert a time to Unix milliseconds. Invalid text is returned unchanged, for `parse_window` to report."""
    try:
        return str(parse_url_time_ms(text, zone, latest=latest))
    except ValueError:
        return text


def _parse_step_seconds(text: str) -> int | None:
    """Return the step, 0 for the default, or None if the text is invalid."""
    try:
        step = parse_whole_quantity(text, "seconds")
    except ValueError:
        return None if text else 0
    return step if 0 < step < 10**8 else None


def _parse_repeated_param[Part](
    texts: Sequence[str], parse: Callable[[list[str]], Part], problems: list[str]
) -> list[Part]:
    """Return the distinct parsed values. An invalid value is skipped, and its error message is added to `problems`."""
    parts: list[Part] = []
    for text in (text.encode("utf-8", "replace").decode() for text in texts[:100]):
        try:
            if len(text) > LONGEST and (":include=" in text or ":exclude=" in text):
                raise ValueError(TOO_MANY_NAMES)
            if len(text) > LONGEST or "\x00" in text or "%00" in text:
                raise ValueError("The URL contains a name that RabbitMQ does not allow.")
            part = parse(text.split(":"))
        except ValueError as error:
            problems.append(str(error))
        else:
            if part not in parts:
                parts.append(part)
    return parts


def _parse_series(parts: list[str]) -> ChartSeries:
    if len(parts) != 5:
        raise ValueError("Invalid series in the URL. The format is metric:kind:broker:vhost:name.")
    measure, kind_text, broker, vhost, name = parts
    kind = _parse_kind(kind_text, tuple(Kind))
    _validate_metric(measure, kind)
    source = ChartSeries(measure, kind, _parse_broker_id(broker), unquote(vhost), unquote(name))
    has_vhost, has_name = kind in {*_WITH_VHOST, Kind.VHOST}, kind in {*_WITH_VHOST, Kind.NODE}
    if (source.vhost and not has_vhost) or (source.name and not has_name):
        raise ValueError(f"Invalid {kind.value} series in the URL: too many names.")
    return source


def parse_top_ranking(parts: list[str]) -> TopRanking:
    """Parse the colon-separated parts of a `top` parameter. Raises ValueError with a message for the user."""
    filters = dict(part.split("=", 1) for part in parts[5:] if part.startswith(_LIST_OPTIONS))
    parts = parts[:5] + [part for part in parts[5:] if not part.startswith(_LIST_OPTIONS)]
    if len(parts) not in {5, 6}:
        raise ValueError("Invalid list in the URL. The format is number:metric:by:kind:broker:vhost.")
    number, measure, by, kind_text, broker = parts[:5]
    kind = _parse_kind(kind_text, RANKED)
    _validate_metric(measure, kind)
    ranked_by = next((ranking for ranking in BYS if ranking == by), None)
    if ranked_by is None:
        raise ValueError(f"A list can be ranked by {', '.join(BYS)}.")
    if not (number.isascii() and number.isdigit() and len(number) <= 4 and 1 <= int(number) <= MOST_SERIES):
        raise ValueError(f"A list must have 1 to {MOST_SERIES} series.")
    vhost = unquote(parts[5]) if len(parts) == 6 and kind in _WITH_VHOST else None
    broker_id = None if broker == ALL_BROKERS else _parse_broker_id(broker)
    selection = _parse_selection(filters, kind)
    team = _parse_team_id(filters["team"], kind) if "team" in filters else None
    if filters.get("order") not in {None, "highest", "lowest"}:
        raise ValueError("A list’s order must be highest or lowest.")
    if filters.get("skip") not in {None, "dlq"}:
        raise ValueError("A list can only skip dead-letter queues. Use skip=dlq.")
    lowest, skip_dlq = filters.get("order") == "lowest", "skip" in filters and kind is Kind.QUEUE
    return TopRanking(int(number), measure, ranked_by, kind, broker_id, vhost, selection, team, lowest, skip_dlq)


def _parse_sum(parts: list[str]) -> TopRanking:
    if sum(not part.startswith(_LIST_OPTIONS) for part in parts) not in {3, 4}:
        raise ValueError("Invalid sum in the URL. The format is metric:kind:broker:vhost.")
    return parse_top_ranking(["1", parts[0], "max", *parts[1:]]).as_sum()


def _encode_patterns(patterns: Sequence[str]) -> str:
    return ",".join(quote(pattern, safe="*") for pattern in patterns)


def _parse_selection(filters: Mapping[str, str], kind: Kind) -> NameSelection:
    if filters.get("work_queues_only") not in {None, "1"}:
        raise ValueError("To skip dead-letter, retry and temporary queues, use work_queues_only=1.")
    include, exclude = (map(unquote, filters.get(name, "").split(",")) for name in ("include", "exclude"))
    work_queues_only = "work_queues_only" in filters and kind is Kind.QUEUE
    selection = NameSelection.from_fields(unquote(filters.get("name", "")), include, exclude, work_queues_only)
    if any(len(pattern) > LONGEST_PATTERN for pattern in (*selection.include, *selection.exclude)):
        raise ValueError(f"A name pattern can have at most {LONGEST_PATTERN} characters.")
    return selection


def _parse_team_id(text: str, kind: Kind) -> int:
    if kind in {Kind.NODE, Kind.BROKER}:
        raise ValueError(f"Teams don’t own {kind.value}s.")
    team_id = parse_id(text)
    if not team_id:
        raise ValueError(f"There is no team “{_truncate(text)}”.")
    return team_id


def _parse_kind(text: str, possible: Sequence[Kind]) -> Kind:
    if text not in possible:
        raise ValueError(f"Unknown kind “{_truncate(text)}”. Use one of: {', '.join(possible)}.")
    return Kind(text)


def _validate_metric(name: str, kind: Kind) -> None:
    if name not in get_chartable_metrics(kind):
        raise ValueError(f"{_A[kind]} has no metric “{_truncate(name)}”.")


def _parse_broker_id(text: str) -> int:
    broker_id = parse_id(text)
    if not broker_id:
        raise ValueError(f"There is no broker “{_truncate(text)}”.")
    return broker_id


def _get_last_param_value(params: Mapping[str, Sequence[str]], name: str) -> str:
    values = params.get(name) or ("",)
    return values[-1]


def _percent_encode(text: str) -> str:
    return quote(text, safe="")


def _truncate(text: str) -> str:
    return text if len(text) <= 40 else f"{text[:39]}…"


_A = {
    Kind.BROKER: "A broker",
    Kind.NODE: "A node",
    Kind.VHOST: "A vhost",
    Kind.EXCHANGE: "An exchange",
    Kind.QUEUE: "A queue",
}
