"""The cells of a queue's metrics: values, sparklines of the last hour, and captions."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Mapping

import numpy as np

from brokers.series.read import Series
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.measure_cells import drain_cell, growth_cell, lag_cell
from dashboard.queries.queue_page.current_figures import FiguresNow
from dashboard.queries.wording import number_of, redelivered

# What the strip shows: the end of the key, the metric.
STOCKS = {"ready": "ready", "unacked": "unacked", "consumers": "consumers"}
FLOWS = {"publish": "publish_rate", "deliver": "deliver_rate", "ack": "ack_rate", "redeliver": "redeliver_rate"}
STRIP_METRICS = (*STOCKS.values(), *FLOWS.values(), "time_lag")
DERIVED = ("lag_source", "drain_time", "drain_time_recent", "growth", "prefetch_used")
SIZES = ("message_bytes", "memory", "capacity", "prefetch", "stream_lag")
METRICS = (*STRIP_METRICS, *DERIVED, *SIZES, "held_back", "uncounted", "consumer_state")
STRIP_MS, STRIP_STEP_MS = 3_600_000, 60_000


def cells_of(
    key: str, figures: FiguresNow, hour: Series, *, at: str, past: bool, stream: bool, zone: dt.tzinfo
) -> Cells:
    """Return the cells of a queue's figures, with an hour of each that the strip shows.

    `past`: they are not of now, so stocks are the last ones and no pace is known; `at` is their time, where known.
    """
    stocks_and_flows = _strip(key, figures, hour, at=at, stream=stream, zone=zone)
    return {**stocks_and_flows, **_derived(key, figures, past=past, stream=stream)}


def _strip(key: str, figures: FiguresNow, hour: Series, *, at: str, stream: bool, zone: dt.tzinfo) -> Cells:
    now, why = figures.now, figures.why
    cells: Cells = {}
    for word, metric in STOCKS.items():
        cells[f"{key}.{word}"] = figures.dated(metric, cell_of.count(now[metric], why[metric]))
        cells[f"{key}.{word}.spark"] = cell_of.spark(
            hour.values[metric], hour.times_ms, floor=50 if word != "consumers" else 4, area=word == "ready"
        )
    for word, metric in FLOWS.items():
        cells[f"{key}.{word}"] = figures.dated(metric, cell_of.rate(math.nan if at else now[metric], why[metric]))
        cells[f"{key}.{word}.spark"] = cell_of.spark(hour.values[metric], hour.times_ms, area=False)
    acknowledged = "" if at else balance(now["publish_rate"], now["ack_rate"])
    cells[f"{key}.lag.spark"] = cell_of.spark(hour.values["time_lag"], hour.times_ms, floor=5)
    delivered = now["deliver_rate"]
    details = {
        "ready": at or ("Kept after consuming" if stream else _trend(now) or peak(hour, now["ready"], zone)),
        "unacked": at or _subscribed(now),
        "consumers": at
        or ("" if np.isnan(now["capacity"]) else f"Consumer capacity {formats.percent(now['capacity'])}"),
        "publish": "" if at or np.isnan(delivered) else f"{formats.per_second(delivered)} delivered",
        "deliver": "",
        "ack": "" if stream else acknowledged,
        "redeliver": "" if at else redelivered(now["deliver_rate"], now["redeliver_rate"]),
    }
    return {**cells, **{f"{key}.{word}.detail": Cell(text=text) for word, text in details.items()}}


def _derived(key: str, figures: FiguresNow, *, past: bool, stream: bool) -> Cells:
    """Return the cells of what follows from the strip's figures."""
    now, why, dated = figures.now, figures.why, figures.dated

    def pace(name: str) -> float:
        return math.nan if past else now[name]

    used = cell_of.percent(now["prefetch_used"], _no_prefetch(now) or why["prefetch_used"])
    cells = {
        f"{key}.lag": dated("time_lag", lag_cell(now["time_lag"], now["lag_source"], why["time_lag"])),
        f"{key}.lag.detail": Cell(text=_from(now["lag_source"])),
        f"{key}.growth": dated("growth", growth_cell(pace("growth"), why["growth"], unit=True)),
        f"{key}.growth.detail": Cell(text="over the last minute"),
        f"{key}.drain": dated("drain_time", drain_cell(pace("drain_time"), why["drain_time"])),
        f"{key}.drain.detail": Cell(text=_recently(pace("drain_time_recent")) if now["ready"] else ""),
        f"{key}.prefetch": dated("prefetch_used", used),
        f"{key}.prefetch.detail": Cell(text=_prefetch_held(now)),
        f"{key}.bytes": dated("message_bytes", cell_of.size(now["message_bytes"], why["message_bytes"])),
        f"{key}.bytes.detail": Cell(text=_memory(now["memory"])),
        f"{key}.capacity": dated("capacity", cell_of.percent(now["capacity"], why["capacity"])),
        f"{key}.capacity.detail": Cell(text=""),
    }
    if stream:
        cells[f"{key}.offsets"] = dated("stream_lag", cell_of.count(now["stream_lag"], why["stream_lag"]))
        cells[f"{key}.offsets.detail"] = Cell(text="Slowest consumer")
    return cells


