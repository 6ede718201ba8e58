"""Converts a PromQL alert expression to thresholds on Warren metrics."""

import math
from dataclasses import dataclass, replace
from typing import Final

import promql_parser as ast

from brokers.alerts.files.prometheus.labels import SCOPE_LABELS, Matcher, list_scope_matchers, read_matchers
from brokers.alerts.files.prometheus.metrics import COMBINATIONS, FD_ALARM, HEAD_TIMESTAMP
from brokers.alerts.files.prometheus.promql import (
    SHIFTED_REASON,
    NotConvertibleError,
    evaluate_constant,
    get_called_function,
    remove_parentheses,
    require_finite,
    split_comparison,
)
from brokers.alerts.files.prometheus.series import (
    BACKLOGS,
    INFO_METRICS,
    NOT_A_THRESHOLD,
    Series,
    combine,
    read_selector,
    read_series,
    split_identity_join,
)
from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.alerts.rules.document import STATE_MEASURE, get_metric_unit
from brokers.metrics.derived_metrics import NOW_SPAN_S
from brokers.metrics.series.metrics import Kind

_FLIPPED: Final = {">": "<", ">=": "<=", "<": ">", "<=": ">=", "==": "==", "!=": "!="}
_WHOLE_UNITS: Final = {"messages", "count", "bytes", "offsets", "flag"}
_NEARLY_ZERO: Final = 0.001
# Above this number of events in a range, one more or less is within the error of Prometheus's extrapolation.
_FEW_EVENTS: Final = 20
# RabbitMQ 3 raises the alarm when sockets use this share of the file descriptors.
_FD_ALARM_SHARE: Final = 0.9


@dataclass(frozen=True, slots=True)
class Threshold:
    """A strict comparison of a Warren metric with `level`, which is in the metric's own unit."""

    series: Series
    is_above: bool
    level: float
    # The original also fires if the series doesn't exist.
    fires_if_missing: bool = False

    @property
    def is_only_absence(self) -> bool:
        return self.fires_if_missing and not self.is_above and self.level == 0

    @property
    def fires_on_idle_objects(self) -> bool:
        """Whether Warren would fire for objects that the original skips, because they have no series."""
        is_met_by_zero = self.level < 0 if self.is_above else self.level > 0
        return is_met_by_zero and self.series.is_only_if_active and not self.fires_if_missing


def read_thresholds(node: ast.Expr) -> list[Threshold]:
    """Return the thresholds of which any one fires the alert. Raises NotConvertibleError."""
    node = remove_parentheses(node)
    if join := split_identity_join(node):
        return [
            replace(item, series=replace(item.series, matchers=item.series.matchers | join[1]))
            for item in read_thresholds(join[0])
        ]
    if isinstance(node, ast.Call) and node.func.name in {"absent", "absent_over_time"}:
        return [_read_absence(remove_parentheses(node.args[0]))]
    if not isinstance(node, ast.BinaryExpr) or str(node.op) not in {*_FLIPPED, "or", "and", "unless"}:
        # An unsupported metric or function is the more useful reason.
        read_series(node)
        raise NotConvertibleError(NOT_A_THRESHOLD)
    if str(node.op) == "or":
        return _merge_absences(read_thresholds(node.lhs) + read_thresholds(node.rhs))
    if str(node.op) not in _FLIPPED:
        return [_read_conjunction(node)]
    threshold = _read_comparison(node)
    series = threshold.series
    if threshold.fires_if_missing and not _list_names(series):
        return [replace(threshold, fires_if_missing=False), _build_outage(series)]
    # A broker that doesn't respond can't report its nodes as down.
    return [threshold, _build_outage(series)] if series.is_target and not threshold.is_above else [threshold]


def _read_absence(node: ast.Expr) -> Threshold:
    window_s = node.range.total_seconds() if isinstance(node, ast.MatrixSelector) else 0
    is_up = split_comparison(node, "==", 1)
    selector = node.vector_selector if isinstance(node, ast.MatrixSelector) else is_up or node
    if not isinstance(selector, ast.VectorSelector) or selector.offset:
        raise NotConvertibleError("absent() is supported only for a metric and its labels.")
    if selector.name in INFO_METRICS:
        series = Series(Kind.NODE, "running", read_matchers(selector))
    else:
        series = read_selector(selector)
    if is_up and not (series.is_target or series.measure == STALENESS):
        raise NotConvertibleError("absent() is supported only for a metric and its labels.")
    # Like max_over_time() below a threshold, the absence must last for the whole range.
    series = replace(series, function="max_over_time" if window_s else "", window_s=window_s)
    if not list_scope_matchers(series.kind, series.matchers):
        return _build_outage(series)
    if series.kind is Kind.NODE:
        return Threshold(replace(series, measure="running"), is_above=False, level=1, fires_if_missing=True)
    if not _list_names(series):
        raise NotConvertibleError(f"absent() must select the {series.kind} by name or pattern.")
    return Threshold(series, is_above=False, level=0, fires_if_missing=True)


