"""Defines the title, axes and lines of each chart, for both the server and static/js/charts/charts.js.

Counts and rates are kept in separate charts.
"""

from collections.abc import Iterable
from enum import StrEnum

import msgspec

from brokers.metrics.series.metrics import Kind, list_readable_metric_names

UNKNOWN = "unknown"
PALETTE_SIZE = 10


class Axis(StrEnum):
    """The quantity on an axis, which determines how its values are formatted."""

    STOCK = "stock"
    FLOW = "flow"
    BYTES = "bytes"
    SECONDS = "seconds"
    MILLISECONDS = "milliseconds"
    SHARE = "share"
    MULTIPLE = "multiple"
    CONSUMER_STATE = "consumer_state"
    FAILURE_STATE = "failure_state"
    LAG_SOURCE = "lag_source"


class Trace(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line in a chart.

    - `token`: the name of the CSS variable that holds the line's color.
    - `dash`: the SVG dash pattern, or "" for a solid line.
    """

    metric: str
    name: str
    token: str
    dash: str = ""
    # The fill under the line: "plain" or "hatched".
    area: str = ""
    # Stack on top of the previous trace.
    stacked: bool = False
    # Draw as a step line, because each value holds until the next.
    steps: bool = False
    # Use the right axis.
    right: bool = False
    # Draw `METRIC:low` and `METRIC:high` as a band around the line.
    band: bool = False
    # The label for `METRIC:then`, the comparison period, which is drawn as a pale dashed line.
    then: str = ""
    # The text shown for a missing value.
    missing: str = UNKNOWN
    # The reason that the legend gives for a missing value.
    why: str = ""
    # The legend's links to the object's page, and to the chart without this line.
    url: str = ""
    remove_url: str = ""


class Threshold(msgspec.Struct, frozen=True):
    """A labeled horizontal line on the left axis. `tone` is a severity, or "" for a neutral color."""

    value: float
    text: str
    tone: str = ""


class ChartDefinition(msgspec.Struct, frozen=True, omit_defaults=True):
    """A chart's title, axes and lines. `key` is unique within the page, and `says` is a unit like "messages/s"."""

    key: str
    title: str
    says: str
    axis: Axis
    traces: tuple[Trace, ...]
    # The smallest axis maximum, so that a handful of messages doesn't fill the chart.
    floor: float
    tall: bool = False
    # The right axis, if there is one.
    right: Axis | None = None
    right_floor: float = 1
    # The metric whose usual range is drawn behind the lines.
    usual: str = ""
    thresholds: tuple[Threshold, ...] = ()

    @property
    def metrics(self) -> tuple[str, ...]:
        return tuple(trace.metric for trace in self.traces)

    def serialize(self) -> dict[str, object]:
        """Return the definition as JSON data for charts.js."""
        return msgspec.structs.asdict(self) | {
            "traces": [msgspec.structs.asdict(trace) for trace in self.traces],
            "thresholds": [msgspec.structs.asdict(threshold) for threshold in self.thresholds],
        }


DASHED = "6px,4px"
DOTTED = "2px,3px"

_READY = Trace("ready", "ready", "--s-ready", area="plain", band=True)
_UNACKED = Trace("unacked", "unacked", "--s-unacked", area="hatched", stacked=True)
_PUBLISH = Trace("publish_rate", "publish", "--s-publish", band=True)
_CONFIRM = Trace("confirm_rate", "confirm", "--s-confirm", dash=DASHED, band=True)
_DELIVER = Trace("deliver_rate", "deliver", "--s-deliver", band=True)
_ACK = Trace("ack_rate", "ack", "--s-ack", dash=DASHED, band=True)
_REDELIVER = Trace("redeliver_rate", "redeliver", "--s-redeliver", dash=DOTTED, band=True)

WAITING = ChartDefinition("waiting", "Waiting", "messages", Axis.STOCK, (_READY, _UNACKED), floor=10)
FLOW = ChartDefinition(
    "flow", "Flow", "messages/s", Axis.FLOW, (_PUBLISH, _CONFIRM, _DELIVER, _ACK, _REDELIVER), floor=1
)
LAG = ChartDefinition(
    "lag",
    "Consumer lag",
    "age of the oldest message, ready or unacked",
    Axis.SECONDS,
    (Trace("time_lag", "consumer lag", "--s-lag", area="plain", band=True),),
    floor=5,
)
FAILURES = ChartDefinition(
    "failures",
    "Failure ratio",
    "share of attempts that failed, over 2 minutes",
    Axis.SHARE,
    (Trace("failure_ratio", "failure ratio", "--s-redeliver", area="plain", band=True),),
    floor=0.1,
)
CHURN = ChartDefinition(
    "churn",
    "Churn",
    "opened and closed per second",
    Axis.FLOW,
    (
        Trace("connection_open_rate", "connections opened", "--x-0"),
        Trace("connection_close_rate", "connections closed", "--x-1", dash=DASHED),
        Trace("channel_open_rate", "channels opened", "--x-2"),
        Trace("channel_close_rate", "channels closed", "--x-3", dash=DASHED),
    ),
    floor=1,
)


def get_series_color(number: int) -> str:
    """Return the CSS variable with the color of a chart's nth series, counting from 0."""
    return f"--x-{number % PALETTE_SIZE}"


def get_queue_chart_definitions() -> tuple[ChartDefinition, ...]:
    """Return a queue's depth, consumer lag, rate and failure charts."""
    figures = _filter_charts_by_object_kind((WAITING, LAG, FLOW), Kind.QUEUE)
    return (*(msgspec.structs.replace(figure, usual=figure.traces[0].metric) for figure in figures), FAILURES)


def get_broker_chart_definitions(kind: Kind) -> tuple[ChartDefinition, ...]:
    """Return the rate and depth charts for a broker or a group of vhosts. A broker also gets its connection churn."""
    return _filter_charts_by_object_kind((FLOW, WAITING, CHURN), kind)


def _filter_charts_by_object_kind(figures: Iterable[ChartDefinition], kind: Kind) -> tuple[ChartDefinition, ...]:
    """Remove the metrics that this kind of object lacks, and the charts that have none left."""
    names = list_readable_metric_names(kind)
    kept = []
    for figure in figures:
        traces = tuple(trace for trace in figure.traces if trace.metric in names)
        if traces:
            kept.append(msgspec.structs.replace(figure, traces=traces))
    return tuple(kept)


def list_metrics_in_charts(figures: Iterable[ChartDefinition]) -> tuple[str, ...]:
    """Return the names of the metrics that the charts show, without duplicates."""
    return tuple(dict.fromkeys(metric for figure in figures for metric in figure.metrics))
