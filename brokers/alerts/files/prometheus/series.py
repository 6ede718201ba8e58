"""Reduces one side of a PromQL comparison to a single Warren metric."""

import difflib
import re
from dataclasses import dataclass, replace
from typing import Final

import promql_parser as ast

from brokers.alerts.files.prometheus.labels import (
    DATA_LABELS,
    NODE_LABELS,
    SCOPE_LABELS,
    Matcher,
    list_scope_matchers,
    normalize_label,
    read_matchers,
)
from brokers.alerts.files.prometheus.metrics import COMBINATIONS, HEAD_TIMESTAMP, METRICS, ONLY_IF_ACTIVE, PER_NODE
from brokers.alerts.files.prometheus.promql import (
    NotConvertibleError,
    evaluate_constant,
    get_called_function,
    remove_parentheses,
    split_comparison,
)
from brokers.alerts.rules.compiled_rule import is_alertable_metric
from brokers.alerts.rules.document import can_sum, get_metric_unit
from brokers.metrics.series.metrics import Kind

NOT_A_THRESHOLD: Final = "The expression is not a comparison of one metric with a number."
# Each running node has one series with the value 1.
INFO_METRICS: Final = {"rabbitmq_identity_info", "rabbitmq_build_info"}
RATE_FUNCTIONS: Final = {"rate", "irate", "increase"}
_GAUGE_FUNCTIONS: Final = {"max_over_time", "min_over_time", "avg_over_time", "last_over_time", "predict_linear"}
BACKLOGS: Final = {"ready", "total"}
_RABBITMQ_TARGET: Final = re.compile(r"rabbit|rmq|:15692", re.IGNORECASE)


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
    # PromQL's `offset`.
    shift_s: float = 0
    # "max" or "min" if the expression picks one of several objects.
    extreme: str = ""
    is_grouped: bool = False
    # The objects are added up for each broker or for each vhost.
    sum_by: Kind | None = None
    # Prometheus's `up`, which is also 0 when no node responds.
    is_target: bool = False
    # A counter's function on a backlog, which Prometheus also counts as rising while it shrinks.
    is_gauge_rate: bool = False
    # Prometheus has no series for an idle object, for which Warren's value is 0.
    is_only_if_active: bool = False
    # The value that `or vector(n)` gives a missing series, in the Warren metric's unit.
    default: float | None = None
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
        return _read_samples(node)
    if isinstance(node, ast.Call):
        return _read_call(node)
    if isinstance(node, ast.AggregateExpr):
        return _read_aggregation(node)
    if join := split_identity_join(node):
        series = read_series(join[0])
        return replace(series, matchers=series.matchers | join[1])
    if isinstance(node, ast.BinaryExpr) and str(node.op) in {"+", "-", "*", "/"}:
        return _read_arithmetic(node)
    if isinstance(node, ast.BinaryExpr) and str(node.op) == "or":
        return _read_default(node)
    raise NotConvertibleError(NOT_A_THRESHOLD)


def _read_default(node: ast.BinaryExpr) -> Series:
    """Read `sum(x) or vector(0)`. If the left side had labels, Prometheus would always return both sides."""
    left, right = remove_parentheses(node.lhs), remove_parentheses(node.rhs)
    value = evaluate_constant(right.args[0]) if isinstance(right, ast.Call) and right.func.name == "vector" else None
    has_no_labels = isinstance(left, ast.AggregateExpr) and not left.modifier
    series = read_series(left)
    if value is None or not series.scale or not (has_no_labels or (node.modifier and node.modifier.matching)):
        raise NotConvertibleError(NOT_A_THRESHOLD)
    return replace(series, default=(value - series.offset) / series.scale)


def split_identity_join(node: ast.Expr) -> tuple[ast.Expr, frozenset[Matcher]] | None:
    """For `x * on(instance) rabbitmq_identity_info{…}`, which only adds labels, return `x` and the matchers."""
    if isinstance(node, ast.BinaryExpr) and str(node.op) == "*":
        for value, other in ((node.lhs, node.rhs), (node.rhs, node.lhs)):
            info = remove_parentheses(other)
            if isinstance(info, ast.AggregateExpr) and str(info.op) in {"max", "min", "avg", "group"}:
                info = remove_parentheses(info.expr)
            if isinstance(info, ast.VectorSelector) and info.name in INFO_METRICS:
                return value, read_matchers(info)
    return None


def _read_samples(node: ast.VectorSelector, *, as_rate: bool = False) -> Series:
    """Read a metric whose value is used directly or, with `as_rate`, by a function for counters."""
    series, name = read_selector(node), node.name or ""
    is_counter = name.endswith("_total") and series.measure.endswith("_rate")
    if is_counter and not as_rate:
        raise NotConvertibleError(f"{name} is a counter. Compare its rate() or increase().")
    if as_rate and not is_counter and series.measure not in BACKLOGS:
        raise NotConvertibleError(f"{name} is not a counter, so it has no rate.")
    return series