def _list_names(series: Series) -> list[Matcher]:
    fields = SCOPE_LABELS[series.kind]
    return [item for item in series.matchers if fields.get(item.label) == "object" and item.operator.startswith("=")]


def _build_outage(series: Series) -> Threshold:
    """Return the condition that the broker of `series` doesn't respond."""
    matchers = series.matchers - set(list_scope_matchers(series.kind, series.matchers))
    outage = Series(Kind.BROKER, STALENESS, matchers, function=series.function, window_s=series.window_s)
    return Threshold(outage, is_above=False, level=1)


def _merge_absences(thresholds: list[Threshold]) -> list[Threshold]:
    """Turn `x < 1 or absent(x)` into one threshold."""
    for absence in (item for item in thresholds if item.is_only_absence and not item.series.window_s):
        for item in thresholds:
            is_same = (item.series.kind, item.series.matchers) == (absence.series.kind, absence.series.matchers)
            if is_same and not item.is_only_absence:
                others = [other for other in thresholds if other is not absence]
                return _merge_absences([replace(one, fires_if_missing=True) if one is item else one for one in others])
    return thresholds


def _read_conjunction(node: ast.BinaryExpr) -> Threshold:
    error = NotConvertibleError(f"A Warren rule has one condition, but this rule joins several with `{node.op}`.")
    if str(node.op) != "and":
        raise error
    parts = [part for part in (node.lhs, node.rhs) if not _is_history_check(part)]
    try:
        both = [item for part in parts for item in read_thresholds(part)]
    except NotConvertibleError:
        raise error from None
    if len(parts) == len(both) == 1 and both[0].series.predict_s:
        return replace(both[0], series=both[0].series.with_note("Dropped the check that there is enough history."))
    if len(parts) == len(both) == 2 and (joined := _join_thresholds(both[0], both[1], node)):
        return joined
    raise error


def _is_history_check(node: ast.Expr) -> bool:
    """Return whether the expression is `count_over_time(…) > 0`."""
    count = split_comparison(node, ">", 0)
    join = split_identity_join(count) if count else None
    return count is not None and get_called_function(join[0] if join else count) == "count_over_time"


def _join_thresholds(first: Threshold, second: Threshold, node: ast.BinaryExpr) -> Threshold | None:
    """Return the one threshold that means that both hold, if there is one."""
    if any(item.series.extreme or item.fires_if_missing for item in (first, second)):
        return None
    for main, guard in ((first, second), (second, first)):
        same_objects = (main.series.kind, main.series.sum_by) == (guard.series.kind, guard.series.sum_by)
        if not guard.is_above or guard.level or not same_objects:
            continue
        series = replace(
            main.series,
            matchers=main.series.matchers | guard.series.matchers,
            notes=main.series.notes + guard.series.notes,
        )
        if series.sum_by and main.series.matchers != guard.series.matchers:
            continue
        # `and limit > 0` only prevents a division by zero.
        if any(key[1:] == ("/", guard.series.measure) and name == series.measure for key, name in COMBINATIONS.items()):
            return replace(main, series=series)
        has_messages = series.kind is Kind.QUEUE and guard.series.measure in BACKLOGS and not guard.series.function
        if not has_messages or series.sum_by or not _joins_by_queue(node):
            continue
        # A queue that has grown isn't empty.
        if series.measure == "growth" and main.is_above and main.level >= 0:
            return replace(main, series=series)
        if (series.measure, series.function, main.is_above, main.level) == ("consumers", "", False, 1):
            note = (
                "The state “No consumers” skips queues whose messages are expected to wait, such as dead-letter queues."
            )
            return replace(main, series=replace(series, measure=STATE_MEASURE).with_note(note))
    return None


def _joins_by_queue(node: ast.BinaryExpr) -> bool:
    matching = node.modifier.matching if node.modifier else None
    return matching is None or ("queue" in matching.labels) == (matching.type == ast.LabelModifierType.Include)


def _read_comparison(node: ast.BinaryExpr) -> Threshold:
    if node.modifier and node.modifier.return_bool:
        raise NotConvertibleError("A comparison with `bool` fires whether it is true or false. Remove `bool`.")
    operator = str(node.op)
    if (value := evaluate_constant(node.rhs)) is not None:
        return _read_filtered_sum(node, value) or _build_threshold(read_series(node.lhs), operator, value)
    if (value := evaluate_constant(node.lhs)) is not None:
        return _build_threshold(read_series(node.rhs), _FLIPPED[operator], value)
    left, right = read_series(node.lhs), read_series(node.rhs)
    if (right.measure, "/", left.measure) in COMBINATIONS:
        left, right, operator = right, left, _FLIPPED[operator]
    return _build_threshold(combine(left, "/", right), operator, 1)


