"""Builds a number tile: the current value of each series, list and sum of a chart. It reads no history."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from brokers.core.text import formats
from brokers.core.units.plurals import format_count_with_noun
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import select_values
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_metrics import MetricStyle
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl, TopRanking
from dashboard.charts.plots.legend import format_axis_value
from dashboard.charts.plots.limits import Limits
from dashboard.charts.queries.chart_series import get_object_name, resolve_requested_series
from dashboard.charts.queries.latest_values import read_latest_value
from dashboard.charts.queries.list_candidates import Candidates, build_series, find_candidates
from dashboard.charts.queries.sums import build_target, list_counted_brokers
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells

_NO_DATA = "No current data"


@dataclass(frozen=True, slots=True)
class NumberTile:
    """`rows` has the label and the cell key of each number. The cell `KEY.detail` is the number's caption."""

    rows: tuple[tuple[str, str], ...]
    cells: Cells
    broker_ids: frozenset[int]


@dataclass(frozen=True, slots=True)
class _Reading:
    value: float
    caption: str
    broker_ids: Sequence[int] = ()
    # What the value leaves out.
    missing: Sequence[str] = ()


def build_number_tile(rights: Rights, brokers: Sequence[VisibleBrokerState], address: ChartUrl, key: str) -> NumberTile:
    """Read the numbers for one viewer. Pass a saved chart through `restrict_chart_url` first."""
    rows, cells, broker_ids = [], {}, set[int]()
    late = {broker.id for broker in brokers if broker.is_polling_behind}
    for position, (part, metric) in enumerate(zip(address.parts, address.metrics, strict=True)):
        limits, label = address.limits.select_for(metric), [metric.word]
        if isinstance(part, ChartSeries):
            reading = _read_series(rights, brokers, part)
        else:
            reading = _read_list(rights, brokers, part, lowest=part.lowest or limits.below)
            label += [part.vhost or "", part.selection.summarize(f"{part.kind}s")]
        if not reading.missing and not math.isnan(reading.value) and late.intersection(reading.broker_ids):
            reading = replace(reading, missing=["Data is late"])
        cell_key = f"{key}.{position}"
        rows.append((" · ".join(filter(None, label)), cell_key))
        cells[cell_key] = _build_value_cell(reading, metric, limits)
        crossed = [line.text for line in limits.build_lines(metric) if line.tone == cells[cell_key].state]
        cells[f"{cell_key}.detail"] = Cell(" · ".join((reading.caption, *crossed, *reading.missing)))
        broker_ids.update(reading.broker_ids)
    return NumberTile(tuple(rows), cells, frozenset(broker_ids))


def _build_value_cell(reading: _Reading, metric: MetricStyle, limits: Limits) -> Cell:
    if math.isnan(reading.value):
        return Cell(formats.UNKNOWN, unknown="The current value is unknown.")
    if metric.base_unit == "flag":
        text = "Yes" if reading.value else "No"
    else:
        text = "Never" if math.isinf(reading.value) else format_axis_value(metric.axis, reading.value)
    state = limits.classify(reading.value)
    if reading.missing and state in {"", "ok"}:
        state = "unknown"
    return Cell(text, unit="/min" if metric.base_unit.endswith("/min") else "", state=state)


def _read_series(rights: Rights, brokers: Sequence[VisibleBrokerState], source: ChartSeries) -> _Reading:
    by_id = {broker.id: broker for broker in brokers}
    found, problems = resolve_requested_series(rights, by_id, [source], {})
    if not found:
        return _Reading(math.nan, problems[0])
    series, broker = found[0], by_id[source.broker_id]
    if series.is_deleted:
        return _Reading(math.nan, f"{series.of} was deleted", [broker.id])
    if not broker.has_fresh_data:
        return _Reading(math.nan, series.of, [broker.id], [_NO_DATA])
    return _Reading(read_latest_value(broker.snapshot, series.subject), series.of, [broker.id])


def _read_list(rights: Rights, brokers: Sequence[VisibleBrokerState], top: TopRanking, *, lowest: bool) -> _Reading:
    """Return the sum, or else the highest or lowest value, of all matching objects."""
    found = [find_candidates(rights, broker, top) for broker in list_counted_brokers(brokers, top)]
    # A broker that was never polled may have matches.
    found = [one for one in found if len(one.slots) or one.broker.snapshot is None]
    broker_ids = [one.broker.id for one in found]
    fresh = [one for one in found if one.broker.has_fresh_data]
    if not fresh:
        return _Reading(math.nan, _NO_DATA if found else f"No {top.kind}s match", broker_ids)
    columns = [_read_current_values(one, top) for one in fresh]
    values = np.concatenate(columns)
    unknown = int(np.isnan(values).sum())
    if unknown == len(values):
        return _Reading(math.nan, "Not reported", broker_ids)
    missing = [f"{formats.format_count(unknown)} not reporting"] if unknown else []
    if stale := [one.broker.name for one in found if not one.broker.has_fresh_data]:
        missing.append(f"Excluding {stale[0] if len(stale) == 1 else f'{len(stale)} brokers'}")
    count = format_count_with_noun(len(values), top.kind.value)
    if top.is_sum and len(values) > 1:
        return _Reading(float(np.nansum(values)), f"Sum of {count}", broker_ids, missing)
    value = float(np.nanmin(values) if lowest else np.nanmax(values))
    leader, column = next(pair for pair in zip(fresh, columns, strict=True) if value in pair[1])
    member = leader.get_object(int(leader.slots[column == value][0]))
    caption = get_object_name(build_series(top, leader.broker.id, member), leader.broker.name)
    if len(values) > 1:
        caption = f"All {count}" if (values == value).all() else f"{'Lowest' if lowest else 'Highest'}: {caption}"
    return _Reading(value, caption, broker_ids, missing)


def _read_current_values(candidates: Candidates, top: TopRanking) -> NDArray[np.float64]:
    snapshot = candidates.broker.snapshot
    if snapshot is None or top.kind is Kind.BROKER:
        return np.full(len(candidates.slots), read_latest_value(snapshot, build_target(candidates, top)))
    column = get_metric_column(snapshot, top.kind, top.measure)
    return select_values((snapshot.table(top.kind).slots, column), candidates.slots)
