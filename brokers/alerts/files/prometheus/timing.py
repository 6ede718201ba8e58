"""Converts a PromQL range, `for` and `keep_firing_for` to a rule's window and durations."""

from dataclasses import dataclass, replace
from typing import Final

from brokers.alerts.files.prometheus.conditions import Threshold
from brokers.alerts.files.prometheus.promql import NotConvertibleError
from brokers.alerts.rules.document import LONGEST_WINDOW_MS
from brokers.core.units.durations import format_rule_duration
from brokers.metrics.derived_metrics import NOW_SPAN_S

_AVERAGES: Final = {"rate", "increase", "avg_over_time", "deriv"}
# Warren's current rate already covers this time.
_SHORTEST_WINDOW_S: Final = 10


@dataclass(frozen=True, slots=True)
class Timing:
    """A rule's `for`, `resolve_after` and `window`. `note` says how its timing differs from the original."""

    for_s: float
    resolve_after_s: float
    window_s: float = 0
    note: str = ""


def apply_range(threshold: Threshold, timing: Timing) -> Timing:
    """Return the timing that has the effect of the expression's range. Raises NotConvertibleError."""
    function, range_s = threshold.series.function, threshold.series.window_s
    length = format_rule_duration(round(range_s * 1000))
    if function in _AVERAGES:
        if range_s * 1000 > LONGEST_WINDOW_MS:
            raise NotConvertibleError(f"Warren averages over at most 1 day, not {length}.")
        if function != "deriv":
            return replace(timing, window_s=range_s if range_s >= _SHORTEST_WINDOW_S else 0)
        if range_s <= NOW_SPAN_S:
            return replace(timing, note="" if range_s == NOW_SPAN_S else f"Warren's growth covers 1m, not {length}.")
        return replace(timing, window_s=range_s, note="Warren smooths growth, so it can react up to a minute later.")
    if function == ("min_over_time" if threshold.is_above else "max_over_time"):
        # Every sample in the range must cross the threshold.
        return replace(timing, for_s=timing.for_s + range_s)
    if function in {"min_over_time", "max_over_time"}:
        return _apply_any_sample(timing, range_s, length)
    if function == "predict_linear" and length != "1h":
        return replace(timing, note=f"Warren's forecast uses the last hour, not {length}.")
    return timing


def _apply_any_sample(timing: Timing, range_s: float, length: str) -> Timing:
    """One sample that crosses the threshold keeps the original true for the whole range."""
    timing = replace(timing, resolve_after_s=timing.resolve_after_s + range_s)
    if timing.for_s > range_s:
        return replace(timing, note=f"One spike every {length} fires the original. In Warren, the condition must last.")
    note = "One spike fires the original after `for`. Warren fires at once." if timing.for_s else ""
    return replace(timing, for_s=0, note=note)
