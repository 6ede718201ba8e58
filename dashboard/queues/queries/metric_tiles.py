"""Builds the live-updating values, sparklines and captions of a queue's metric tiles."""

import datetime as dt
import math
from collections.abc import Mapping

import numpy as np

from brokers.core.clock import HOUR_MS
from brokers.core.text import formats
from brokers.core.text.wording import describe_redelivery_percentage, format_quantity
from brokers.metrics.series.read import Series
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.metric_cells import build_drain_time_cell, build_growth_cell, build_lag_cell
from dashboard.core.cells import Cell, Cells
from dashboard.core.sparkline import render_sparklines, resample_to_minutes
from dashboard.queues.queries.current_metrics import CurrentMetrics

# The metrics shown in tiles, keyed by the suffix of their cell key.
STOCKS = {"ready": "ready", "unacked": "unacked", "consumers": "consumers"}
FLOWS = {"publish": "publish_rate", "deliver": "deliver_rate", "ack": "ack_rate", "redeliver": "redeliver_rate"}
# Each sparkline's metric, the lowest top of its y-axis, and whether it is filled.
_SPARKLINES = {
    "ready": ("ready", 50, True),
    "unacked": ("unacked", 50, False),
    "publish": ("publish_rate", 0, False),
    "ack": ("ack_rate", 0, False),
    "consumers": ("consumers", 4, False),
    "lag": ("time_lag", 5, True),
    # No tile shows these two, but they are part of the live protocol.
    "deliver": ("deliver_rate", 0, False),
    "redeliver": ("redeliver_rate", 0, False),
}
STRIP_METRICS = tuple(metric for metric, *_ in _SPARKLINES.values())
DERIVED = ("time_lag", "lag_source", "drain_time", "drain_time_recent", "growth", "prefetch_used")
SIZES = ("message_bytes", "memory", "capacity", "prefetch", "stream_lag")
METRICS = (*STOCKS.values(), *FLOWS.values(), *DERIVED, *SIZES, "held_back", "collected", "uncounted", "consumer_state")
NUMBERS = (*STOCKS.values(), *FLOWS.values(), "time_lag", "lag_source")
RATES_MATCH = "Matches publish rate"
STRIP_MS, STRIP_STEP_MS = HOUR_MS, 60_000


def build_metric_tile_values(
    key: str, figures: CurrentMetrics, hour: Series, *, at: str, past: bool, stream: bool, zone: dt.tzinfo
) -> Cells:
    """Return the values and sparklines for a queue's metric tiles.

    Pass `past=True` if the data is out of date. The tiles then show the last known values, without trends.
    """
    stocks_and_flows = _build_sparklines_and_captions(key, figures, hour, at=at, stream=stream, zone=zone)
    derived = _build_derived_metric_values(key, figures, past=past, stream=stream)
    return {**stocks_and_flows, **build_tile_numbers(key, figures, is_stale=bool(at)), **derived}


def build_tile_numbers(key: str, figures: CurrentMetrics, *, is_stale: bool) -> Cells:
    """Return the depths, the rates and the lag, without captions. They need no history and no problems."""
    now, why, dated = figures.now, figures.why, figures.add_measurement_time_to_tooltip
    cells = {f"{key}.lag": dated("time_lag", build_lag_cell(now["time_lag"], now["lag_source"], why["time_lag"]))}
    for word, metric in STOCKS.items():
        cells[f"{key}.{word}"] = dated(metric, cell_builders.build_count_cell(now[metric], why[metric]))
    for word, metric in FLOWS.items():
        rate = math.nan if is_stale else now[metric]
        cells[f"{key}.{word}"] = dated(metric, cell_builders.build_rate_cell(rate, why[metric]))
    return cells


def _build_sparklines(key: str, hour: Series) -> Cells:
    metrics, floors, areas = zip(*_SPARKLINES.values(), strict=True)
    values = resample_to_minutes(hour.times_ms, np.array([hour.values[metric] for metric in metrics]))
    paths = render_sparklines(values, floors, areas)
    return {f"{key}.{word}.spark": Cell(spark=spark) for word, spark in zip(_SPARKLINES, paths, strict=True)}


def _build_sparklines_and_captions(
    key: str, figures: CurrentMetrics, hour: Series, *, at: str, stream: bool, zone: dt.tzinfo
) -> Cells:
    now = figures.now
    cells = _build_sparklines(key, hour)
    acknowledged = "" if at else describe_inflow_versus_outflow(now["publish_rate"], now["ack_rate"])
    delivered = now["deliver_rate"]
    details = {
        "ready": at
        or (
            "Kept after consuming"
            if stream
            else _describe_backlog_trend(now) or describe_peak_of_ready_messages(hour, now["ready"], zone)
        ),
        "unacked": at or _describe_consumers(now),
        "consumers": at
        or ("" if math.isnan(now["capacity"]) else f"Consumer capacity {formats.format_percent(now['capacity'])}"),
        "publish": "" if at or math.isnan(delivered) else f"{formats.format_per_second(delivered)} delivered",
        "deliver": "",
        "ack": "" if stream else acknowledged,
        "redeliver": "" if at else describe_redelivery_percentage(now["deliver_rate"], now["redeliver_rate"]),
    }
    return {**cells, **{f"{key}.{word}.detail": Cell(text=text) for word, text in details.items()}}


