"""The totals of the released live topic `fleet`, which no page uses any more, and the helpers behind them."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Iterable, Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.health.dead_letters import DeadLetters
from brokers.measures.current_values import column
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.overview.broker_rows import dead_letters
from dashboard.queries.overview.headline_values import total
from dashboard.queries.overview.page import Overview
from dashboard.queries.wording import number_of

MINUTE_MS = 60_000


def fleet_cells(page: Overview, zone: dt.tzinfo) -> Cells:
    """Return Overview's cells, and those that only the topic `fleet` has."""
    cells = page.cells | figures(page.counted, zone)
    parts = [number_of(len(page.rows), "broker")]
    if nodes := sum(len(facts.nodes) for facts in page.counted):
        parts.append(number_of(nodes, "node"))
    if queues := [count for facts in page.counted if not math.isnan(count := facts.total("queues"))]:
        parts.append(number_of(sum(queues), "queue"))
    cells["page.summary"] = Cell(text=f"{', '.join(parts)}. {cells['page.answered'].text}")
    for facts in page.problems.facts:
        times, published = facts.spark("publish_rate")
        acked = facts.spark("ack_rate")[1]
        cells[f"b.{facts.id}.flow.spark"] = cell_of.spark(published, times, second=acked, area=False)
    return cells


def figures(all_facts: Sequence[BrokerFacts], zone: dt.tzinfo) -> Cells:
    """Return the totals of all brokers with current data, and name the others."""
    fresh = [facts for facts in all_facts if facts.fresh]
    seen_whole = [facts for facts in fresh if facts.sees_all_vhosts]
    left_out = [facts.name for facts in all_facts if not facts.fresh]
    none = "No broker is reporting data." if all_facts else "No broker has been added yet."
    cells: Cells = {}
    sums = {name: total(fresh, name) for name in ("ready", "unacked", "publish_rate", "ack_rate")}

    def why(name: str) -> str:
        counted = seen_whole if name == "connections" else fresh
        missing = next((facts for facts in counted if math.isnan(facts.total(name))), None)
        return none if missing is None else cell_of.why_total(missing, name)

    without = f"without {left_out[0]}" if len(left_out) == 1 else f"without {len(left_out)} brokers" if left_out else ""
    times, ready = summed_spark(fresh, "ready")
    cells["page.ready"] = cell_of.count(sums["ready"], why("ready"))
    cells["page.ready.spark"] = cell_of.spark(ready, times, floor=50)
    cells["page.ready.detail"] = Cell(text=without or peak(times, ready, sums["ready"], zone))
    unacked_times, unacked = summed_spark(fresh, "unacked")
    cells["page.unacked"] = cell_of.count(sums["unacked"], why("unacked"))
    cells["page.unacked.spark"] = cell_of.spark(unacked, unacked_times, floor=50, area=False)
    cells["page.unacked.detail"] = Cell(text=without or peak(unacked_times, unacked, sums["unacked"], zone))
    cells["page.publish"] = cell_of.rate(sums["publish_rate"], why("publish_rate"))
    cells["page.publish.spark"] = _line(summed_spark(fresh, "publish_rate"))
    confirmed = total(seen_whole, "confirm_rate")
    cells["page.publish.detail"] = Cell(
        text=f"confirmed {formats.rate(confirmed)}/s" if seen_whole and not math.isnan(confirmed) else without
    )
    cells["page.ack"] = cell_of.rate(sums["ack_rate"], why("ack_rate"))
    cells["page.ack.spark"] = _line(summed_spark(fresh, "ack_rate"))
    cells["page.ack.detail"] = Cell(text=trend(sum(grows(facts) for facts in fresh)) if fresh else "")
    letters = [group for facts in fresh for group in facts.dead_letters]
    untold = next((facts for facts in fresh if math.isnan(dead_letters(facts))), None)
    cells["page.dead"] = cell_of.count(
        sum(group.letters for group in letters) if fresh else math.nan, cell_of.why_unknown(untold) if untold else none
    )
    cells["page.dead.detail"] = Cell(text=_dead(letters) if fresh else "")
    connections = total(seen_whole, "connections")
    cells["page.connections"] = cell_of.count(connections, why("connections"))
    cells["page.connections.spark"] = _line(summed_spark(seen_whole, "connections"))
    open_rate, closed = total(seen_whole, "connection_open_rate"), total(seen_whole, "connection_close_rate")
    cells["page.connections.detail"] = Cell(text=churn(open_rate, closed))
    return cells


def summed_spark(all_facts: Iterable[BrokerFacts], metric: str) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Return an hour of a total summed over brokers, a point a minute.

    A broker counts from its first point on. A minute in which one of them has a gap is unknown: a sum without it
    would fall as if messages had left.
    """
    series = [
        (times // MINUTE_MS, values) for times, values in (facts.spark(metric) for facts in all_facts) if len(times)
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


def grows(facts: BrokerFacts) -> float:
    """Return by how many messages a minute all that waits on a broker grows, NaN for *unknown*.

    Rates can't tell it: what is published once is acknowledged once in each queue that it reached, and reading a
    stream removes nothing.
    """
    if facts.snapshot is None:
        return math.nan
    grown = column(facts.snapshot, facts.kind, "growth")
    if not facts.sees_all_vhosts:
        grown = grown[np.isin(facts.snapshot.table(facts.kind).slots, facts.vhost_slots)]
    return float(grown.sum()) if len(grown) else math.nan


def trend(a_minute: float) -> str:
    """Say whether what waits grows: `backlog +1,204 per minute`."""
    if math.isnan(a_minute):
        return ""
    return "backlog steady" if abs(a_minute) < 0.5 else f"backlog {formats.change(round(a_minute))} per minute"


def churn(open_rate: float, closed: float) -> str:
    """Say how many were opened and closed a minute; rates a second."""
    if math.isnan(open_rate) or math.isnan(closed):
        return ""
    return f"{formats.count(round(open_rate * 60))} opened, {formats.count(round(closed * 60))} closed per minute"


def peak(times: NDArray[np.int64], values: NDArray[np.float64], now: float, zone: dt.tzinfo) -> str:
    """Say when most was there in the hour, at ascending times (Unix ms), by what is there now (NaN: unknown)."""
    if not len(values) or np.isnan(values).all():
        return ""
    at = int(np.nanargmax(values))
    # What is not known of the whole hour may have been less in all that is known of it than it is now.
    if values[at] == 0 or values[at] <= now:
        return "highest in 1 h" if values[at] or now > 0 else "none in 1 h"
    return f"peak {formats.count(values[at])} at {dt.datetime.fromtimestamp(times[at] / 1000, zone):%H:%M}"


def _dead(letters: Sequence[DeadLetters]) -> str:
    queues = sum(group.queues for group in letters)
    is_known = not any(math.isnan(group.letters) for group in letters)
    return f"in {formats.queues(queues)}" if queues else "none" if is_known else ""


def _line(hour: tuple[NDArray[np.int64], NDArray[np.float64]]) -> Cell:
    times, values = hour
    return cell_of.spark(values, times, area=False)
