"""Reduces one side of a PromQL comparison to a single Warren metric."""

from __future__ import annotations

import difflib
from dataclasses import dataclass, replace
from typing import Final

import promql_parser as ast

from brokers.alerts.compiled_rule import is_alertable_metric
from brokers.alerts.prometheus.labels import (
    DATA_LABELS,
    NODE_LABELS,
    SCOPE_LABELS,
    Matcher,
    normalize_label,
    read_matchers,
)
from brokers.alerts.prometheus.metrics import COMBINATIONS, HEAD_TIMESTAMP, METRICS, PER_NODE
from brokers.alerts.prometheus.promql import NotConvertibleError, evaluate_constant, remove_parentheses
from brokers.series.metrics import Kind

NOT_A_THRESHOLD: Final = "The expression is not a comparison of one metric with a number."
# Each running node has one series with the value 1.
_INFO_METRICS: Final = {"rabbitmq_identity_info", "rabbitmq_build_info"}
RATE_FUNCTIONS: Final = {"rate", "irate", "increase"}
_GAUGE_FUNCTIONS: Final = {"max_over_time", "min_over_time", "avg_over_time", "last_over_time", "predict_linear"}


@dataclass(frozen=True, slots=True)
class Series:
    """An expression whose value is `scale` × a Warren metric + `offset`."""

    kind: Kind
    measure: str
    matchers: frozenset[Matcher]
    scale: float = 1
    offset: float = 0
    # The function that is applied to a range, such as `rate`, and the length of that range.
    function: str = ""
    window_s: float = 0
    predict_s: float = 0
    # "max" or "min" if the expression picks one of several objects.
    extreme: str = ""
    is_grouped: bool = False
    notes: tuple[str, ...] = ()
    # See `Metric`.
    unsummed_note: str = ""
    unscoped_note: str = ""

    def with_note(self, note: str) -> Series:
        return replace(self, notes=(*self.notes, note))


def read_series(node: ast.Expr) -> Series:
    """Return the Warren metric that an expression computes. Raises NotConvertibleError."""
    node = remove_parentheses(node)
    if isinstance(node, ast.VectorSelector):
        return _read_selector(node)
    if isinstance(node, ast.Call):
        return _read_call(node)
    if isinstance(node, ast.AggregateExpr):
        return _read_aggregation(node)
    if join := split_identity_join(node):
        series = read_series(join[0])
        return replace(series, matchers=series.matchers | join[1])
    if isinstance(node, ast.BinaryExpr) and str(node.op) in {"+", "-", "*", "/"}:
        return _read_arithmetic(node)
    raise NotConvertibleError(NOT_A_THRESHOLD)


def split_identity_join(node: ast.Expr) -> tuple[ast.Expr, frozenset[Matcher]] | None:
    """For `x * on(instance) rabbitmq_identity_info{…}`, which only adds labels, return `x` and the matchers."""
    if isinstance(node, ast.BinaryExpr) and str(node.op) == "*":
        for value, other in ((node.lhs, node.rhs), (node.rhs, node.lhs)):
            info = remove_parentheses(other)
            if isinstance(info, ast.AggregateExpr) and str(info.op) in {"max", "min", "avg", "group"}:
                info = remove_parentheses(info.expr)
            if isinstance(info, ast.VectorSelector) and info.name in _INFO_METRICS:
                return value, read_matchers(info)
    return None


def _read_selector(node: ast.VectorSelector, *, as_rate: bool = False) -> Series:
    name = node.name or ""
    if not name:
        raise NotConvertibleError("Write the metric's name before the braces.")
    if ":" in name:
        raise NotConvertibleError(f"{name} comes from a recording rule. Replace the name with that rule's expression.")
    if not name.startswith("rabbitmq_"):
        raise NotConvertibleError(f"Warren doesn't collect {name}.")
    short = name.removeprefix("rabbitmq_").removeprefix("detailed_")
    if (metric := METRICS.get(short)) is None:
        hint = "".join(f" Did you mean rabbitmq_{near}?" for near in difflib.get_close_matches(short, METRICS, 1, 0.93))
        raise NotConvertibleError(f"Warren has no equivalent of {name}.{hint}")
    is_counter = name.endswith("_total") and metric.measure.endswith("_rate")
    if is_counter and not as_rate:
        raise NotConvertibleError(f"{name} is a counter. Compare its rate() or increase().")
    if as_rate and not is_counter:
        raise NotConvertibleError(f"{name} is not a counter, so it has no rate. For a growing backlog, use deriv().")
    has_queues = "_detailed_" in name or any(item.name in DATA_LABELS for item in node.matchers.matchers)
    return Series(
        metric.kind,
        metric.measure,
        read_matchers(node),
        metric.scale,
        notes=(metric.note,),
        unsummed_note=metric.unsummed_note,
        unscoped_note="" if has_queues else metric.unscoped_note,
    )


