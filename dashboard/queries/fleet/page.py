"""The fleet: every broker that a person sees, with what needs them and what happened."""

from __future__ import annotations

import datetime as dt
import math
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.collect.state import Condition
from brokers.health.dead_letters import DeadLetters
from brokers.health.duplicate_clusters import twins
from brokers.health.problem import Code, Problem, Severity
from brokers.measures.current_values import column
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.queries.attention.broker import counted, headline, problem_notices, quiet, worst_first
from dashboard.queries.attention.notice_rows import NoticeRow, notice_rows, unchanging, why_cells
from dashboard.queries.attention.problem_notice import SHOWN, ProblemNotice, notice_of
from dashboard.queries.attention.state_start import with_starts
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.fleet.timeline import Day, recent_events
from dashboard.queries.probe.fleet_cell import probe_cell
from dashboard.queries.wording import number_of

MINUTE_MS = 60_000


@dataclass(frozen=True, slots=True)
class BrokerRow:
    """One broker in the fleet's table."""

    id: int
    name: str
    version: str
    sees_all_vhosts: bool
    severity: str
    stale: bool

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return f"b.{self.id}"


@dataclass(frozen=True, slots=True)
class Fleet:
    """All that the page shows. `timeline`: the person sees at least one whole broker, whose events may be told."""

    rows: tuple[BrokerRow, ...]
    needs: tuple[NoticeRow, ...]
    more_needs: int
    days: tuple[Day, ...]
    timeline: bool
    connections: bool
    cells: Cells
    at_ms: int

    def view(self) -> View:
        """Return what a live subscription gets."""
        shape = shape_of(self.rows, unchanging(self.needs), self.more_needs, self.days, self.timeline, self.connections)
        return View(cells=self.cells, order=[row.key for row in self.rows], at_ms=self.at_ms, shape=shape)


def fleet(rights: Rights, zone: dt.tzinfo, now_ms: int) -> Fleet:
    """Return the fleet as the person sees it. Three queries, and per broker what its present asks."""
    return assemble(facts_of(rights, now_ms), rights, zone, now_ms)


def assemble(all_facts: Sequence[BrokerFacts], rights: Rights, zone: dt.tzinfo, now_ms: int) -> Fleet:
    """Make the page of facts."""
    by_broker = {facts.id: problem_notices(facts) for facts in all_facts}
    # One cluster that was added twice counts once, and what it needs is said once.
    again = added_twice(all_facts)
    by_broker |= {notice.broker_id: [notice, *by_broker[notice.broker_id]] for notice in again}
    twice = {notice.broker_id for notice in again}
    once = [facts for facts in all_facts if facts.id not in twice]
    notices = worst_first([*again, *(notice for facts in once for notice in by_broker[facts.id])])
    days = recent_events(rights, [facts.id for facts in all_facts], zone, now_ms)
    cells: Cells = {}
    rows = []
    for facts in all_facts:
        rows.append(_row(facts, by_broker[facts.id]))
        cells.update(_row_cells(facts, by_broker[facts.id]))
    cells.update(figures(once, zone))
    cells["page.headline"] = Cell(text=headline(notices))
    cells["page.quiet"] = Cell(text=quiet(all_facts))
    cells["page.summary"] = Cell(text=summary(all_facts, once))
    cells["page.answered"] = Cell(text=answered(all_facts))
    listed = notice_rows(with_starts(notices[:SHOWN], now_ms), zone, now_ms)
    cells.update(why_cells(listed))
    return Fleet(
        rows=tuple(rows),
        needs=listed,
        more_needs=max(0, len(notices) - SHOWN),
        days=days,
        timeline=any(facts.sees_all_vhosts for facts in all_facts),
        connections=any(facts.sees_all_vhosts for facts in all_facts),
        cells=cells,
        at_ms=max((facts.at_ms or 0 for facts in all_facts), default=0),
    )


def added_twice(all_facts: Sequence[BrokerFacts]) -> list[ProblemNotice]:
    """Return a notice for each broker that is a second entry of a cluster. The first is the one that gives figures.

    Both entries count for a person who sees vhosts through the second that they don't see through the first.
    """
    by_id = {facts.id: facts for facts in all_facts}
    ordered = sorted(all_facts, key=lambda facts: (not facts.fresh, facts.id))
    duplicates = twins([(facts.id, facts.cluster) for facts in ordered if facts.cluster is not None])
    pairs = [(by_id[first], by_id[second]) for second, first in duplicates.items()]
    return [_added_twice(first, second) for first, second in pairs if _vhosts(second) <= _vhosts(first)]


