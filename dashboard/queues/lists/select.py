"""Filters and sorts the queue list with vectorized operations."""

from typing import Any

import numpy as np
import re2
from numpy.typing import NDArray

from brokers.core import clock
from brokers.core.arrays import Flags
from brokers.registry.selection import NameSelection
from brokers.teams.document import NO_TEAM
from dashboard.common.lists.selection import Selection, compute_sort_order
from dashboard.common.queues.arrays import Indices, QueueRows, TextColumn
from dashboard.common.queues.owners import get_owner_column
from dashboard.common.queues.state_names import State
from dashboard.common.queues.states import flag_queues_in_state, get_state_rank, get_state_ranks
from dashboard.queues.lists.columns import COLUMNS
from dashboard.queues.lists.query import LONGEST_PATTERNS, QueuesQuery

# RE2's run time is proportional to name length times pattern size, which can still be large.
_EXPRESSION_LONGEST = 250
_EXPRESSION_MEMORY = 1 << 20
_EXPRESSION_SECONDS = 0.25
_FEWEST_COLLAPSED = 3
# The list keeps its rows before the first rates arrive, and while the broker is down.
_QUIET_RANKS = [get_state_rank(state) or 0 for state in (State.IDLE, State.NEW, State.STALE)]
_TOO_LONG = f"A list of names can have at most {LONGEST_PATTERNS:,} characters. Use * to match many names."


class ExpressionError(Exception):
    """A regular expression is invalid or too slow. The message is shown to the user."""


def filter_and_sort_queues(rows: QueueRows, query: QueuesQuery) -> Selection:
    kept = np.ones(len(rows), dtype=np.bool_)
    error = ""
    if query.name:
        try:
            kept &= build_name_search_mask(rows.get_text_column("name"), query)
        except ExpressionError as refusal:
            error = str(refusal)
    too_long = [name for name in ("include", "exclude") if len(getattr(query, name)) > LONGEST_PATTERNS]
    if not (selection := query.selection).is_everything or too_long:
        kept &= False if too_long else rows.build_selection_mask(selection)
    for name in ("vhost", "type"):
        value = getattr(query, name)
        if value:
            kept &= rows.get_text_column(name).build_mask_of_matching_rows(value.__eq__)
    if query.owner:
        owners = get_owner_column(rows)
        kept &= owners.codes < 0 if query.owner == NO_TEAM else owners.build_mask_of_matching_rows(query.owner.__eq__)
    if query.state:
        kept &= flag_queues_in_state(rows, query.state)
    quick = build_quick_filter_masks(rows)
    counts = {"all": int(kept.sum()), **{name: int((kept & flags).sum()) for name, flags in quick.items()}}
    counts["named"] = int((kept & rows.get_boolean_column("named")).sum())
    for name, flags in quick.items():
        if getattr(query, name):
            kept &= flags
    ordered = sort_queues(rows, np.flatnonzero(kept), query)
    collapsed = {} if query.has_filters else _group_idle_helpers(rows, kept)
    return Selection(ordered, counts, error, dict.fromkeys(too_long, _TOO_LONG), collapsed)


def _group_idle_helpers(rows: QueueRows, kept: Flags) -> dict[str, Indices]:
    """Group a library's idle helper queues by pattern, unless that would save little or leave the list empty."""
    helpers = rows.get_text_column("helper")
    is_idle = kept & np.isin(get_state_ranks(rows), _QUIET_RANKS) & (rows.get_metric("total") == 0)
    groups = {pattern: np.flatnonzero(is_idle & (helpers.codes == code)) for code, pattern in enumerate(helpers.values)}
    groups = {pattern: group for pattern, group in groups.items() if len(group) >= _FEWEST_COLLAPSED}
    return groups if sum(map(len, groups.values())) < kept.sum() else {}


def build_quick_filter_masks(rows: QueueRows) -> dict[str, Flags]:
    """Return each quick filter's mask. A queue doesn't match if the metric that the filter tests is unknown."""
    messages = rows.get_boolean_column("dead") | rows.get_boolean_column("named")
    is_stream = rows.get_text_column("type").build_mask_of_matching_rows("stream".__eq__)
    backlog = (rows.get_metric("ready") > 0) & ~is_stream
    alone = rows.get_metric("consumers") == 0
    return {
        "backlog": backlog,
        "has_messages": backlog | (rows.get_metric("collected") > 0),
        "no_consumers": alone,
        "lacks_consumer": backlog & alone & ~messages & ~rows.get_boolean_column("waits"),
        "dlq": messages,
    }


def build_name_search_mask(names: TextColumn, query: QueuesQuery) -> Flags:
    """Return a mask of the names that contain a text, or match it as a glob or regex, ignoring case.

    Raises ExpressionError if the regex is invalid or too slow.
    """
    if not query.regex:
        text = (query.name if query.is_literal else query.name.strip()).casefold()
        if query.is_literal or not any(char in text for char in "*?["):
            return names.build_mask_of_matching_rows(lambda name: text in name.casefold())
        matches_glob = NameSelection((text,)).build_name_matcher()
        return names.build_mask_of_matching_rows(lambda name: text in name.casefold() or matches_glob(name.casefold()))
    pattern = compile_regex(query.name)
    ends = clock.monotonic() + _EXPRESSION_SECONDS
    tested = 0

    def matches_regex(name: str) -> bool:
        nonlocal tested
        tested += 1
        if tested % 32 == 0 and clock.monotonic() > ends:
            raise ExpressionError(f"This regular expression is too slow for {len(names.values):,} queue names.")
        return pattern.search(name) is not None

    return names.build_mask_of_matching_rows(matches_regex)


def compile_regex(text: str) -> re2._Regexp:
    """Compile a case-insensitive RE2 regular expression. Raises ExpressionError if it is invalid."""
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
        raise ExpressionError(f"Invalid regular expression: {_explain_re2_error(what)}.") from error


def _explain_re2_error(what: str) -> str:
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


def sort_queues(rows: QueueRows, kept: Indices, query: QueuesQuery) -> Indices:
    """Return the row indices in the requested order. Ties are sorted by name, vhost and broker."""
    order = COLUMNS[query.sort_key].order
    primary = np.zeros(len(kept)) if order is None else order(rows)[kept]
    ties: list[NDArray[Any]] = [
        rows.part[kept],
        rows.get_text_column("vhost").codes[kept],
        rows.get_text_column("name").codes[kept],
    ]
    if query.sort_key == "state":
        ready = rows.get_metric("ready")[kept]
        ties.append(np.where(np.isnan(ready), np.inf, -ready))
    return kept[compute_sort_order(primary, ties, descending=query.is_descending)]
