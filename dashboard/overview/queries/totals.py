"""Computes totals across brokers for clients that subscribe to the `fleet` topic of live updates.

Only clients of the live protocol use this topic.
"""

import datetime as dt
import math
from collections.abc import Iterable, Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.core.clock import MINUTE_MS
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.metrics.current_values import get_metric_column
from brokers.status.dead_letters import DeadLetters
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells
from dashboard.overview.queries.broker_rows import count_dead_letters
from dashboard.overview.queries.headline_values import sum_broker_totals
from dashboard.overview.queries.page import Overview


def build_live_overview_values(page: Overview, zone: dt.tzinfo) -> Cells:
    """Return the Overview page's live-updating values, plus totals across all brokers."""
    cells = page.cells | build_live_totals(page.counted, zone)
    parts = [format_quantity(len(page.rows), "broker")]
    if nodes := sum(len(facts.nodes) for facts in page.counted):
        parts.append(format_quantity(nodes, "node"))
    if queues := [count for facts in page.counted if not math.isnan(count := facts.get_metric_total("queues"))]:
        parts.append(format_quantity(sum(queues), "queue"))
    cells["page.summary"] = Cell(text=f"{', '.join(parts)}. {cells['page.answered'].text}")
    for facts in page.problems.facts:
        times, published = facts.get_sparkline("publish_rate")
        acked = facts.get_sparkline("ack_rate")[1]
        cells[f"b.{facts.id}.flow.spark"] = cell_builders.build_sparkline_cell(
            published, times, second=acked, area=False
        )
    return cells


def build_live_totals(all_facts: Sequence[VisibleBrokerState], zone: dt.tzinfo) -> Cells:
    """Return totals across brokers. Brokers without current data are left out and mentioned in a note."""
    fresh = [facts for facts in all_facts if facts.has_fresh_data]
    seen_whole = [facts for facts in fresh if facts.sees_all_vhosts]
    left_out = [facts.name for facts in all_facts if not facts.has_fresh_data]
    none = "No broker is reporting data." if all_facts else "No broker has been added yet."
    cells: Cells = {}
    sums = {name: sum_broker_totals(fresh, name) for name in ("ready", "unacked", "publish_rate", "ack_rate")}

    def explain_unknown_sum(name: str) -> str:
        counted = seen_whole if name == "connections" else fresh
        missing = next((facts for facts in counted if math.isnan(facts.get_metric_total(name))), None)
        return none if missing is None else cell_builders.explain_why_total_is_unknown(missing, name)

    without = f"without {left_out[0]}" if len(left_out) == 1 else f"without {len(left_out)} brokers" if left_out else ""
    times, ready = sum_sparklines(fresh, "ready")
    cells["page.ready"] = cell_builders.build_count_cell(sums["ready"], explain_unknown_sum("ready"))
    cells["page.ready.spark"] = cell_builders.build_sparkline_cell(ready, times, floor=50)
    cells["page.ready.detail"] = Cell(text=without or describe_peak_in_last_hour(times, ready, sums["ready"], zone))
    unacked_times, unacked = sum_sparklines(fresh, "unacked")
    cells["page.unacked"] = cell_builders.build_count_cell(sums["unacked"], explain_unknown_sum("unacked"))
    cells["page.unacked.spark"] = cell_builders.build_sparkline_cell(unacked, unacked_times, floor=50, area=False)
    cells["page.unacked.detail"] = Cell(
        text=without or describe_peak_in_last_hour(unacked_times, unacked, sums["unacked"], zone)
    )
    cells["page.publish"] = cell_builders.build_rate_cell(sums["publish_rate"], explain_unknown_sum("publish_rate"))
    cells["page.publish.spark"] = _build_unfilled_sparkline(sum_sparklines(fresh, "publish_rate"))
    confirmed = sum_broker_totals(seen_whole, "confirm_rate")
    cells["page.publish.detail"] = Cell(
        text=f"confirmed {formats.format_rate(confirmed)}/s" if seen_whole and not math.isnan(confirmed) else without
    )
    cells["page.ack"] = cell_builders.build_rate_cell(sums["ack_rate"], explain_unknown_sum("ack_rate"))
    cells["page.ack.spark"] = _build_unfilled_sparkline(sum_sparklines(fresh, "ack_rate"))
    cells["page.ack.detail"] = Cell(
        text=describe_backlog_trend(sum(compute_backlog_growth(facts) for facts in fresh)) if fresh else ""
    )
    groups = [group for facts in fresh for group in facts.dead_letters]
    untold = next((facts for facts in fresh if math.isnan(count_dead_letters(facts))), None)
    cells["page.dead"] = cell_builders.build_count_cell(
        sum(map(count_dead_letters, fresh)) if fresh else math.nan,
        cell_builders.explain_missing_data(untold) if untold else none,
    )
    are_queues_known = bool(fresh) and not any(facts.is_awaiting_definitions for facts in fresh)
    cells["page.dead.detail"] = Cell(text=_describe_dead_letter_queues(groups) if are_queues_known else "")
    connections = sum_broker_totals(seen_whole, "connections")
    cells["page.connections"] = cell_builders.build_count_cell(connections, explain_unknown_sum("connections"))
    cells["page.connections.spark"] = _build_unfilled_sparkline(sum_sparklines(seen_whole, "connections"))
    open_rate = sum_broker_totals(seen_whole, "connection_open_rate")
    closed = sum_broker_totals(seen_whole, "connection_close_rate")
    cells["page.connections.detail"] = Cell(text=describe_connection_churn(open_rate, closed))
    return cells


