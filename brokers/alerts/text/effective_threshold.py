"""Converts the threshold of a rule on the usual range to the metric's own unit."""

import math

import numpy as np

from brokers.alerts.evaluation.condition import get_peak_window_ms
from brokers.alerts.models import Rule
from brokers.alerts.rules.document import get_metric_unit
from brokers.alerts.text.words import format_metric_value
from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from brokers.metrics.usual_range.method import NOISE_FLOORS
from brokers.metrics.usual_range.read import get_usual_ranges_for_one_object, has_usual_range


def describe_noise_floor(rule: Rule) -> str:
    """Describe how the noise floor limits a rule on any object. Return "" for a fixed threshold."""
    if (floor := _get_noise_floor(rule)) is None:
        return ""
    if rule.above is not None:
        return f"Effective threshold: at least {_format_value(rule, rule.above * floor)}."
    return f"Applies if the usual value is at least {_format_value(rule, floor)}.{_describe_window(rule)}"


def describe_effective_threshold(rule: Rule, broker_id: int, slot: int, now_ms: int) -> str:
    """Describe the value at which a rule's condition is now met for one object. Return "" for a fixed threshold."""
    if (floor := _get_noise_floor(rule)) is None:
        return ""
    ranges = get_usual_ranges_for_one_object(broker_id, Kind(rule.kind), slot, (rule.measure,), now_ms, now_ms)
    low, high = (bound.item() for bound in ranges[rule.measure].get_bounds_at(np.array([now_ms])))
    if math.isnan(low):
        return "Inactive: no usual range yet."
    if rule.above is not None:
        return f"Effective threshold: {_format_value(rule, rule.above * max(high, floor))}."
    if low < floor:
        return f"Inactive: values below {_format_value(rule, floor)} are usual at this time."
    return f"Effective threshold: {_format_value(rule, (rule.below or 0) * low)}.{_describe_window(rule)}"


def _get_noise_floor(rule: Rule) -> float | None:
    kind = Kind(rule.kind)
    if not (rule.usual and has_usual_range(kind, rule.measure)):
        return None
    return NOISE_FLOORS[get_metric_unit(kind, rule.measure)]


def _describe_window(rule: Rule) -> str:
    window_ms = get_peak_window_ms(rule)
    if not window_ms:
        return ""
    return f" The rule compares the busiest minute of the last {formats.format_duration(window_ms / 1000)}."


def _format_value(rule: Rule, value: float) -> str:
    if value < 1 and get_metric_unit(Kind(rule.kind), rule.measure).endswith("/s"):
        return f"{value * 60:.2g}/min"
    return format_metric_value(rule, value)
