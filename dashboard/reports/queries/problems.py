"""Counts the problems of a period, and describes the worst of them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import batched, islice

from django.db.models import Case, Count, F, Max, When
from django.urls import reverse

from brokers.core.severity import RANKS
from brokers.core.text import formats
from brokers.findings.models import Occurrence
from brokers.problems.broker_problems import assign_owners
from brokers.problems.problem import Problem, ProblemStatus
from brokers.registry.models import Broker
from brokers.registry.slots import BATCH
from dashboard.problems.queries import open_problems
from dashboard.problems.queries.details import list_preceding_changes
from dashboard.problems.queries.filters import Filters, collapse_incidents, filter_by_owner
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_problem_rows
from dashboard.problems.queries.system_problems import filter_system_problems
from dashboard.reports.queries.selection import MOST_ROWS, ReportSelection
from dashboard.timeline.queries import Event

_DURATION = F("ended_ms") - F("since_ms")
_RANK = Case(*(When(severity=severity, then=rank) for severity, rank in RANKS.items()))


@dataclass(frozen=True, slots=True)
class ReportedProblem:
    """A problem with its whole duration, which can extend beyond the period."""

    row: ProblemRow
    duration_s: float | None
    change: Event | None
    url: str

    @property
    def duration_text(self) -> str:
        return formats.UNKNOWN if self.duration_s is None else formats.format_duration(self.duration_s)


@dataclass(frozen=True, slots=True)
class ProblemSummary:
    """As on the Open and History tabs, the counts include Warren's own problems. `worst` has only the brokers'."""

    open_count: int
    resolved_count: int
    system_count: int
    worst: list[ReportedProblem]


def summarize_problems(selection: ReportSelection, listed: open_problems.OpenProblems, now_ms: int) -> ProblemSummary:
    """Summarize the problems that were open at some time in the period. An open incident counts once."""
    filters = Filters(period=selection.period)
    unresolved = [problem for problem in listed.all if problem.active or problem.lacks_data]
    active = collapse_incidents(_select_reported(selection, filters.filter_problems(unresolved)))
    resolved = _select_reported(selection, filters.filter_problems(open_problems.list_ending_problems(listed, filters)))
    resolved_count = len(resolved)
    for broker in listed.brokers.values():
        count, worst = _read_history(selection, broker)
        resolved_count += count
        resolved += worst
    ranked = sorted([*active, *resolved], key=lambda problem: _rank_problem(problem, now_ms))
    rows = build_problem_rows(selection.rights, listed.facts, [(one,) for one in ranked[:MOST_ROWS]], now_ms)
    system_open = system_resolved = 0
    if selection.team is None:
        system_open = sum(row.started_ms <= selection.end_ms for row in listed.system)
        history = replace(filters, status=ProblemStatus.RESOLVED)
        system_resolved = len(filter_system_problems(selection.rights, (), history, limit=None))
    return ProblemSummary(
        open_count=len(active) + system_open,
        resolved_count=resolved_count + system_resolved,
        system_count=system_open + system_resolved,
        worst=[_describe_problem(selection, row, now_ms) for row in rows],
    )


def _select_reported(selection: ReportSelection, problems: Sequence[Problem]) -> list[Problem]:
    return [problem for problem in filter_by_owner(problems, selection.owner, ()) if not problem.is_recommendation]


def _read_history(selection: ReportSelection, broker: Broker) -> tuple[int, list[Problem]]:
    """Return the number of a broker's resolved problems, and the worst of them.

    Records of the same fault have the same visibility and owner, so only one of each is loaded to check that.
    """
    read = partial(open_problems.iter_resolved_problems, selection.rights, broker, selection.vhost)
    records = open_problems.select_resolved_records(Filters(period=selection.period)).filter(broker=broker)
    faults = records.filter(needs_action=True).order_by().values("key", "source", "severity", "queues")
    totals = faults.annotate(sample=Max("pk"), count=Count("pk"), longest=Max(_DURATION))
    groups = {group["sample"]: group for group in totals}
    batches = batched(groups, BATCH, strict=False)
    samples = assign_owners([one for ids in batches for one in read(Occurrence.objects.filter(pk__in=ids))])
    reported = [groups[one.stored.id] for one in _select_reported(selection, samples) if one.stored]
    reported.sort(key=lambda group: (RANKS[group["severity"]], -group["longest"]))
    ordered = records.filter(key__in=[group["key"] for group in reported[:MOST_ROWS]]).order_by(_RANK, -_DURATION, "pk")
    worst = (one for one in read(ordered) if _select_reported(selection, assign_owners([one])))
    return sum(group["count"] for group in reported), list(islice(worst, MOST_ROWS))


def _rank_problem(problem: Problem, now_ms: int) -> tuple[int, int]:
    ended_ms = problem.stored.ended_ms if problem.stored else None
    return RANKS[problem.severity], (problem.title_since_ms or problem.since_ms or now_ms) - (ended_ms or now_ms)


def _describe_problem(selection: ReportSelection, row: ProblemRow, now_ms: int) -> ReportedProblem:
    fault = row.problem.fault
    url = row.url
    # A problem's page shows its latest occurrence, so an earlier one links to History.
    if row.ended_ms and Occurrence.objects.filter(key=fault.key, since_ms__gt=row.ended_ms).exists():
        query = {"q": f"{row.title} {fault.name}", "from": row.ended_ms - 1, "to": row.ended_ms}
        url = reverse("pages:broker_alert_history", args=[fault.broker_id], query=query)
    duration_s = ((row.ended_ms or now_ms) - row.since_ms) / 1000 if row.since_ms else None
    changes = list_preceding_changes(selection.rights, row, now_ms)
    return ReportedProblem(row, duration_s, changes[0] if changes else None, url)