def _read_call(node: ast.Call) -> Series:
    name = node.func.name
    if name not in {*RATE_FUNCTIONS, *_GAUGE_FUNCTIONS, "deriv", "delta"}:
        raise NotConvertibleError(f"Warren has no equivalent of {name}().")
    samples = remove_parentheses(node.args[0])
    if not isinstance(samples, ast.MatrixSelector):
        raise NotConvertibleError("Subqueries are not supported.")
    series = _read_selector(samples.vector_selector, as_rate=name in RATE_FUNCTIONS)
    series = replace(series, function=name, window_s=samples.range.total_seconds())
    if name == "increase":
        return replace(series, scale=series.window_s)
    if name == "predict_linear":
        if (ahead_s := evaluate_constant(node.args[1])) is None:
            raise NotConvertibleError(NOT_A_THRESHOLD)
        return replace(series, predict_s=ahead_s)
    if name in {"deriv", "delta"}:
        if series.measure not in {"ready", "total"}:
            raise NotConvertibleError(f"{name}() is supported only for ready or total messages.")
        if series.measure == "ready":
            series = series.with_note("Warren's growth includes unacked messages.")
        return replace(series, measure="growth", scale=(series.window_s if name == "delta" else 1) / 60)
    return series


def _read_arithmetic(node: ast.BinaryExpr) -> Series:
    operator, left, right = str(node.op), evaluate_constant(node.lhs), evaluate_constant(node.rhs)
    if right is not None:
        return _apply_constant(read_series(node.lhs), operator, right)
    series, first = read_series(node.rhs), remove_parentheses(node.lhs)
    if left is not None and operator == "-":
        return _apply_constant(_apply_constant(series, "*", -1), "+", left)
    if left is not None and operator != "/":
        return _apply_constant(series, operator, left)
    is_age = operator == "-" and isinstance(first, ast.Call) and first.func.name == "time"
    if is_age and series.measure == HEAD_TIMESTAMP and isinstance(remove_parentheses(node.rhs), ast.VectorSelector):
        return replace(series, measure="time_lag").with_note("Consumer lag also covers messages without a timestamp.")
    return combine(read_series(first), operator, series)


def _apply_constant(series: Series, operator: str, value: float) -> Series:
    if operator in {"+", "-"}:
        return replace(series, offset=series.offset + (value if operator == "+" else -value))
    factor = 1 / value if operator == "/" and value else value
    return replace(series, scale=series.scale * factor, offset=series.offset * factor)


def combine(left: Series, operator: str, right: Series) -> Series:
    """Return the Warren metric that is the sum or ratio of two others. Raises NotConvertibleError."""
    measure = COMBINATIONS.get((left.measure, operator, right.measure))
    if measure is None:
        raise NotConvertibleError(f"Warren has no metric that combines {left.measure} and {right.measure} in this way.")
    # A limit is constant, so its range makes no difference.
    same_range = (left.function, left.window_s) == (right.function, right.window_s) or right.measure.endswith("_limit")
    same_objects = left.kind is right.kind and (
        left.matchers == right.matchers or left.kind is Kind.NODE or not (left.is_grouped or right.is_grouped)
    )
    if not (same_range and same_objects) or left.extreme or right.extreme:
        raise NotConvertibleError("The two metrics can cover different objects or time ranges.")
    is_plain_sum = left.scale == right.scale and left.function in {"", *RATE_FUNCTIONS}
    if left.offset or right.offset or right.scale <= 0 or (operator == "+" and not is_plain_sum):
        raise NotConvertibleError(NOT_A_THRESHOLD)
    if measure == "total":
        left = left.with_note("Warren's total includes messages that are waiting to be retried or dead-lettered.")
    return replace(
        left,
        measure=measure,
        matchers=left.matchers | right.matchers,
        scale=left.scale / right.scale if operator == "/" else left.scale,
        notes=left.notes + right.notes,
    )


