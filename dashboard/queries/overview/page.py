"""The Overview page: top problems, recent activity, headline values and the broker table."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass, replace

import numpy as np

from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, ChartPoints, View, shape_of
from dashboard.queries.charts.marks import Mark, marks
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.overview.activity import activity_version
from dashboard.queries.overview.broker_rows import BrokerRow, broker_cells, broker_row
from dashboard.queries.overview.headline_values import headline_cells
from dashboard.queries.overview.timeline import Day, recent_events
from dashboard.queries.overview.top_queues import TopQueues, top_queues
from dashboard.queries.problems.open_problems import ScopeProblems, scope_problems
from dashboard.queries.problems.rows import OpenProblem, problem_cells, with_starts
from dashboard.queries.problems.summary import all_clear, headline, reachability

TOP_PROBLEMS = 5


@dataclass(frozen=True, slots=True)
class Overview:
    """`counted` are the brokers behind totals and charts: each cluster once, limited to the scope's vhost."""

    problems: ScopeProblems
    top_problems: tuple[OpenProblem, ...]
    rows: tuple[BrokerRow, ...]
    counted: tuple[BrokerFacts, ...]
    top: TopQueues
    days: tuple[Day, ...]
    activity_version: object
    marks: tuple[Mark, ...]
    cells: Cells

    @property
    def sees_nodes(self) -> bool:
        """The user may see the nodes of at least one broker."""
        return any(row.sees_nodes for row in self.rows)

    @property
    def lacks_vhost(self) -> bool:
        """The brokers have been polled, and the scope has no vhost on any of them."""
        return all(facts.snapshot is not None and not facts.vhosts for facts in self.counted)

    def view(self, charts: dict[str, ChartPoints] | None = None) -> View:
        """Return what a live subscription gets."""
        problems = [problem.shape for problem in self.top_problems], self.problems.count
        activity = self.days, self.activity_version
        charted = self.marks, len(self.top.depth), len(self.top.lag), self.lacks_vhost
        shape = shape_of(self.rows, problems, activity, charted)
        at_ms = max((facts.at_ms or 0 for facts in self.problems.facts), default=0)
        return View(self.cells, [row.key for row in self.rows], charts or {}, at_ms, shape)


def overview(
    rights: Rights, broker_id: int | None, vhost: str, zone: dt.tzinfo, now_ms: int, *, live: bool = False
) -> Overview | None:
    """Return the page for a scope, or None if the broker does not exist or is hidden from the user."""
    problems = scope_problems(rights, broker_id, vhost, now_ms, live=live)
    if broker_id is not None and not problems.facts:
        return None
    counted = counted_brokers(problems, vhost)
    top_problems = with_starts(problems.active[:TOP_PROBLEMS], now_ms)
    top = top_queues(counted, now_ms)
    cells = {
        **problem_cells(top_problems),
        **headline_cells(counted, top),
        "page.headline": Cell(text=headline(problems)),
        "page.quiet": Cell(text=all_clear(problems.facts)),
        "page.answered": Cell(text=reachability(problems.facts)),
    }
    for facts in problems.facts:
        cells |= broker_cells(facts, _in_vhost(facts, vhost), problems)
    ids = list(problems.brokers)
    return Overview(
        problems=problems,
        top_problems=top_problems,
        rows=tuple(broker_row(facts, problems) for facts in problems.facts),
        counted=counted,
        top=top,
        days=recent_events(rights, ids, zone, now_ms),
        activity_version=activity_version(ids, vhost),
        marks=marks(rights, [(one, vhost or None) for one in ids], zone, now_ms),
        cells=cells,
    )


def counted_brokers(problems: ScopeProblems, vhost: str) -> tuple[BrokerFacts, ...]:
    """Return the brokers of a scope without duplicate entries, each limited to the vhost."""
    return tuple(_in_vhost(facts, vhost) for facts in problems.facts if facts.id not in problems.duplicates)


def _in_vhost(facts: BrokerFacts, vhost: str) -> BrokerFacts:
    """Return a broker as a member who is limited to that vhost would see it."""
    if not vhost or facts.snapshot is None:
        return facts
    vhosts = tuple(entry for entry in facts.vhosts if entry.name == vhost)
    table = facts.snapshot.table(Kind.VHOST)
    return replace(
        facts,
        sees_all_vhosts=False,
        vhosts=vhosts,
        vhost_slots=np.array([entry.slot for entry in vhosts], dtype=np.uint32),
        dead_letters=tuple(group for group in facts.dead_letters if group.vhost == vhost),
        totals={name: table.value(entry.slot, name) for entry in vhosts for name in table.columns},
    )
