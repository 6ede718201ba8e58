"""Which queues match, in what order, and which of them a page shows. Pure; vectorised over all rows."""

from __future__ import annotations

import time
from typing import Any

import numpy as np
import re2
from numpy.typing import NDArray

from dashboard.lists.queues.columns import COLUMNS
from dashboard.lists.queues.query import QueuesQuery
from dashboard.lists.selection import Selection, in_order
from dashboard.queries.queues.arrays import Flags, Indices, Rows, TextColumn
from dashboard.queries.queues.states import in_state

# RE2 takes time in proportion to a name's length, times its expression's size: the product may still be large.
_EXPRESSION_LONGEST = 250
_EXPRESSION_MEMORY = 1 << 20
_EXPRESSION_SECONDS = 0.25


class ExpressionError(Exception):
    """An expression can't be used; its text is the sentence for the person."""


def select(rows: Rows, query: QueuesQuery) -> Selection:
    """Filter and order."""
    kept = np.ones(len(rows), dtype=np.bool_)
    error = ""
    if query.name:
        try:
            kept &= match_names(rows.text("name"), query.name, expression=query.regex)
        except ExpressionError as refusal:
            error = str(refusal)
    for name in ("vhost", "type"):
        value = getattr(query, name)
        if value:
            kept &= rows.text(name).where(value.__eq__)
    if query.state:
        kept &= in_state(rows, query.state)
    quick = quick_flags(rows)
    counts = {"all": int(kept.sum()), **{name: int((kept & flags).sum()) for name, flags in quick.items()}}
    counts["named"] = int((kept & rows.flag("named")).sum())
    for name, flags in quick.items():
        if getattr(query, name):
            kept &= flags
    return Selection(ordered(rows, np.flatnonzero(kept), query), counts, error)


def quick_flags(rows: Rows) -> dict[str, Flags]:
    """Return the quick filters. A figure that is unknown passes none: nothing is claimed that is not known."""
    letters = rows.flag("dead") | rows.flag("named")
    backlog = (rows.figure("ready") > 0) & ~rows.text("type").where("stream".__eq__)
    alone = rows.figure("consumers") == 0
    return {
        "backlog": backlog,
        "no_consumers": alone,
        "lacks_consumer": backlog & alone & ~letters & ~rows.flag("waits"),
        "dlq": letters,
    }


def match_names(names: TextColumn, search: str, *, expression: bool) -> Flags:
    """Tell which names contain a text, or match an expression, whatever their case. Raises ExpressionError."""
    if not expression:
        folded = search.casefold()
        return names.where(lambda name: folded in name.casefold())
    pattern = compile_expression(search)
    ends = time.monotonic() + _EXPRESSION_SECONDS
    tested = 0

    def test(name: str) -> bool:
        nonlocal tested
        tested += 1
        if tested % 32 == 0 and time.monotonic() > ends:
            raise ExpressionError(f"This regular expression is too slow for {len(names.values):,} queue names.")
        return pattern.search(name) is not None

    return names.where(test)


def compile_expression(text: str) -> re2._Regexp:
    """Compile an expression in RE2's language, without case. Raises ExpressionError with a sentence."""
    if len(text) > _EXPRESSION_LONGEST:
        raise ExpressionError(f"A regular expression can have at most {_EXPRESSION_LONGEST} characters.")
    options = re2.Options()
    options.case_sensitive = False
    options.log_errors = False
    options.max_mem = _EXPRESSION_MEMORY
    try:
        return re2.compile(text, options)
    except re2.error as error:
        what = error.args[0] if error.args else ""
        what = what.decode("utf-8", "replace") if isinstance(what, bytes) else str(what)
        raise ExpressionError(f"Invalid regular expression: {_in_words(what)}.") from error


def _in_words(what: str) -> str:
    kind, _, where = what.partition(": ")
    explanations = {
        "missing )": "missing closing parenthesis",
        "unexpected )": "unmatched closing parenthesis",
        "missing ]": f"missing closing bracket in {where}",
        "no argument for repetition operator": f"nothing to repeat before {where}",
        "bad repetition operator": f"invalid repetition {where}",
        "invalid perl operator": f"{where} is not supported (no lookahead or lookbehind)",
        "invalid escape sequence": f"{where} is not supported"
        + (" (no backreferences)" if where[1:].isdigit() else ""),
        "invalid repetition size": f"the repeat count {where} is too large",
        "trailing \\": "trailing backslash",
    }
    return explanations.get(kind, what)


def ordered(rows: Rows, kept: Indices, query: QueuesQuery) -> Indices:
    """Return the rows in the order asked for; equal ones by name, vhost, broker."""
    order = COLUMNS[query.sort_key].order
    primary = np.zeros(len(kept)) if order is None else order(rows)[kept]
    ties: list[NDArray[Any]] = [rows.part[kept], rows.text("vhost").codes[kept], rows.text("name").codes[kept]]
    if query.sort_key == "state":
        ready = rows.figure("ready")[kept]
        ties.append(np.where(np.isnan(ready), np.inf, -ready))
    return kept[in_order(primary, ties, descending=query.descending)]
