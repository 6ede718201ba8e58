"""The object that a backtest's chart shows: the worst that would have fired, else the one that came nearest."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.backtest import Episode
from brokers.alerts.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.models import Rule
from brokers.alerts.problems import PROBLEMS
from brokers.alerts.rule_values import staleness
from brokers.alerts.selection import slots_of
from brokers.measures.read import read_each, top
from brokers.registry.models import Broker
from brokers.registry.slots import Directory
from brokers.series.metrics import Kind
from brokers.series.top import By
from dashboard import formats
from dashboard.formats import visible
from dashboard.queries.alerts.rule_chart import RuleChart, rule_chart
from dashboard.queries.alerts.thresholds import round_in_unit, written

_POINTS = 400

Place = tuple[Broker, int, str]


def worst_of(
    rule: CompiledRule,
    backtests: Sequence[tuple[Broker, Sequence[Episode]]],
    directories: Sequence[tuple[Broker, Directory]],
    start_ms: int,
    end_ms: int,
) -> Place | None:
    """Return the object to draw: the worst that fired, else the one that came nearest."""
    below = rule.condition.below is not None
    fired = [(episode.peak, broker, episode) for broker, episodes in backtests for episode in episodes]
    if fired:
        _, broker, episode = (min if below else max)(fired, key=lambda item: item[0])
        return broker, episode.slot, visible(episode.object)
    if (rule.scope.kind, rule.measure) in PROBLEMS:
        return None
    near: list[tuple[float, Place]] = []
    for broker, directory in directories:
        if rule.scope.kind is Kind.BROKER:
            near.append((0.0, (broker, 0, broker.name)))
            continue
        slots = slots_of(rule.scope, directory).tolist()
        if not slots:
            continue
        by: By = "min" if below else "max"
        # The highest come first: of the lowest all are ranked.
        most = len(slots) if below else 1
        ranked = top(broker.pk, rule.scope.kind, rule.measure, most, start_ms, end_ms, by=by, slots=slots)
        for last in ranked[-1:]:
            nearest = directory.known(rule.scope.kind, last.slot)
            near.append((last.value, (broker, last.slot, visible(nearest.name) if nearest else "")))
    return (min if below else max)(near, key=lambda item: item[0])[1] if near else None


def chart_of(
    rule: Rule,
    compiled: CompiledRule,
    worst: Place | None,
    fired: Sequence[tuple[int, int]],
    start_ms: int,
    end_ms: int,
    zone: dt.tzinfo,
) -> tuple[str, RuleChart | None, str]:
    """Return an object's name, its chart with when the rule `fired`, and how much of the time is known."""
    if worst is None:
        return "", None, ""
    broker, slot, name = worst
    times_ms, values = _series(compiled, broker, slot, start_ms, end_ms)
    if not np.isfinite(values).any():
        return name, None, ""
    coverage = formats.percent(_coverage(times_ms, values, start_ms, end_ms))
    # A new installation has no week of history: the chart begins with the first value.
    first = int(np.flatnonzero(np.isfinite(values))[0])
    times_ms, values, start_ms = times_ms[first:], values[first:], int(times_ms[first])
    threshold = rule.above if rule.above is not None else rule.below
    write = partial(written, compiled.scope.kind, rule.measure)
    rounded = partial(round_in_unit, compiled.scope.kind, rule.measure)
    chart = rule_chart(times_ms, values, fired, start_ms, end_ms, threshold, write, rounded, zone)
    return name, chart, coverage


def _coverage(times_ms: NDArray[np.int64], values: NDArray[np.float64], start_ms: int, end_ms: int) -> float:
    """Return for how much of a time values are known; before the first there may be nothing at all."""
    step = float(np.median(np.diff(times_ms))) if len(times_ms) > 1 else 0.0
    return min(1.0, float(np.isfinite(values).sum()) * step / (end_ms - start_ms))


def _series(
    rule: CompiledRule, broker: Broker, slot: int, start_ms: int, end_ms: int
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    if rule.measure == STALENESS:
        outages = staleness(broker.pk, start_ms, end_ms)
        times_ms, values = _highest(outages.times_ms, outages.values[0], start_ms, end_ms)
        # At other times it answered, as long as Warren has known it.
        return times_ms, np.where(np.isnan(values) & (times_ms >= broker.created_at.timestamp() * 1000), 0.0, values)
    if (rule.scope.kind, rule.measure) in PROBLEMS:
        return np.empty(0, np.int64), np.empty(0)
    many = read_each(broker.pk, rule.scope.kind, [slot], [rule.measure], start_ms, end_ms, points=_POINTS)
    side = many.low if rule.condition.below is not None else many.high
    return many.times_ms, side[rule.measure][0]


def _highest(
    times_ms: NDArray[np.int64], values: NDArray[np.float64], start_ms: int, end_ms: int
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return the highest value of each step; NaN where a step has none."""
    step = max(1, (end_ms - start_ms) // _POINTS)
    highest = np.full(_POINTS + 1, np.nan)
    np.fmax.at(highest, np.minimum((times_ms - start_ms) // step, _POINTS), values)
    return start_ms + np.arange(_POINTS + 1) * step, highest
