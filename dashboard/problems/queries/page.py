"""Builds the problem list page."""

import heapq
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from django.core.paginator import Page, Paginator

from brokers.core.severity import RANKS
from brokers.core.text import formats
from brokers.problems.problem import Problem, ProblemStatus
from brokers.teams.ownership import get_user_team_ids
from dashboard.accounts.rights import Rights
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.problems.queries.filters import (
    MY_TEAMS,
    NO_OWNER,
    Filters,
    collapse_incidents,
    filter_by_owner,
    group_similar_problems,
    split_by_queue_incident,
)
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems, list_resolved_problems
from dashboard.problems.queries.recipients import add_recipients, add_system_recipients
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_live_problem_values, build_problem_rows
from dashboard.problems.queries.summary import (
    describe_empty_problem_list,
    format_acknowledged_count,
    format_problem_headline,
    format_recommendation_headline,
)
from dashboard.problems.queries.system_problems import SystemProblemRow, filter_system_problems

PER_PAGE = 25
MOST_RESOLVED = 1_000
# An expanded group shows this many problems, and links to the rest.
EXPANDED_MEMBERS = 10


@dataclass(frozen=True, slots=True)
class ProblemsPage:
    """One page of the problem list.

    `owners` holds the choices for the owner filter. `hidden` counts the problems that the status filter hides.
    `members` holds the first problems of the expanded row, if that row is a group.
    """

    problems: OpenProblems
    filters: Filters
    page: Page[Sequence[Problem]]
    rows: tuple[ProblemRow, ...]
    owners: tuple[tuple[str, str, int], ...]
    hidden: tuple[tuple[ProblemStatus, int], ...]
    cells: Cells
    by_team: Counter[int | None]
    members: tuple[ProblemRow, ...]
    # The number of problems on the other tab that match the filters.
    on_other_tab: int
    # The period has more resolved problems than the list searches.
    is_truncated: bool
    # Only on the first page.
    system: tuple[SystemProblemRow, ...]

    @property
    def all_rows(self) -> list[tuple[SystemProblemRow | ProblemRow, bool]]:
        return merge_rows(self.system, self.rows)

    def build_live_view(self, minute: int = 0) -> View:
        """Return the data for live updates. The browser reloads the list whenever `minute` changes."""
        # Not `owners`: its "My teams" option differs between users who share this view.
        teams = sorted((team_id or 0, count) for team_id, count in self.by_team.items())
        counts = teams, self.hidden, self.on_other_tab, self.problems.count, self.page.paginator.count, minute
        at_ms = max((facts.at_ms or 0 for facts in self.problems.facts), default=0)
        return View(
            cells=self.cells,
            at_ms=at_ms,
            shape=hash_static_content(
                [row.static_content_key for row in self.rows + self.members],
                counts,
                self.system,
                bool(self.problems.facts),
            ),
        )