_SHORT_SOURCES = {
    0: "Age of oldest message",
    1: "From message timestamp",
    2: "From stream offsets",
    3: "Lower bound",
    4: "Estimate",
}


def _from(source: float) -> str:
    return "" if np.isnan(source) else _SHORT_SOURCES.get(int(source), "")


def _trend(now: Mapping[str, float]) -> str:
    if now["growth"] >= 1 and now["ready"] > 0:
        return f"Growing by {formats.count(now['growth'])}/min"
    return f"Empty in {formats.drain(now['drain_time'])}" if 0 < now["drain_time"] < math.inf else ""


def _subscribed(now: Mapping[str, float]) -> str:
    if np.isnan(now["consumers"]):
        return ""
    prefetch = "" if np.isnan(now["prefetch_used"]) else f", {formats.percent(now['prefetch_used'])} of prefetch"
    return f"{number_of(now['consumers'], 'consumer')}{prefetch}" if now["consumers"] else "No consumers"


def _recently(seconds: float) -> str:
    return "" if np.isnan(seconds) else f"10-minute trend: {formats.drain(seconds)}"


def _prefetch_held(now: Mapping[str, float]) -> str:
    if np.isnan(now["prefetch"]) or np.isnan(now["unacked"]):
        return ""
    return f"{formats.count(now['unacked'])} of {formats.count(now['prefetch'])} unacked"


def _no_prefetch(now: Mapping[str, float]) -> str:
    if now["consumers"] == 0:
        return "The queue has no consumers."
    return "The consumers have no prefetch limit, or have only just subscribed." if now["consumers"] > 0 else ""


def _memory(number: float) -> str:
    return "" if np.isnan(number) else f"({formats.size(number)} of memory used)"


def peak(hour: Series, now: float, zone: dt.tzinfo) -> str:
    """Say when in the last hour most messages waited; `now` is how many do, NaN for *unknown*.

    What counts is the greatest single reading, not the mean of its minute.
    """
    ready = hour.high.get("ready", hour.values["ready"])
    if not len(ready) or np.isnan(ready).all():
        return ""
    highest = int(np.nanargmax(ready))
    if max(ready[highest], 0 if np.isnan(now) else now) == 0:
        return "Empty for the last hour" if len(ready) > 50 and now == 0 else ""
    if now >= ready[highest]:
        return "Highest in the last hour"
    return f"Peak {formats.count(float(ready[highest]))} at {formats.time_of_day(int(hour.times_ms[highest]), zone)}"


def balance(entered: float, left: float) -> str:
    """Say whether more leaves a queue than enters it; rates a second."""
    if math.isnan(entered) or math.isnan(left) or entered == left == 0:
        return ""
    difference = left - entered
    if entered > 0 and left > 0 and abs(difference) < max(0.5, 0.02 * max(entered, left)):
        return "Matches publish rate"
    return f"{formats.rate(abs(difference))}/s {'above' if difference > 0 else 'below'} publish rate"
