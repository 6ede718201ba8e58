"""Converts a PromQL alert expression to thresholds on Warren metrics."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

import promql_parser as ast

from brokers.alerts.compiled_rule import STALENESS
from brokers.alerts.document import STATE_MEASURE, get_metric_unit
from brokers.alerts.prometheus.metrics import COMBINATIONS, HEAD_TIMESTAMP
from brokers.alerts.prometheus.promql import NotConvertibleError, evaluate_constant, remove_parentheses, require_finite
from brokers.alerts.prometheus.series import NOT_A_THRESHOLD, Series, combine, read_series, split_identity_join
from brokers.series.metrics import Kind

_FLIPPED: Final = {">": "<", ">=": "<=", "<": ">", "<=": ">=", "==": "==", "!=": "!="}
_WHOLE_UNITS: Final = {"messages", "count", "bytes", "offsets", "flag"}
# Less than one message between the least frequent polls.
NEARLY_ZERO: Final = 0.001


@dataclass(frozen=True, slots=True)
class Threshold:
    """A strict comparison of a Warren metric with `level`, which is in the metric's own unit."""

    series: Series
    is_above: bool
    level: float
    # The original also fires at exactly `level`.
    was_inclusive: bool = False


def read_thresholds(node: ast.Expr) -> list[Threshold]:
    """Return the thresholds of which any one fires the alert. Raises NotConvertibleError."""
    node = remove_parentheses(node)
    if join := split_identity_join(node):
        return [
            replace(item, series=replace(item.series, matchers=item.series.matchers | join[1]))
            for item in read_thresholds(join[0])
        ]
    if not isinstance(node, ast.BinaryExpr) or str(node.op) not in {*_FLIPPED, "or", "and", "unless"}:
        # An unsupported metric or function is the more useful reason.
        read_series(node)
        raise NotConvertibleError(NOT_A_THRESHOLD)
    if str(node.op) == "or":
        return read_thresholds(node.lhs) + read_thresholds(node.rhs)
    return [_read_comparison(node) if str(node.op) in _FLIPPED else _read_conjunction(node)]


def _read_conjunction(node: ast.BinaryExpr) -> Threshold:
    error = NotConvertibleError(f"A Warren rule has one condition, but this rule joins several with `{node.op}`.")
    try:
        both = read_thresholds(node.lhs) + read_thresholds(node.rhs)
    except NotConvertibleError:
        raise error from None
    if str(node.op) != "and" or len(both) != 2 or any(item.series.extreme for item in both):
        raise error
    for main, guard in (both, both[::-1]):
        if not guard.is_above or guard.level or main.series.kind is not guard.series.kind:
            continue
        series = replace(
            main.series,
            matchers=main.series.matchers | guard.series.matchers,
            notes=main.series.notes + guard.series.notes,
        )
        # `and limit > 0` only prevents a division by zero.
        if any(key[1:] == ("/", guard.series.measure) and name == series.measure for key, name in COMBINATIONS.items()):
            return replace(main, series=series)
        has_no_consumers = (series.kind, series.measure, main.is_above, main.level) == (
            Kind.QUEUE,
            "consumers",
            False,
            1,
        )
        has_range = series.function or guard.series.function
        if has_no_consumers and guard.series.measure in {"ready", "total"} and not has_range and _joins_by_queue(node):
            note = (
                "The state “No consumers” skips queues whose messages are expected to wait, such as dead-letter queues."
            )
            return replace(main, series=replace(series, measure=STATE_MEASURE).with_note(note))
    raise error


def _joins_by_queue(node: ast.BinaryExpr) -> bool:
    matching = node.modifier.matching if node.modifier else None
    return matching is None or ("queue" in matching.labels) == (matching.type == ast.LabelModifierType.Include)


def _read_comparison(node: ast.BinaryExpr) -> Threshold:
    if node.modifier and node.modifier.return_bool:
        raise NotConvertibleError("A comparison with `bool` fires whether it is true or false. Remove `bool`.")
    operator = str(node.op)
    if (value := evaluate_constant(node.rhs)) is not None:
        return _build_threshold(read_series(node.lhs), operator, value)
    if (value := evaluate_constant(node.lhs)) is not None:
        return _build_threshold(read_series(node.rhs), _FLIPPED[operator], value)
    left, right = read_series(node.lhs), read_series(node.rhs)
    if (right.measure, "/", left.measure) in COMBINATIONS:
        left, right, operator = right, left, _FLIPPED[operator]
    return _build_threshold(combine(left, "/", right), operator, 1)


def _build_threshold(series: Series, operator: str, value: float) -> Threshold:
    if not require_finite(series.scale):
        raise NotConvertibleError("The metric is multiplied or divided by zero.")
    if series.measure == HEAD_TIMESTAMP:
        raise NotConvertibleError("A timestamp is supported only as `time() - timestamp`.")
    # Rounding removes the floating-point error of the division.
    level = require_finite(float(f"{(value - series.offset) / series.scale:.14g}"))
    unit = "flag" if series.measure == STALENESS else get_metric_unit(series.kind, series.measure)
    if unit == "flag" and series.function in {"avg_over_time", "predict_linear"}:
        raise NotConvertibleError(f"Warren has no equivalent of {series.function}() for a metric that is 0 or 1.")
    operator = _replace_equality(series, _FLIPPED[operator] if series.scale < 0 else operator, level, unit)
    is_above = operator.startswith(">")
    if series.extreme:
        if (series.extreme == "max") != is_above:
            raise NotConvertibleError(
                f"With {series.extreme}(), all objects must cross the threshold. Warren checks each one."
            )
        series = series.with_note(f"Warren fires one alert for each {series.kind} that crosses the threshold.")
    if unit in _WHOLE_UNITS:
        floor, ceiling = math.floor(level), math.ceil(level)
        level = {">": floor, ">=": ceiling - 1, "<": ceiling, "<=": floor + 1}[operator]
    elif operator.endswith("=") and level == 0:
        level = -NEARLY_ZERO if is_above else NEARLY_ZERO
        series = series.with_note(f"Warren treats values within {NEARLY_ZERO} of zero as zero.")
    elif operator.endswith("="):
        return Threshold(series, is_above, level, was_inclusive=True)
    if unit == "flag" and level != (0 if is_above else 1):
        raise NotConvertibleError("In Warren, this metric is 0 or 1, so it can't cross this threshold.")
    return Threshold(series, is_above, float(level))


def _replace_equality(series: Series, operator: str, level: float, unit: str) -> str:
    """Rewrite `==` and `!=` as inequalities, which is possible at a metric's lowest or highest value."""
    if operator not in {"==", "!="}:
        return operator
    if level == 0 and series.measure != "growth" and not series.predict_s:
        return "<=" if operator == "==" else ">"
    if level == 1 and unit == "flag" and series.measure != "partitioned":
        return ">=" if operator == "==" else "<"
    raise NotConvertibleError(f"A rule fires above or below a threshold. Replace {operator} with > or <.")