def _read_aggregation(node: ast.AggregateExpr) -> Series:
    operator, inner = str(node.op), remove_parentheses(node.expr)
    if isinstance(inner, ast.VectorSelector) and inner.name in _INFO_METRICS and operator in {"sum", "count"}:
        labels = _list_grouping_labels(node, Kind.NODE)
        if labels & NODE_LABELS or any(label.endswith("_version") for label in labels):
            raise NotConvertibleError("Warren counts running nodes only for a whole cluster.")
        return _sum_objects(Series(Kind.NODE, "running", read_matchers(inner)), labels)
    if operator not in {"sum", "max", "min", "avg"}:
        raise NotConvertibleError(f"Warren has no equivalent of {operator}().")
    series = read_series(inner)
    labels = _list_grouping_labels(node, series.kind)
    if unknown := sorted((labels & DATA_LABELS) - SCOPE_LABELS[series.kind].keys()):
        raise NotConvertibleError(f"Warren can't group this metric by {unknown[0]}.")
    if series.extreme or series.scale <= 0:
        raise NotConvertibleError(NOT_A_THRESHOLD)
    # A label that has one value divides the result in the same way as grouping by it.
    labels |= {item.label for item in series.matchers if item.operator == "="}
    if operator == "sum":
        series = _drop_unsummed_note(series, node, labels)
    if labels & (NODE_LABELS if series.kind is Kind.NODE else {series.kind.value}):
        if series.kind is not Kind.NODE and "vhost" not in labels:
            series = series.with_note(f"Warren checks same-named {series.kind}s in different vhosts separately.")
        return replace(series, is_grouped=True, unscoped_note="")
    if operator == "avg":
        raise NotConvertibleError("Warren has no average across queues or nodes. Use sum(), max() or min().")
    return _sum_objects(series, labels) if operator == "sum" else replace(series, extreme=operator)


def _list_grouping_labels(node: ast.AggregateExpr, kind: Kind) -> set[str]:
    labels = set(map(normalize_label, node.modifier.labels)) if node.modifier else set()
    if node.modifier and node.modifier.type == ast.AggModifierType.Without:
        return {
            "job",
            *(() if labels & NODE_LABELS else ("instance",)),
            *(SCOPE_LABELS[kind].keys() & DATA_LABELS),
        } - labels
    return labels


def _drop_unsummed_note(series: Series, node: ast.AggregateExpr, labels: set[str]) -> Series:
    is_split = labels & NODE_LABELS or (node.modifier and node.modifier.type == ast.AggModifierType.Without)
    return series if is_split else replace(series, unsummed_note="")


def _sum_objects(series: Series, labels: set[str]) -> Series:
    """Return the vhost or broker metric that is the sum of `series`."""
    kind = Kind.VHOST if "vhost" in labels else Kind.BROKER
    measure = "nodes_running" if series.measure == "running" else series.measure
    for item in sorted(series.matchers):
        if item.label in SCOPE_LABELS[series.kind].keys() - SCOPE_LABELS[kind].keys():
            raise NotConvertibleError(
                f"Warren can't add up the matches of {item}. To check each, add `by ({item.label})`."
            )
    is_additive = not series.offset and series.function not in {"max_over_time", "min_over_time"}
    if not is_additive or measure == "redeliver_ratio" or not is_alertable_metric(kind, measure):
        raise NotConvertibleError(
            f"Warren has no such total of {series.measure}. Remove sum() to check each {series.kind}."
        )
    if labels & NODE_LABELS:
        series = series.with_note(PER_NODE)
    elif not any("cluster" in label for label in labels):
        series = series.with_note("Warren checks each cluster's total separately.")
    if (series.kind, measure) == (Kind.QUEUE, "publish_rate"):
        series = series.with_note("Warren counts each published message once, however many queues it reaches.")
    return replace(series, kind=kind, measure=measure, is_grouped=True, unscoped_note="")
