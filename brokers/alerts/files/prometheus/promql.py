"""Parses PromQL with `promql-parser`, within the limits that keep the parser from crashing."""

import json
import math
import operator
import re
from collections.abc import Callable, Mapping
from typing import Final

import promql_parser as ast

from brokers.alerts.files.prometheus.sources import RENDER_FIRST

LONGEST: Final = 10_000
# The parser recurses in native code. With a 512 KB stack, 400 operators end the process.
MOST_OPERATORS: Final = 150
_OPERATOR: Final = re.compile(r"[-+*/%^(\[<>]|[=!]=|(?<![a-z_])(?:and|or|unless|atan2)\b", re.IGNORECASE)
_STRING_OR_COMMENT: Final = re.compile(r""""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|`[^`]*`|#[^\r\n]*""")
_PLACEHOLDER: Final = re.compile(r"\{\{[^{}]*\}\}|\$\{\w+\}")
# Replaces a template's placeholder. It is harmless in a matcher that is dropped, such as Bitnami's `service`.
UNRENDERED: Final = "‹template›"
UNRENDERED_REASON: Final = f"The rule has a template placeholder. {RENDER_FIRST}"
SHIFTED_REASON: Final = "Warren supports `offset` only for a backlog's growth, as in `x - x offset 5m`, and not `@`."
# By a part of the parser's error message.
_REPAIRS: Final = {
    "quoted string": "A closing quote is missing.",
    "braces": 'Write label matchers like {queue="orders", vhost="shop"}.',
    "label matching": 'Put quotes around label values, as in {queue="orders"}.',
    "parenthesis": "The parentheses don't match.",
    "expected type matrix": "The function requires a range, as in rate(x[5m]).",
    "instant vector types": "A range such as [5m] requires a function, such as rate() or avg_over_time().",
    "illegal regex": "A label matcher has an invalid regular expression.",
}
_ARITHMETIC: Final[Mapping[str, Callable[[float, float], float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": math.fmod,
    "^": math.pow,
}


class NotConvertibleError(Exception):
    """Warren has no rule with the same meaning. The message gives the reason."""


def parse_expression(text: str) -> ast.Expr:
    """Parse an expression. Raises NotConvertibleError."""
    if len(text) > LONGEST:
        raise NotConvertibleError(f"The expression is longer than {LONGEST:,} characters.")
    text = _STRING_OR_COMMENT.sub(_normalize_token, _PLACEHOLDER.sub(UNRENDERED, text))
    if len(_OPERATOR.findall(text)) > MOST_OPERATORS:
        raise NotConvertibleError(f"The expression has more than {MOST_OPERATORS} operators and parentheses.")
    if UNRENDERED in _STRING_OR_COMMENT.sub("", text):
        raise NotConvertibleError(UNRENDERED_REASON)
    try:
        expression = ast.parse(text)
        ast.walk(expression, _check_times)
    except BaseException as error:
        # A Rust panic, as for the range [1e30], is not an Exception, and its class can't be imported.
        if not isinstance(error, ValueError | OverflowError) and type(error).__name__ != "PanicException":
            raise
        raise NotConvertibleError(f"Invalid PromQL. {_suggest_repair(str(error))}") from None
    return expression


def _suggest_repair(parser_error: str) -> str:
    if function := re.search(r"unknown function with name '(\w{1,80})'", parser_error):
        return f"There is no function {function[1]}()."
    repairs = (repair for sign, repair in _REPAIRS.items() if sign in parser_error)
    return next(repairs, "Check the expression with `promtool check rules`.")


def _check_times(node: ast.Expr) -> None:
    """Refuse fixed and very distant times. Reading a time that Python can't represent raises an error too."""
    if isinstance(node, ast.MatrixSelector):
        if node.range.days > 366:
            raise NotConvertibleError("The range is longer than a year.")
        node = node.vector_selector
    if isinstance(node, ast.VectorSelector) and (node.at or (node.offset and node.offset.days > 366)):
        raise NotConvertibleError(SHIFTED_REASON)


def _normalize_token(match: re.Match[str]) -> str:
    """Remove a comment, and requote a raw string, in which the parser would interpret backslashes."""
    token = match[0]
    return {"#": " ", "`": json.dumps(token[1:-1], ensure_ascii=False)}.get(token[0], token)


def remove_parentheses(node: ast.Expr) -> ast.Expr:
    while isinstance(node, ast.ParenExpr):
        node = node.expr
    return node


def split_comparison(node: ast.Expr, operator: str, value: float) -> ast.Expr | None:
    """Return `x` if the expression is the filter `x OPERATOR value`."""
    node = remove_parentheses(node)
    if not isinstance(node, ast.BinaryExpr) or (node.modifier and node.modifier.return_bool):
        return None
    return remove_parentheses(node.lhs) if str(node.op) == operator and evaluate_constant(node.rhs) == value else None


def get_called_function(node: ast.Expr) -> str:
    return node.func.name if isinstance(node, ast.Call) else ""


def evaluate_constant(node: ast.Expr) -> float | None:
    """Return the value of arithmetic on numbers, or None if the expression has anything else."""
    node = remove_parentheses(node)
    if isinstance(node, ast.NumberLiteral):
        return require_finite(node.val)
    if isinstance(node, ast.UnaryExpr):
        value = evaluate_constant(node.expr)
        return None if value is None else -value
    if not isinstance(node, ast.BinaryExpr) or str(node.op) not in _ARITHMETIC:
        return None
    left, right = evaluate_constant(node.lhs), evaluate_constant(node.rhs)
    if left is None or right is None:
        return None
    try:
        value = _ARITHMETIC[str(node.op)](left, right)
    except ArithmeticError, ValueError:
        value = math.nan
    return require_finite(value)


def require_finite(value: float) -> float:
    if not math.isfinite(value):
        raise NotConvertibleError("The threshold is not a finite number.")
    return value