def read_selector(node: ast.VectorSelector) -> Series:
    """Return the Warren metric for a metric name and its matchers. For a counter, that is its rate."""
    name = node.name or ""
    if not name:
        raise NotConvertibleError("Write the metric's name before the braces.")
    if ":" in name:
        raise NotConvertibleError(f"{name} comes from a recording rule. Replace the name with that rule's expression.")
    shift_s = node.offset.total_seconds() if node.offset else 0
    if name == "up":
        return replace(_read_target(node), shift_s=shift_s)
    short = name.removeprefix("rabbitmq_").removeprefix("detailed_")
    if not name.startswith("rabbitmq_") and not (name.startswith("erlang_vm_") and name in METRICS):
        raise NotConvertibleError(f"Warren doesn't collect {name}.")
    if (metric := METRICS.get(short)) is None:
        hint = "".join(f" Did you mean rabbitmq_{near}?" for near in difflib.get_close_matches(short, METRICS, 1, 0.93))
        raise NotConvertibleError(f"Warren has no equivalent of {name}.{hint}")
    has_queues = "_detailed_" in name or any(item.name in DATA_LABELS for item in node.matchers.matchers)
    return Series(
        metric.kind,
        metric.measure,
        read_matchers(node),
        metric.scale,
        shift_s=shift_s,
        is_only_if_active=bool(ONLY_IF_ACTIVE.fullmatch(short)),
        notes=(metric.note,),
        unsummed_note=metric.unsummed_note,
        unscoped_note="" if has_queues else metric.unscoped_note,
    )


def _read_target(node: ast.VectorSelector) -> Series:
    matchers = read_matchers(node)
    values = (item.value for item in matchers if item.operator.startswith("="))
    if not any(all(map(_RABBITMQ_TARGET.search, value.split("|"))) for value in values):
        raise NotConvertibleError('Warren converts `up` only for RabbitMQ\'s targets, as in up{job="rabbitmq"}.')
    return Series(Kind.NODE, "running", matchers, is_target=True)


def _read_call(node: ast.Call) -> Series:
    name = node.func.name
    if name not in {*RATE_FUNCTIONS, *_GAUGE_FUNCTIONS, "deriv", "delta"}:
        raise NotConvertibleError(f"Warren has no equivalent of {name}().")
    samples = remove_parentheses(node.args[0])
    if not isinstance(samples, ast.MatrixSelector):
        raise NotConvertibleError("Subqueries are not supported.")
    series = _read_samples(samples.vector_selector, as_rate=name in RATE_FUNCTIONS)
    series = replace(series, function=name, window_s=samples.range.total_seconds())
    if name == "predict_linear":
        if (ahead_s := evaluate_constant(node.args[1])) is None:
            raise NotConvertibleError(NOT_A_THRESHOLD)
        return replace(series, predict_s=ahead_s)
    span_s = series.window_s if name in {"increase", "delta"} else 1
    if name in RATE_FUNCTIONS and series.measure in BACKLOGS:
        note = f"{name}() mistakes a shrinking backlog for a counter reset. Warren uses the net growth, like deriv()."
        return _convert_to_growth(replace(series.with_note(note), is_gauge_rate=True), span_s)
    if name in {"deriv", "delta"}:
        return _convert_to_growth(series, span_s)
    return replace(series, scale=series.scale * span_s)


def _convert_to_growth(series: Series, span_s: float) -> Series:
    """Return the change of a backlog in `span_s`, at its average growth over the series' window."""
    if series.measure not in BACKLOGS:
        raise NotConvertibleError("Warren tracks growth only for ready or total messages.")
    if series.measure == "ready":
        series = series.with_note("Warren's growth includes unacked messages.")
    return replace(series, measure="growth", function="deriv", scale=series.scale * span_s / 60, offset=0)


