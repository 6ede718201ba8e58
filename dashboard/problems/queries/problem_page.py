"""Builds the page of a problem, which shows the whole incident if the problem is a symptom of a failing queue."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from django.urls import reverse

from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import RELATED_MS, find_source_queue, is_aftermath, sort_symptoms
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.problems.queries.filters import compute_group_id
from dashboard.problems.queries.impact import describe_impact
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.problems.queries.recipients import add_recipients
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_live_problem_values, build_problem_rows

# The page has its own line for this count.
_WAITING = re.compile(r"(?<=\.) [\d,]+ messages? waiting\.")


@dataclass(frozen=True, slots=True)
class ProblemPage:
    """The data for a problem's page. The page reloads every minute to refresh its chart and list of changes."""

    row: ProblemRow
    impact: str
    # The requested problem, if it has ended while its incident continues.
    ended: ProblemRow | None
    minute: int

    @property
    def cells(self) -> Cells:
        cells = build_live_problem_values([self.row])
        for row in (self.row, *self.row.symptoms) if self.impact else ():
            if row.object == self.row.object:
                cells[row.detail_live_update_key] = Cell(text=_WAITING.sub("", row.detail))
        return cells | {"page.impact": Cell(text=self.impact)}

    @property
    def wider_incident_url(self) -> str:
        """The list of the problems that share this problem's cause, such as a down node."""
        problem = self.row.problem
        if problem.incident is None or problem.incident.queue:
            return ""
        return reverse("pages:broker_problems", args=[problem.broker.pk], query={"group": compute_group_id(problem)})

    def build_live_view(self) -> View:
        failures = [(one.title, one.count) for one in self.row.failures]
        shape = hash_static_content(self.row.static_content_key, failures, bool(self.impact), self.minute)
        return View(cells=self.cells, shape=shape)


def build_problem_page(rights: Rights, problem: Problem, now_ms: int) -> ProblemPage:
    """Return a problem's page. The caller must check that the user can see the problem."""
    [facts] = list_broker_states(rights, now_ms, [problem.broker.pk])
    members = list_symptoms(rights, problem, now_ms)
    [row] = add_recipients(rights, build_problem_rows(rights, [facts], [members], now_ms), [members], now_ms)
    has_ended = problem.status is ProblemStatus.RESOLVED and not row.ended_ms
    return ProblemPage(
        row=row,
        impact=describe_impact(facts, row),
        ended=build_single_row(rights, problem, now_ms) if has_ended else None,
        minute=0 if row.ended_ms else now_ms // 60_000,
    )


def build_single_row(rights: Rights, problem: Problem, now_ms: int) -> ProblemRow:
    """Return the row of a problem by itself, without the rest of its incident."""
    [row] = build_problem_rows(rights, list_broker_states(rights, now_ms, [problem.broker.pk]), [(problem,)], now_ms)
    return row


def list_symptoms(rights: Rights, problem: Problem, now_ms: int) -> Sequence[Problem]:
    """Return the active problems of the queue's incident that a problem is or was part of, or else that problem."""
    listed = list_open_problems(rights, problem.broker.pk, None, now_ms, live=True)
    if problem.status is ProblemStatus.RESOLVED:
        problem = _find_continuing_symptom(problem, listed.active) or problem
    else:
        problem = next((one for one in listed.all if one.fault == problem.fault), problem)
    incident = problem.incident
    if incident is None or not incident.queue or problem.status is ProblemStatus.SILENCED:
        return [problem]
    return sort_symptoms([one for one in listed.active if one.incident == incident]) or [problem]


def _find_continuing_symptom(ended: Problem, active: Sequence[Problem]) -> Problem | None:
    queue = find_source_queue(ended, None)
    ended_ms = ended.stored.ended_ms if ended.stored else None
    for problem in active if queue else ():
        is_same_queue = (problem.fault.vhost, problem.source_queue) == (ended.fault.vhost, queue)
        overlaps = ended_ms is None or (problem.since_ms is not None and problem.since_ms <= ended_ms)
        is_earlier = is_aftermath(problem) and (ended.since_ms or 0) - (problem.since_ms or 0) > RELATED_MS
        if is_same_queue and overlaps and not is_earlier:
            return problem
    return None