def _vhosts(facts: BrokerFacts) -> set[str]:
    return {vhost.name for vhost in facts.vhosts}


def _added_twice(first: BrokerFacts, second: BrokerFacts) -> ProblemNotice:
    return notice_of(
        second,
        "twice",
        Problem(Code.ADDED_TWICE, Severity.WARNING, weight=30),
        second.name,
        f"is the same cluster as {first.name}",
        short=f"Same as {first.name}",
        why="It counts once in the totals. Remove one of the two under Brokers.",
    )


def state_cell(facts: BrokerFacts, notices: Sequence[ProblemNotice]) -> Cell:
    """Say in two or three words how a broker is."""
    if facts.condition is Condition.PAUSED:
        return Cell(text="Paused", state="paused")
    if facts.condition is Condition.NEW and not notices:
        return Cell(text="First poll", state="unknown")
    if facts.condition in {Condition.UNREACHABLE, Condition.NEW}:
        return Cell(text=notices[0].short if notices else "No answer", state="stale")
    if not notices:
        return Cell(text="Quiet", state="ok")
    if len(notices) == 1:
        return Cell(text=notices[0].short, state=notices[0].icon or notices[0].severity)
    # The narrow cell breaks its line at the comma, and not between a number and its word.
    return Cell(text=re.sub(r"(?<=\d) ", "\N{NO-BREAK SPACE}", counted(notices)), state=notices[0].severity)


def summary(all_facts: Sequence[BrokerFacts], once: Sequence[BrokerFacts] | None = None) -> str:
    """Count brokers, nodes and queues; `once` are those without a cluster's second entry."""
    once = all_facts if once is None else once
    parts = [number_of(len(all_facts), "broker")]
    nodes = sum(len(facts.nodes) for facts in once)
    if nodes:
        parts.append(number_of(nodes, "node"))
    queues = [facts.total("queues") for facts in once]
    counts = [number for number in queues if not math.isnan(number)]
    if counts:
        parts.append(number_of(sum(counts), "queue"))
    return f"{', '.join(parts)}. {answered(all_facts)}"


def answered(all_facts: Sequence[BrokerFacts]) -> str:
    """Say which brokers answer and which do not."""
    paused = sum(facts.condition is Condition.PAUSED for facts in all_facts)
    # One that was just added has not been asked yet.
    new = [facts for facts in all_facts if facts.condition is Condition.NEW and not facts.failures]
    late = [facts for facts in all_facts if facts.condition is Condition.LATE]
    others = {facts.id for facts in (*new, *late)}
    polled = [facts for facts in all_facts if facts.condition is not Condition.PAUSED and facts.id not in others]
    silent = [facts.name for facts in polled if facts.condition in {Condition.UNREACHABLE, Condition.NEW}]
    if late and not polled:
        return "Figures are late."
    if new and not polled:
        return "First poll under way."
    if not polled:
        return "Polling is paused." if paused else ""
    if len(polled) == 1:
        sentence = "Broker unreachable" if silent else "Broker reachable"
    elif not silent:
        sentence = f"All {formats.count(len(polled))} brokers reachable"
    else:
        which = f", {silent[0]} is not" if len(silent) == 1 else ""
        reachable = formats.count(len(polled) - len(silent))
        sentence = f"{reachable} of {formats.count(len(polled))} brokers reachable{which}"
    rest = [
        f"{formats.count(number)} {words}"
        for number, words in ((len(late), "with late figures"), (paused, "paused"))
        if number
    ]
    return f"{sentence}; {', '.join(rest)}." if rest else f"{sentence}."


