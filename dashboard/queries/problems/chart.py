"""Builds the small SVG chart in a problem's details."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

import numpy as np
from django.utils import timezone

from brokers.alerts.models import Rule
from brokers.clock import HOUR_MS, MINUTE_MS
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.registry import get_metric_definition
from brokers.problems.faults import BACKLOG
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.queries.alerts import words
from dashboard.queries.alerts.current_values import get_metric_name_to_display
from dashboard.queries.alerts.rule_descriptions import has_boolean_metric
from dashboard.queries.problems.problem import Problem
from dashboard.queries.timeline import Event

_WIDTH, _POINTS = 600, 120
# The metric to plot for each fault code, if the problem has no alert rule with a plottable metric.
_METRICS = {
    BACKLOG: "ready",
    "losing_messages": "ready",
    "stuck_consumer": "unacked",
    **dict.fromkeys(("failing", "redelivery_loop", "expiring"), "failure_ratio"),
    "memory": "memory_used",
    "disk": "disk_free",
    "file_descriptors": "fd_used",
    "processes": "processes_used",
}
_TITLES = {"ready": "Ready messages", "unacked": "Unacked messages"}
_HALF_SCALES_S = (1, 5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200, 86_400)
_SHORT_MINUTES = (10, 30)
_TICK_MINUTES = (2, 5, 10, 15, 30, 60, 120, 240, 360)
# A flag's label needs this share of the width, in percent.
_LABEL_WIDTH = 17


@dataclass(frozen=True, slots=True)
class ChartLabel:
    """A label on the chart. `at` is its position along the axis, as a percentage."""

    at: str
    text: str
    icon: str = ""
    tip: str = ""
    text_before: bool = False


@dataclass(frozen=True, slots=True)
class ProblemChart:
    """An SVG chart of a problem's metric.

    `line` and `area` are paths in a 600 × 100 view box. `description` is for screen readers.
    """

    title: str
    period: str
    description: str
    style: str
    line: str
    area: str
    levels: tuple[ChartLabel, ...]
    times: tuple[ChartLabel, ...]
    threshold: ChartLabel | None
    flags: tuple[ChartLabel, ...]


def compute_chart_window(since_ms: int, ended_ms: int | None, now_ms: int) -> tuple[int, int]:
    """Return the start and end of a problem's chart, in Unix milliseconds.

    The chart spans 1 to 24 hours, and reaches back to the start of the problem if possible.
    """
    end_ms = now_ms if ended_ms is None else min(now_ms, ended_ms + 15 * MINUTE_MS)
    hours = math.ceil((end_ms - since_ms + 15 * MINUTE_MS) / HOUR_MS)
    return end_ms - min(24, max(1, hours)) * HOUR_MS, end_ms


def build_problem_chart(
    problem: Problem, window: tuple[int, int], events: Sequence[Event], now_ms: int
) -> ProblemChart | None:
    """Return the chart, or None if the problem has no metric or the metric has no history."""
    rule, slot = _choose_metric_and_threshold(problem), _find_affected_object_id(problem)
    if rule is None or slot is None:
        return None
    (start_ms, end_ms), metric = window, rule.measure
    history = read_metrics_by_object(
        problem.broker.pk, Kind(rule.kind), [slot], [metric], start_ms, end_ms + 1, points=_POINTS
    )
    values = history.values[metric][0] if len(history.times_ms) else np.empty(0)
    known = values[np.isfinite(values)]
    if not len(known):
        return None
    # A new object has less history than the time range.
    first_ms = int(history.times_ms[np.isfinite(values)][0])
    if (minutes := next((span for span in _SHORT_MINUTES if end_ms - first_ms <= span * MINUTE_MS), None)) is not None:
        start_ms = end_ms - minutes * MINUTE_MS
    limit = rule.above if rule.above is not None else rule.below
    highest, lowest = max(float(known.max()), limit or 0), min(float(known.min()), limit or 0, 0)
    spec = get_metric_definition(Kind(rule.kind), metric)
    half = _round_up_axis_step(max(highest, -lowest) if lowest < 0 else highest / 2, spec.unit if spec else "")
    bottom = -half if lowest < 0 else 0.0

    def scale_y(value: float) -> float:
        return round(100 - 50 * (value - bottom) / half, 1)

    def scale_x(at_ms: float) -> float:
        return round(100 * max(0, at_ms - start_ms) / (end_ms - start_ms), 2)

    def format_axis_value(value: float) -> str:
        return (
            words.format_value_or_threshold(rule, value).removesuffix(" messages").removesuffix(" message")
            if value
            else "0"
        )

    points = [(scale_x(at_ms), value) for at_ms, value in zip(history.times_ms.tolist(), values.tolist(), strict=True)]
    line = area = ""
    for is_known, group in groupby(points, key=lambda point: math.isfinite(point[1])):
        if is_known:
            run = [(at * _WIDTH / 100, scale_y(value)) for at, value in group]
            path = "M" + "L".join(f"{at:.1f} {height}" for at, height in run)
            line += f"{path}h.01"
            area += f"{path}V{scale_y(0)}H{run[0][0]:.1f}z"
    label, hours = words.get_metric_label_for_sentence(rule), (end_ms - start_ms) // HOUR_MS
    title = _TITLES.get(metric) or f"{label[:1].upper()}{label[1:]}"
    period = f"Last {minutes} minutes" if minutes else "Last hour" if hours == 1 else f"Last {hours} hours"
    return ProblemChart(
        title=title,
        period=period
        if end_ms == now_ms
        else f"{formats.format_time_of_day(start_ms)} to {formats.format_time_of_day(end_ms)}",
        description=(
            f"{title}: minimum {format_axis_value(known.min())}, maximum {format_axis_value(known.max())}, latest "
            f"{format_axis_value(known[-1])}"
        ),
        style="lag" if metric == "time_lag" else "ready",
        line=line,
        area=area,
        levels=tuple(
            ChartLabel(f"{scale_y(level)}%", format_axis_value(level))
            for level in (bottom, bottom + half, bottom + 2 * half)
        ),
        times=tuple(
            ChartLabel(f"{scale_x(at_ms)}%", label) for at_ms, label in _build_time_axis_labels(start_ms, end_ms)
        ),
        threshold=None if limit is None else ChartLabel(f"{scale_y(limit)}%", f"Threshold {format_axis_value(limit)}"),
        flags=_build_event_markers(
            [(scale_x(event.at_ms), event) for event in events if start_ms <= event.at_ms <= end_ms]
        ),
    )


def _choose_metric_and_threshold(problem: Problem) -> Rule | None:
    """Choose the metric and threshold to plot for a problem, or return None if there is no metric.

    The result is an unsaved alert rule that serves only as a container for these values.
    """
    kind, alert = problem.fault.kind, problem.alert or next(iter(problem.alerts), None)
    rule = alert.rule if alert and not has_boolean_metric(alert.rule) else None
    metric = get_metric_name_to_display(rule.measure) if rule else _METRICS.get(problem.fault.code, "")
    if not metric and problem.fault.code.startswith(f"{kind}."):
        metric = problem.fault.code.split(".")[1]
    if kind not in list(Kind) or get_metric_definition(Kind(kind), metric) is None:
        return None
    if rule is None or metric != rule.measure or rule.usual:
        return Rule(kind=kind, measure=metric)
    return Rule(kind=kind, measure=metric, above=rule.above, below=rule.below)


def _find_affected_object_id(problem: Problem) -> int | None:
    broker_id, kind, vhost, name, _ = problem.fault
    if kind == Kind.BROKER:
        return 0
    objects = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, vhost="" if kind == "vhost" else vhost)
    return objects.filter(name=name).order_by("-first_seen_ms").values_list("slot", flat=True).first()


def _round_up_axis_step(least: float, unit: str) -> float:
    """Round `least` up to a convenient interval between axis ticks, such as 20, 50 or 100."""
    if unit == "s" and least <= _HALF_SCALES_S[-1]:
        return next(step for step in _HALF_SCALES_S if step >= least)
    least = max(least, 1 if unit in {"messages", "bytes", "count"} else 0.05)
    if unit == "bytes":
        return float(2 ** math.ceil(math.log2(least)))
    power = 10.0 ** math.floor(math.log10(least))
    return next(power * factor for factor in (1, 2, 3, 5, 10) if power * factor >= least)


def _build_time_axis_labels(start_ms: int, end_ms: int) -> list[tuple[int, str]]:
    step_ms = next(step for step in _TICK_MINUTES if (end_ms - start_ms) / (step * MINUTE_MS) <= 6) * MINUTE_MS
    zone = timezone.get_current_timezone()
    margin_ms, local = (end_ms - start_ms) // 25, formats.to_datetime(end_ms, zone)
    offset = local.utcoffset() if local else None
    first_ms = start_ms + margin_ms
    first_ms += -(first_ms + (round(offset.total_seconds() * 1000) if offset else 0)) % step_ms
    return [
        (at_ms, f"{formats.to_datetime(at_ms, zone):%H:%M}") for at_ms in range(first_ms, end_ms - margin_ms, step_ms)
    ]


def _build_event_markers(events: Sequence[tuple[float, Event]]) -> tuple[ChartLabel, ...]:
    """Return a chart marker for each event.

    Each label is placed to the right or left of its marker. It is omitted if there is no room on either side.
    """
    placed = sorted(events, key=lambda pair: pair[0])
    flags, free_from = [], 0.0
    for (at, event), limit in zip(placed, [*(at for at, _ in placed[1:]), 100.0], strict=False):
        fits_after, fits_before = limit - at >= _LABEL_WIDTH, at - free_from >= _LABEL_WIDTH
        label, tip = (
            event.label if fits_after or fits_before else "",
            f"{formats.format_time_of_day(event.at_ms)} {event.title}",
        )
        flags.append(ChartLabel(f"{at}%", label, event.icon, tip, text_before=not fits_after))
        free_from = at + _LABEL_WIDTH * fits_after
    return tuple(flags)
