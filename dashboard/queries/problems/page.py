"""The Problems page."""

from __future__ import annotations

from dataclasses import dataclass

from django.core.paginator import Page, Paginator

from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.queries.problems.open_problems import ScopeProblems, scope_problems
from dashboard.queries.problems.rows import OpenProblem, problem_cells, with_starts
from dashboard.queries.problems.summary import all_clear, headline, inactive_alerts

PER_PAGE = 25


@dataclass(frozen=True, slots=True)
class ProblemsPage:
    """One page of the list. `rows` are those of `page`, with their start times."""

    problems: ScopeProblems
    page: Page[OpenProblem]
    rows: tuple[OpenProblem, ...]
    cells: Cells

    def view(self) -> View:
        """Return what a live subscription gets."""
        suppressed = [(card.key, card.held, card.held_says) for card in self.problems.alerts.suppressed]
        shape = shape_of([row.shape for row in self.rows], len(self.problems.rows), self.problems.count, suppressed)
        at_ms = max((facts.at_ms or 0 for facts in self.problems.facts), default=0)
        return View(cells=self.cells, at_ms=at_ms, shape=shape)


def problems_page(
    rights: Rights, broker_id: int | None, vhost: str, number: str, now_ms: int, *, live: bool = False
) -> ProblemsPage | None:
    """Return a page of the list, or None if the broker does not exist or is hidden from the user."""
    problems = scope_problems(rights, broker_id, vhost, now_ms, live=live)
    if broker_id is not None and not problems.facts:
        return None
    page = Paginator(problems.rows, PER_PAGE).get_page(number)
    rows = with_starts(list(page), now_ms)
    objects = {entry.key for row in rows if row.alert and row.alert.several for entry in row.alert.objects}
    cells = {
        **problem_cells(rows),
        **{key: problems.alerts.cells[key] for key in objects},
        "page.headline": Cell(text=headline(problems)),
        "page.inactive": Cell(text=inactive_alerts(problems)),
        "page.quiet": Cell(text=all_clear(problems.facts)),
    }
    return ProblemsPage(problems, page, rows, cells)