def sum_sparklines(
    all_facts: Iterable[VisibleBrokerState], metric: str
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return a metric's sum over all brokers for each minute of the last hour.

    A gap in any broker's data is a gap in the sum, because a partial sum would look like a real drop.
    """
    series = [
        (times // MINUTE_MS, values)
        for times, values in (facts.get_sparkline(metric) for facts in all_facts)
        if len(times)
    ]
    if not series:
        return np.empty(0, dtype=np.int64), np.empty(0)
    last = max(int(minutes[-1]) for minutes, _ in series)
    first = min(int(minutes[0]) for minutes, _ in series)
    sums = np.zeros(last - first + 1)
    present = np.zeros(last - first + 1, dtype=bool)
    for minutes, values in series:
        own = np.full(len(sums), np.nan)
        own[minutes - first] = values
        begin = int(minutes[0]) - first
        end = int(minutes[-1]) - first
        # Brokers are polled at different moments: the newest minute may not have begun for all of them.
        own[end + 1 :] = own[end] if len(sums) - 1 - end <= 1 else np.nan
        sums[begin:] += own[begin:]
        present[begin:] = True
    sums[~present] = np.nan
    return (np.arange(first, last + 1) * MINUTE_MS).astype(np.int64), sums


def compute_backlog_growth(facts: VisibleBrokerState) -> float:
    """Return the growth of a broker's backlog in messages per minute, or NaN if unknown.

    Subtracting the ack rate from the publish rate would give the wrong result. A message that is routed to several
    queues is acked several times, and consuming from a stream doesn't remove messages.
    """
    if facts.snapshot is None:
        return math.nan
    grown = get_metric_column(facts.snapshot, facts.kind, "growth")
    if not facts.sees_all_vhosts:
        grown = grown[np.isin(facts.snapshot.table(facts.kind).slots, facts.vhost_slots)]
    return float(grown.sum()) if len(grown) else math.nan


def describe_backlog_trend(a_minute: float) -> str:
    """Return a caption such as `backlog +1,204 per minute`."""
    if math.isnan(a_minute):
        return ""
    if abs(a_minute) < 0.5:
        return "backlog steady"
    return f"backlog {formats.format_signed_change(round(a_minute))} per minute"


def describe_connection_churn(open_rate: float, closed: float) -> str:
    """Describe how many connections open and close per minute, given rates per second."""
    if math.isnan(open_rate) or math.isnan(closed):
        return ""
    opens = formats.format_count(round(open_rate * 60))
    closes = formats.format_count(round(closed * 60))
    return f"{opens} opened, {closes} closed per minute"


def describe_peak_in_last_hour(
    times: NDArray[np.int64], values: NDArray[np.float64], now: float, zone: dt.tzinfo
) -> str:
    """Return a caption about a metric's peak in the last hour, such as `peak 1,204 at 14:05`.

    `times` are Unix milliseconds in ascending order. `now` is the metric's current value, or NaN if unknown.
    """
    if not len(values) or np.isnan(values).all():
        return ""
    at = int(np.nanargmax(values))
    # If the history has gaps, the current value may be higher than every recorded one.
    if values[at] == 0 or values[at] <= now:
        return "highest in 1 h" if values[at] or now > 0 else "none in 1 h"
    return f"peak {formats.format_count(values[at])} at {dt.datetime.fromtimestamp(times[at] / 1000, zone):%H:%M}"


def _describe_dead_letter_queues(groups: Sequence[DeadLetters]) -> str:
    queues = sum(group.queues for group in groups)
    is_known = not any(math.isnan(group.messages) for group in groups)
    return f"in {formats.format_queue_count(queues)}" if queues else "none" if is_known else ""


def _build_unfilled_sparkline(hour: tuple[NDArray[np.int64], NDArray[np.float64]]) -> Cell:
    times, values = hour
    return cell_builders.build_sparkline_cell(values, times, area=False)
