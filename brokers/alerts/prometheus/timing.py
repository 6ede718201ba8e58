"""Replaces a PromQL time range, which Warren's rules don't have, with the closest `for` duration."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from brokers.alerts.prometheus.conditions import NEARLY_ZERO, Threshold
from brokers.alerts.prometheus.promql import NotConvertibleError
from brokers.alerts.prometheus.series import RATE_FUNCTIONS
from brokers.units.durations import format_rule_duration

_RATE_WINDOW_S: Final = 10
_RATE_NOTE: Final = f"Warren's rate covers about {_RATE_WINDOW_S} seconds"


def replace_range(threshold: Threshold, for_s: float) -> tuple[Threshold, float, str]:
    """Return the threshold, the `for` duration, and how the timing differs. Raises NotConvertibleError."""
    function, window_s = threshold.series.function, threshold.series.window_s
    window = format_rule_duration(round(window_s * 1000))
    needs_all = function == ("min_over_time" if threshold.is_above else "max_over_time")
    needs_any = function == ("max_over_time" if threshold.is_above else "min_over_time")
    needs_any |= function == "delta" and threshold.is_above and threshold.level == 0
    if function in {"rate", "increase"} and threshold.series.measure.endswith("_rate"):
        # Prometheus extrapolates, so one event is an increase of slightly more than 1.
        events = round(threshold.level * window_s, 6)
        needs_any = threshold.is_above and 0 <= events <= 1
        needs_all = not threshold.is_above and (0 < events <= 1 or threshold.level == NEARLY_ZERO)
        if needs_any or needs_all:
            threshold = replace(threshold, level=0.0 if needs_any else NEARLY_ZERO, was_inclusive=False)
        elif 0 < threshold.level < 1 / _RATE_WINDOW_S:
            raise NotConvertibleError(f"{_RATE_NOTE}, so it can't distinguish {events:g} events in {window} from one.")
    if needs_all:
        return threshold, for_s + window_s, f"The condition must hold throughout {window}, which was added to `for`."
    if needs_any and for_s <= window_s:
        note = f"One occurrence keeps the original true for {window}. Warren fires at once and resolves a minute later."
        return threshold, 0, note
    if needs_any:
        note = f"One occurrence every {window} fires the original, but not this rule. Remove `for` to catch every one."
        return threshold, for_s, note
    return threshold, for_s, _describe_lost_range(function, window)


def _describe_lost_range(function: str, window: str) -> str:
    if function in RATE_FUNCTIONS:
        return f"{_RATE_NOTE}, not {window}, so a short burst or pause can start or reset the alert."
    if function in {"deriv", "delta"}:
        return "" if window == "1m" else f"Warren's growth covers the last minute, not {window}."
    if function == "predict_linear":
        return "" if window == "1h" else f"Warren's forecast uses the last hour, not {window}."
    return f"Warren checks the current value, not {function}() over {window}." if function else ""