def _read_arithmetic(node: ast.BinaryExpr) -> Series:
    operator, left, right = str(node.op), evaluate_constant(node.lhs), evaluate_constant(node.rhs)
    if right is not None:
        return _apply_constant(read_series(node.lhs), operator, right)
    # `x / (y > 0)` only prevents a division by zero.
    second = (operator == "/" and split_comparison(node.rhs, ">", 0)) or node.rhs
    series, first = read_series(second), remove_parentheses(node.lhs)
    if left is not None and operator == "-":
        return _apply_constant(_apply_constant(series, "*", -1), "+", left)
    if left is not None and operator != "/":
        return _apply_constant(series, operator, left)
    is_age = operator == "-" and get_called_function(first) == "time"
    if is_age and series.measure == HEAD_TIMESTAMP and isinstance(remove_parentheses(node.rhs), ast.VectorSelector):
        return replace(series, measure="time_lag").with_note("Consumer lag also covers messages without a timestamp.")
    current = read_series(first)
    is_change = operator == "-" and series.shift_s > 0 and current == replace(series, shift_s=0)
    if is_change and series.function in {"", "avg_over_time"} and not series.extreme:
        return _convert_to_growth(replace(current, window_s=max(series.window_s, series.shift_s)), series.shift_s)
    return combine(current, operator, series)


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
    is_paired = not left.sum_by and (left.kind is Kind.NODE or not (left.is_grouped or right.is_grouped))
    same_objects = (left.kind, left.sum_by) == (right.kind, right.sum_by) and (
        is_paired or left.matchers == right.matchers
    )
    if not (same_range and same_objects) or left.extreme or right.extreme or right.shift_s:
        raise NotConvertibleError("The two metrics can cover different objects or time ranges.")
    is_plain_sum = left.scale == right.scale and left.function in {"", *RATE_FUNCTIONS}
    has_default = left.default is not None or right.default is not None
    if has_default or left.offset or right.offset or right.scale <= 0 or (operator == "+" and not is_plain_sum):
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
    if operator in {"sum", "count"} and (nodes := _read_running_nodes(inner)):
        labels = _list_grouping_labels(node, Kind.NODE)
        if labels & NODE_LABELS or any(label.endswith("_version") for label in labels):
            raise NotConvertibleError("Warren counts running nodes only for a whole cluster.")
        return _sum_objects(nodes, labels)
    if operator not in {"sum", "max", "min", "avg"}:
        raise NotConvertibleError(f"Warren has no equivalent of {operator}().")
    series = read_series(inner)
    labels = _list_grouping_labels(node, series.kind)
    if unknown := sorted((labels & DATA_LABELS) - SCOPE_LABELS[series.kind].keys()):
        raise NotConvertibleError(f"Warren can't group this metric by {unknown[0]}.")
    if series.extreme or series.scale <= 0 or series.default is not None:
        raise NotConvertibleError(NOT_A_THRESHOLD)
    # A label that has one value divides the result in the same way as grouping by it.
    labels |= {item.label for item in series.matchers if item.operator == "="}
    if operator == "sum":
        series = _drop_unsummed_note(series, node, labels)
    if not series.sum_by and labels & (NODE_LABELS if series.kind is Kind.NODE else {series.kind.value}):
        if series.kind is not Kind.NODE and "vhost" not in labels:
            series = series.with_note(f"Warren checks same-named {series.kind}s in different vhosts separately.")
        return replace(series, is_grouped=True, unscoped_note="")
    if operator == "avg":
        raise NotConvertibleError("Warren has no average across queues or nodes. Use sum(), max() or min().")
    return _sum_objects(series, labels) if operator == "sum" else replace(series, extreme=operator)


def _read_running_nodes(node: ast.Expr) -> Series | None:
    """Return `running` if the expression has one series for each running node."""
    if isinstance(node, ast.VectorSelector) and node.name in INFO_METRICS and not node.offset:
        return Series(Kind.NODE, "running", read_matchers(node))
    flag = split_comparison(node, "==", 1)
    if isinstance(flag, ast.VectorSelector) and (series := read_selector(flag)).measure == "running":
        return replace(series, is_target=False) if series.scale == 1 else None
    return None


def _list_grouping_labels(node: ast.AggregateExpr, kind: Kind) -> set[str]:
    labels = set(map(normalize_label, node.modifier.labels)) if node.modifier else set()
    if node.modifier and node.modifier.type == ast.AggModifierType.Without:
        instance = () if labels & NODE_LABELS else ("instance",)
        object_labels = SCOPE_LABELS[kind].keys() & DATA_LABELS
        return {"job", *instance, *object_labels} - labels
    return labels


def _drop_unsummed_note(series: Series, node: ast.AggregateExpr, labels: set[str]) -> Series:
    is_split = labels & NODE_LABELS or (node.modifier and node.modifier.type == ast.AggModifierType.Without)
    return series if is_split else replace(series, unsummed_note="")


def _sum_objects(series: Series, labels: set[str]) -> Series:
    """Return the sum of `series` for each vhost or broker."""
    kind, measure, filters = series.kind, series.measure, list_scope_matchers(series.kind, series.matchers)
    has_one_vhost = any(item[:2] == ("vhost", "=") for item in filters)
    is_per_vhost = "vhost" in labels and not has_one_vhost and series.sum_by is not Kind.BROKER
    sum_by = Kind.VHOST if is_per_vhost else Kind.BROKER
    if sum_by is Kind.VHOST and (names := [item for item in filters if item.label != "vhost"]):
        raise NotConvertibleError(f"Warren can't add up {names[0]} for each vhost. Select one vhost.")
    is_linear = not series.offset and series.function not in {"max_over_time", "min_over_time"}
    is_additive = get_metric_unit(kind, measure) != "ratio" and (measure != "running" or series.scale == 1)
    has_total = is_alertable_metric(sum_by, measure) or (sum_by is Kind.BROKER and can_sum(kind, measure))
    if not (is_linear and is_additive and has_total):
        raise NotConvertibleError(f"Warren has no such total of {measure}. Remove sum() to check each {kind}.")
    if labels & NODE_LABELS:
        series = series.with_note(PER_NODE)
    elif not any("cluster" in label for label in labels):
        series = series.with_note("Warren checks each cluster's total separately.")
    series = replace(series, is_grouped=True, unscoped_note="")
    if measure == "running" and not filters:
        return replace(series, kind=Kind.BROKER, measure="nodes_running")
    return series if kind is Kind.BROKER else replace(series, sum_by=sum_by)