def _read_filtered_sum(node: ast.BinaryExpr, value: float) -> Threshold | None:
    """Read `(x == 0) + y > n`, which means `x == 0 and y > n`."""
    total = remove_parentheses(node.lhs)
    if not isinstance(total, ast.BinaryExpr) or str(total.op) != "+" or not split_comparison(total.lhs, "==", 0):
        return None
    second = _build_threshold(read_series(total.rhs), str(node.op), value)
    return _join_thresholds(read_thresholds(total.lhs)[0], second, total)


def _build_threshold(series: Series, operator: str, value: float) -> Threshold:
    if not require_finite(series.scale):
        raise NotConvertibleError("The metric is multiplied or divided by zero.")
    if series.measure == HEAD_TIMESTAMP:
        raise NotConvertibleError("A timestamp is supported only as `time() - timestamp`.")
    if series.shift_s:
        raise NotConvertibleError(SHIFTED_REASON)
    # Rounding removes the floating-point error of the division.
    level = require_finite(float(f"{(value - series.offset) / series.scale:.14g}"))
    unit = _get_unit(series)
    if unit == "flag" and series.function in {"avg_over_time", "predict_linear"}:
        raise NotConvertibleError(f"Warren has no equivalent of {series.function}() for a metric that is 0 or 1.")
    operator = _replace_equality(series, _FLIPPED[operator] if series.scale < 0 else operator, level, unit)
    is_above = operator.startswith(">")
    if series.extreme:
        if (series.extreme == "max") != is_above:
            raise NotConvertibleError(
                f"With {series.extreme}(), all objects must cross the threshold. Warren checks each one."
            )
        kind = series.sum_by or series.kind
        series = series.with_note(f"Warren fires one alert for each {kind} that crosses the threshold.")
    level, note = _make_strict(series, operator, level, unit)
    if unit == "flag" and level != (0 if is_above else 1):
        raise NotConvertibleError("In Warren, this metric is 0 or 1, so it can't cross this threshold.")
    if series.measure == FD_ALARM:
        series, level = replace(series, measure="fd_share"), _FD_ALARM_SHARE
        note = f"RabbitMQ 4 has no such alarm. Warren checks for {level:.0%} of the limit, where RabbitMQ 3 raises it."
    if level <= 0 and not is_above and series.measure != "growth" and not series.predict_s:
        raise NotConvertibleError("The metric is never negative, so it can't cross this threshold.")
    fires_if_missing = series.default is not None and (series.default > level if is_above else series.default < level)
    return Threshold(series.with_note(note), is_above, float(level), fires_if_missing)


def _get_unit(series: Series) -> str:
    if series.measure in {STALENESS, FD_ALARM}:
        return "flag"
    unit = get_metric_unit(series.kind, series.measure)
    return "count" if unit == "flag" and series.sum_by else unit


def _make_strict(series: Series, operator: str, level: float, unit: str) -> tuple[float, str]:
    """Return the level at which `>` or `<` means the same as `operator`, and any remaining difference."""
    if unit in _WHOLE_UNITS and series.function != "avg_over_time":
        floor, ceiling = math.floor(level), math.ceil(level)
        return {">": floor, ">=": ceiling - 1, "<": ceiling, "<=": floor + 1}[operator], ""
    events = round(level * series.window_s, 6)
    counts_events = unit.endswith("/s") and (series.function == "increase" or (series.function == "rate" and not level))
    if counts_events and (0 < events <= _FEW_EVENTS or (operator, level) == ("<=", 0)):
        # Prometheus extrapolates, so n events are slightly more than n. Half an event less is safe from rounding.
        return float(f"{(max(math.ceil(events), 1) - 0.5) / series.window_s:.3g}"), ""
    if not operator.endswith("="):
        return level, ""
    messages = round(events / 60, 6) * (1 if operator == ">=" else -1)
    if series.measure == "growth" and 0 < messages <= 1:
        # A change of at least one message is any change, however far apart the polls are.
        return 0, ""
    if series.measure == "growth" and 1 < messages <= _FEW_EVENTS and series.window_s > NOW_SPAN_S:
        # The average growth of exactly n messages would only reach the threshold.
        return float(f"{level * (math.ceil(messages) - 0.5) / messages:.3g}"), ""
    if level:
        return level, "Warren doesn't fire exactly at the threshold."
    nearly = -_NEARLY_ZERO if operator == ">=" else _NEARLY_ZERO
    return nearly, f"Warren treats values within {_NEARLY_ZERO} of zero as zero."


def _replace_equality(series: Series, operator: str, level: float, unit: str) -> str:
    """Rewrite `==` and `!=` as inequalities, which is possible at a metric's lowest or highest value."""
    if operator not in {"==", "!="}:
        return operator
    if level == 0 and series.measure != "growth" and not series.predict_s:
        return "<=" if operator == "==" else ">"
    if level == 1 and unit == "flag" and series.measure != "partitioned":
        return ">=" if operator == "==" else "<"
    raise NotConvertibleError(f"A rule fires above or below a threshold. Replace {operator} with > or <.")