def figures(all_facts: Sequence[BrokerFacts], zone: dt.tzinfo) -> Cells:
    """Return the strip of figures over all brokers that answer; those that do not are left out, and that is said."""
    fresh = [facts for facts in all_facts if facts.fresh]
    seen_whole = [facts for facts in fresh if facts.sees_all_vhosts]
    left_out = [facts.name for facts in all_facts if not facts.fresh]
    none = "No broker reports figures at the moment." if all_facts else "No broker has been added yet."
    cells: Cells = {}
    sums = {name: _total(fresh, name) for name in ("ready", "unacked", "publish_rate", "ack_rate")}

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
    confirmed = _total(seen_whole, "confirm_rate")
    cells["page.publish.detail"] = Cell(
        text=f"confirmed {formats.rate(confirmed)}/s" if seen_whole and not math.isnan(confirmed) else without
    )
    cells["page.ack"] = cell_of.rate(sums["ack_rate"], why("ack_rate"))
    cells["page.ack.spark"] = _line(summed_spark(fresh, "ack_rate"))
    cells["page.ack.detail"] = Cell(text=trend(sum(grows(facts) for facts in fresh)) if fresh else "")
    letters = [group for facts in fresh for group in facts.dead_letters]
    untold = next((facts for facts in fresh if math.isnan(_letters(facts))), None)
    cells["page.dead"] = cell_of.count(
        sum(group.letters for group in letters) if fresh else math.nan, cell_of.why_unknown(untold) if untold else none
    )
    cells["page.dead.detail"] = Cell(text=_dead(letters) if fresh else "")
    connections = _total(seen_whole, "connections")
    cells["page.connections"] = cell_of.count(connections, why("connections"))
    cells["page.connections.spark"] = _line(summed_spark(seen_whole, "connections"))
    open_rate, closed = _total(seen_whole, "connection_open_rate"), _total(seen_whole, "connection_close_rate")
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
    total = np.zeros(last - first + 1)
    present = np.zeros(last - first + 1, dtype=bool)
    for minutes, values in series:
        own = np.full(len(total), np.nan)
        own[minutes - first] = values
        begin = int(minutes[0]) - first
        end = int(minutes[-1]) - first
        # Brokers are polled at different moments: the newest minute may not have begun for all of them.
        own[end + 1 :] = own[end] if len(total) - 1 - end <= 1 else np.nan
        total[begin:] += own[begin:]
        present[begin:] = True
    total[~present] = np.nan
    return (np.arange(first, last + 1) * MINUTE_MS).astype(np.int64), total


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


def _letters(facts: BrokerFacts) -> float:
    return sum(group.letters for group in facts.dead_letters)


def _total(all_facts: Sequence[BrokerFacts], name: str) -> float:
    """Sum a total over brokers: unknown where one of them does not know it, and where there are none."""
    return sum(facts.total(name) for facts in all_facts) if all_facts else math.nan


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


def _row(facts: BrokerFacts, notices: Sequence[ProblemNotice]) -> BrokerRow:
    worst = notices[0].severity if notices else ""
    return BrokerRow(
        id=facts.id,
        name=facts.name,
        version=facts.version,
        sees_all_vhosts=facts.sees_all_vhosts,
        severity=worst if worst in {Severity.CRITICAL, Severity.WARNING} else "",
        stale=not facts.fresh,
    )


def _row_cells(facts: BrokerFacts, notices: Sequence[ProblemNotice]) -> Cells:
    key = f"b.{facts.id}"
    why = cell_of.why_unknown(facts)
    times, ready = facts.spark("ready")
    flow_times, entered = facts.spark("publish_rate")
    _, left = facts.spark("ack_rate")
    cells: Cells = {
        f"{key}.state": state_cell(facts, notices),
        f"{key}.probe": probe_cell(facts),
        f"{key}.age": cell_of.age(facts),
        f"{key}.ready.spark": cell_of.spark(ready, times, floor=50),
        f"{key}.flow.spark": cell_of.spark(entered, flow_times, second=left, area=False),
    }
    for name in ("queues", "ready", "unacked"):
        value = facts.total(name) if facts.fresh or name == "queues" else math.nan
        cells[f"{key}.{name}"] = cell_of.count(value, cell_of.why_total(facts, name))
    for name in ("publish", "ack"):
        cells[f"{key}.{name}"] = cell_of.total_rate(facts, f"{name}_rate", unit=False)
    letters = _letters(facts) if facts.fresh else math.nan
    cells[f"{key}.dead"] = cell_of.count(letters, why)
    if facts.sees_all_vhosts:
        running = formats.count(facts.nodes_running) if facts.fresh else "—"
        nodes = f"{running} of {formats.count(len(facts.nodes))}"
        cells[f"{key}.nodes"] = Cell(text=nodes) if facts.nodes else cell_of.count(math.nan, why)
        for name, share in (("memory", "memory_share"), ("disk", "disk_share")):
            shares = [value for node in facts.nodes if (value := getattr(node, share)) is not None]
            cells[f"{key}.{name}"] = cell_of.share(max(shares) if shares and facts.fresh else None, why)
    return cells