def _build_derived_metric_values(key: str, figures: CurrentMetrics, *, past: bool, stream: bool) -> Cells:
    """Return the displayed values of secondary metrics, such as consumer lag, growth and drain time."""
    now, why, dated = figures.now, figures.why, figures.add_measurement_time_to_tooltip

    def get_value_if_fresh(name: str) -> float:
        return math.nan if past else now[name]

    used = cell_builders.build_percent_cell(
        now["prefetch_used"], _explain_why_prefetch_is_unknown(now) or why["prefetch_used"]
    )
    cells = {
        f"{key}.lag.detail": Cell(text=_describe_how_lag_was_measured(now["lag_source"])),
        f"{key}.growth": dated("growth", build_growth_cell(get_value_if_fresh("growth"), why["growth"], unit=True)),
        f"{key}.growth.detail": Cell(text="over the last minute"),
        f"{key}.drain": dated("drain_time", build_drain_time_cell(get_value_if_fresh("drain_time"), why["drain_time"])),
        f"{key}.drain.detail": Cell(
            text=_describe_time_until_empty(get_value_if_fresh("drain_time_recent")) if now["ready"] else ""
        ),
        f"{key}.prefetch": dated("prefetch_used", used),
        f"{key}.prefetch.detail": Cell(text=_describe_prefetch_usage(now)),
        f"{key}.bytes": dated(
            "message_bytes", cell_builders.build_size_cell(now["message_bytes"], why["message_bytes"])
        ),
        f"{key}.bytes.detail": Cell(text=_format_memory_caption(now["memory"])),
        f"{key}.capacity": dated("capacity", cell_builders.build_percent_cell(now["capacity"], why["capacity"])),
        f"{key}.capacity.detail": Cell(text=""),
    }
    if stream:
        cells[f"{key}.offsets"] = dated(
            "stream_lag", cell_builders.build_count_cell(now["stream_lag"], why["stream_lag"])
        )
        cells[f"{key}.offsets.detail"] = Cell(text="Slowest consumer")
    return cells


_SHORT_SOURCES = {
    0: "Age of oldest message",
    1: "From message timestamp",
    2: "From stream offsets",
    3: "Lower bound",
    4: "Estimate",
}


def _describe_how_lag_was_measured(source: float) -> str:
    return "" if math.isnan(source) else _SHORT_SOURCES.get(int(source), "")


def _describe_backlog_trend(now: Mapping[str, float]) -> str:
    if now["growth"] >= 1 and now["ready"] > 0:
        return f"Growing by {formats.format_count(now['growth'])}/min"
    if not math.isnan(now["collected"]):
        return "In RabbitMQ"
    return f"Empty in {formats.format_drain_time(now['drain_time'])}" if 0 < now["drain_time"] < math.inf else ""


def _describe_consumers(now: Mapping[str, float]) -> str:
    if math.isnan(now["consumers"]):
        return ""
    prefetch = (
        "" if math.isnan(now["prefetch_used"]) else f", {formats.format_percent(now['prefetch_used'])} of prefetch"
    )
    return f"{format_quantity(now['consumers'], 'consumer')}{prefetch}" if now["consumers"] else "No consumers"


def _describe_time_until_empty(seconds: float) -> str:
    return "" if math.isnan(seconds) else f"10-minute trend: {formats.format_drain_time(seconds)}"


def _describe_prefetch_usage(now: Mapping[str, float]) -> str:
    if math.isnan(now["prefetch"]) or math.isnan(now["unacked"]):
        return ""
    return f"{formats.format_count(now['unacked'])} of {formats.format_count(now['prefetch'])} unacked"


def _explain_why_prefetch_is_unknown(now: Mapping[str, float]) -> str:
    if now["consumers"] == 0:
        return "The queue has no consumers."
    return "The consumers have no prefetch limit, or have only just subscribed." if now["consumers"] > 0 else ""


def _format_memory_caption(number: float) -> str:
    return "" if math.isnan(number) else f"({formats.format_size(number)} in memory)"


def describe_peak_of_ready_messages(hour: Series, now: float, zone: dt.tzinfo) -> str:
    """Return a caption about the highest number of ready messages in the last hour.

    The peak is taken from individual polls, not from per-minute averages. `now` is the current number of ready
    messages, or NaN if unknown.
    """
    ready = hour.high.get("ready", hour.values["ready"])
    if not len(ready) or np.isnan(ready).all():
        return ""
    highest = int(np.fmax(ready, -np.inf).argmax())
    if max(ready[highest], 0 if math.isnan(now) else now) == 0:
        return "Empty for the last hour" if len(ready) > 50 and now == 0 else ""
    if now >= ready[highest]:
        return "Highest in the last hour"
    return (
        f"Peak {formats.format_count(float(ready[highest]))} at "
        f"{formats.format_time_of_day(int(hour.times_ms[highest]), zone)}"
    )


def describe_inflow_versus_outflow(entered: float, left: float) -> str:
    """Compare a queue's outgoing rate (`left`) with its publish rate (`entered`), both in messages per second."""
    if math.isnan(entered) or math.isnan(left) or entered == left == 0:
        return ""
    difference = left - entered
    if entered > 0 and left > 0 and abs(difference) < max(0.5, 0.02 * max(entered, left)):
        return RATES_MATCH
    return f"{formats.format_rate(abs(difference))}/s {'above' if difference > 0 else 'below'} publish rate"