def build_problem_list_page(
    rights: Rights,
    broker_id: int | None,
    vhost: str,
    filters: Filters,
    number: str,
    now_ms: int,
    *,
    recommendations: bool | None = False,
    expanded: str = "",
) -> ProblemsPage | None:
    """Return a page of the list, or None if the broker does not exist or is hidden from the user.

    If `recommendations` is None, the list has the problems of both tabs.
    """
    problems = list_open_problems(rights, broker_id, vhost, now_ms, live=True)
    if broker_id is not None and not problems.facts:
        return None
    candidates: Sequence[Problem] = problems.all if filters.status else problems.active
    if is_history := filters.status == ProblemStatus.RESOLVED:
        candidates = list_resolved_problems(rights, problems, vhost, filters, MOST_RESOLVED)
    my_teams, on_both_tabs = get_user_team_ids(rights.user_id), filters.filter_problems(candidates)
    matching = [problem for problem in on_both_tabs if recommendations in {None, problem.is_recommendation}]
    tab = problems if recommendations is None else problems.select(recommendations=recommendations)
    listed = filter_by_owner(matching, filters.owner, my_teams)
    is_unfolded = filters.group or filters.rule or is_history
    page = Paginator(
        split_by_queue_incident(listed) if is_unfolded else group_similar_problems(listed), PER_PAGE
    ).get_page(number)
    rows = build_problem_rows(rights, problems.facts, list(page), now_ms, {"vhost": vhost} | filters.params)
    rows = add_recipients(rights, rows, page, now_ms)
    group = next((group for row, group in zip(rows, page, strict=True) if row.is_list and row.key == expanded), ())
    shown = split_by_queue_incident(group)[:EXPANDED_MEMBERS]
    members = add_recipients(rights, build_problem_rows(rights, problems.facts, shown, now_ms), shown, now_ms)
    inactive = () if filters.status else filter_by_owner(filters.filter_problems(tab.inactive), filters.owner, my_teams)
    system = () if recommendations else filter_system_problems(rights, problems.system, filters)
    system = add_system_recipients(rights, system, now_ms)
    system_by_owner = {"": system, NO_OWNER: system}
    owners = []
    for owner, label in _list_owner_choices(filters.owner, listed, has_teams=bool(my_teams)):
        owned = filter_by_owner(matching, owner, my_teams)
        count = len(split_by_queue_incident(owned) if is_unfolded else collapse_incidents(owned))
        owners.append((owner, label, count + len(system_by_owner.get(owner, ()))))
    headline = format_recommendation_headline(tab.active) if recommendations else format_problem_headline(tab)
    cells = {
        **build_live_problem_values(rows + members),
        "page.headline": Cell(text=headline),
        "page.open": Cell(text=formats.format_count(len(collapse_incidents(tab.active)) + len(tab.system))),
        "page.acknowledged": Cell(text=format_acknowledged_count(tab)),
        "page.quiet": Cell(
            text=describe_empty_problem_list(problems.facts, has_failed_checks=bool(problems.failed_checks))
        ),
    }
    return ProblemsPage(
        problems=problems,
        filters=filters,
        page=page,
        rows=rows,
        owners=tuple(owners),
        hidden=tuple(sorted(Counter(map(_get_filter_status, inactive)).items())),
        cells=cells,
        by_team=Counter(problem.team.id if problem.team else None for problem in matching),
        members=members,
        on_other_tab=len(filter_by_owner(on_both_tabs, filters.owner, my_teams)) - len(listed),
        is_truncated=is_history and len(candidates) == MOST_RESOLVED,
        system=system_by_owner.get(filters.owner, ()) if page.number == 1 else (),
    )


def _get_filter_status(problem: Problem) -> ProblemStatus:
    return ProblemStatus.SILENCED if problem.is_silenced else problem.status


def _list_owner_choices(selected: str, listed: Sequence[Problem], *, has_teams: bool) -> list[tuple[str, str]]:
    choices = [("", "All teams")]
    if has_teams or selected == MY_TEAMS:
        choices.append((MY_TEAMS, "My teams"))
    if selected not in {"", MY_TEAMS, NO_OWNER}:
        choices.append((selected, listed[0].team.name if listed and listed[0].team else "Team"))
    return [*choices, (NO_OWNER, "No owner")]


def build_top_problem_rows(
    rights: Rights, problems: OpenProblems, max_rows: int, now_ms: int
) -> tuple[ProblemRow, ...]:
    """Return the rows of the worst active problems."""
    return build_problem_rows(rights, problems.facts, group_similar_problems(problems.active)[:max_rows], now_ms)


def merge_rows(
    system: Sequence[SystemProblemRow], rows: Sequence[ProblemRow]
) -> list[tuple[SystemProblemRow | ProblemRow, bool]]:
    """Merge both lists by severity. Return each row, and whether it is a system problem."""
    lists: list[Sequence[SystemProblemRow | ProblemRow]] = [system, rows]
    merged = heapq.merge(*lists, key=lambda row: RANKS[row.severity])
    return [(row, isinstance(row, SystemProblemRow)) for row in merged]
