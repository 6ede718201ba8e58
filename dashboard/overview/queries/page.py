"""The Overview page: top problems, recent activity, headline values and the broker table."""

from dataclasses import dataclass, replace

import numpy as np
from django.utils import timezone

from brokers.core import clock
from brokers.metrics.series.metrics import Kind
from brokers.problems.substitutes import find_duplicates
from dashboard.accounts.rights import Rights
from dashboard.charts.queries.deferred_markers import build_marker_version_cells
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.core.batch import run_query_or_reuse_stale_result
from dashboard.core.cells import Cell, Cells, ChartPoints, View, hash_static_content
from dashboard.overview.queries.broker_rows import (
    BrokerRow,
    build_broker_row,
    build_broker_row_cells,
    build_broker_state_cell,
)
from dashboard.overview.queries.headline_values import build_headline_metric_cells
from dashboard.overview.queries.top_queues import TopQueues, rank_top_queues
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems, select_brokers_in_scope
from dashboard.problems.queries.page import build_top_problem_rows, merge_rows
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_live_problem_values
from dashboard.problems.queries.summary import (
    describe_broker_reachability,
    describe_empty_problem_list,
    format_problem_headline,
)
from dashboard.problems.queries.system_problems import SystemProblemRow
from dashboard.timeline.queries import Event, TimelineTarget, list_chart_markers, read_timeline
from dashboard.timeline.queries.read import NOTABLE

TOP_PROBLEMS = 5
RECENT_EVENTS = 5


@dataclass(frozen=True, slots=True)
class Overview:
    """The data for the Overview page. `counted` lists the brokers that are included in totals and charts."""

    problems: OpenProblems
    top_problems: tuple[ProblemRow, ...]
    # The rows to show, including system problems. See `merge_rows`.
    top_rows: list[tuple[SystemProblemRow | ProblemRow, bool]]
    rows: tuple[BrokerRow, ...]
    counted: tuple[VisibleBrokerState, ...]
    top: TopQueues
    activity: tuple[Event, ...]
    cells: Cells

    @property
    def sees_nodes(self) -> bool:
        """Whether the user may see the nodes of at least one broker."""
        return any(row.sees_nodes for row in self.rows)

    @property
    def is_selected_vhost_missing(self) -> bool:
        """Whether all brokers have been polled and none of them has the selected vhost."""
        return all(facts.snapshot is not None and not facts.vhosts for facts in self.counted)

    @property
    def charted_queues(self) -> dict[str, list[Cell]]:
        """The name and URL of each line, by chart key."""
        return {
            chart: [self.cells[f"page.{chart}.q{place}.name"] for place in range(len(queues))]
            for chart, queues in (("depth", self.top.depth), ("lag", self.top.lag))
        }

    def build_live_view(self, charts: dict[str, ChartPoints] | None = None) -> View:
        problems = [problem.static_content_key for problem in self.top_problems], self.problems.count
        charted = self.charted_queues, self.is_selected_vhost_missing
        shape = hash_static_content(self.rows, problems, self.problems.system, self.activity, charted)
        at_ms = max((facts.at_ms or 0 for facts in self.problems.facts), default=0)
        is_stale = not any(facts.has_fresh_data for facts in self.problems.facts)
        return View(self.cells, [row.key for row in self.rows], charts or {}, at_ms, shape, is_stale)


def build_overview(
    rights: Rights, broker_id: int | None, vhost: str, now_ms: int, *, live: bool = False
) -> Overview | None:
    """Return the data for the Overview page, or None if the broker doesn't exist or the user can't see it."""
    problems = list_open_problems(rights, broker_id, vhost, now_ms, live=True).select(recommendations=False)
    if broker_id is not None and not problems.facts:
        return None
    counted = list_brokers_for_totals(problems, vhost)
    top_problems = build_top_problem_rows(rights, problems, TOP_PROBLEMS, now_ms)
    top = rank_top_queues(counted, now_ms)
    cells = {
        **build_live_problem_values(top_problems),
        **build_headline_metric_cells(counted, top),
        "page.headline": Cell(text=format_problem_headline(problems)),
        "page.quiet": Cell(
            text=describe_empty_problem_list(problems.facts, has_failed_checks=bool(problems.failed_checks))
        ),
        "page.answered": Cell(text=describe_broker_reachability(problems.facts)),
    }
    for facts in problems.facts:
        cells |= build_broker_row_cells(facts, _limit_to_vhost(facts, vhost))
        cells[f"b.{facts.id}.state"] = build_broker_state_cell(facts, problems)
    target = TimelineTarget(broker_id, vhost)
    # A busy server repeats these reads later, outside the viewer's time zone.
    in_zone = timezone.override(timezone.get_current_timezone())
    activity = run_query_or_reuse_stale_result(
        ("activity", target), in_zone(lambda: _read_activity(rights, target, now_ms))
    )
    if live:
        markers = run_query_or_reuse_stale_result(
            ("markers", target), in_zone(lambda: list_chart_markers(rights, [target]))
        )
        cells |= build_marker_version_cells(markers)
    return Overview(
        problems=problems,
        top_problems=top_problems,
        top_rows=merge_rows(problems.system, top_problems)[:TOP_PROBLEMS],
        rows=tuple(build_broker_row(facts, problems) for facts in problems.facts),
        counted=counted,
        top=top,
        activity=activity,
        cells=cells,
    )


def build_live_overview_numbers(rights: Rights, broker_id: int | None, vhost: str, now_ms: int) -> View:
    """Return the values that don't depend on the list of problems, which can be slow to build."""
    visible = list_broker_states(rights, now_ms, None if broker_id is None else [broker_id])
    all_facts = select_brokers_in_scope(visible, broker_id, vhost)
    duplicates = find_duplicates(all_facts)
    counted = [_limit_to_vhost(facts, vhost) for facts in all_facts if facts.id not in duplicates]
    cells = build_headline_metric_cells(counted, rank_top_queues(counted, now_ms))
    for facts in all_facts:
        cells |= build_broker_row_cells(facts, _limit_to_vhost(facts, vhost))
    return View(cells, at_ms=max((facts.at_ms or 0 for facts in all_facts), default=0))


def _read_activity(rights: Rights, target: TimelineTarget, now_ms: int) -> tuple[Event, ...]:
    until_ms = max(now_ms, clock.now_ms())
    page = read_timeline(rights, target, limit=RECENT_EVENTS, categories=NOTABLE, until_ms=until_ms, open_alerts=False)
    return page.events


def list_brokers_for_totals(problems: OpenProblems, vhost: str) -> tuple[VisibleBrokerState, ...]:
    """Return the brokers to include in totals, limited to `vhost` if given. Duplicates of a cluster are skipped."""
    return tuple(_limit_to_vhost(facts, vhost) for facts in problems.facts if facts.id not in problems.duplicates)


def _limit_to_vhost(facts: VisibleBrokerState, vhost: str) -> VisibleBrokerState:
    """Return the broker's state as seen by a user who has access to only this vhost."""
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
        totals={name: table.get_value(entry.slot, name) for entry in vhosts for name in table.columns},
    )
