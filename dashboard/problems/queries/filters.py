"""Filters the problem list and groups an incident, or similar problems, into one row."""

from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from django.db.models import QuerySet

from brokers.core.severity import Severity
from brokers.findings.models import Occurrence, Source
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import sort_symptoms
from dashboard.core.cells import hash_static_content
from dashboard.core.time_range.period import Period

MY_TEAMS, NO_OWNER = "mine", "none"
# Up to this many similar problems get their own rows.
LISTED_SINGLY = 5
_LONGEST = 255
_TEXT_FILTERS = ("owner", "severity", "source", "status", "rule", "group", "q")
ALL_TIME = Period()


@dataclass(frozen=True, slots=True)
class Filters:
    """`owner` is "mine", "none" or a team ID. `group` is the ID of an incident or a group of similar problems."""

    owner: str = ""
    severity: str = ""
    source: str = ""
    status: str = ""
    rule: str = ""
    group: str = ""
    q: str = ""
    # Only problems that were open at some time in it match.
    period: Period = ALL_TIME

    @classmethod
    def from_query_params(cls, params: Mapping[str, Any], period: Period = ALL_TIME) -> Filters:
        """Read the filters from a query string, ignoring an invalid severity, source or status."""
        choices = {"severity": [*Severity], "source": Source.values, "status": ProblemStatus.values}
        values = {name: str(params.get(name) or "").strip()[:_LONGEST] for name in _TEXT_FILTERS}
        valid = {name: value for name, value in values.items() if value in choices.get(name, [value])}
        return cls(**valid, period=period)

    @property
    def params(self) -> dict[str, str]:
        """The filters that are set."""
        return {name: value for name in _TEXT_FILTERS if (value := getattr(self, name))}

    def select_ended(self, records: QuerySet[Occurrence]) -> QuerySet[Occurrence]:
        """Return the ended records within the period, starting with the latest."""
        records = records.filter(ended_ms__gte=self.period.start_ms or 0)
        if self.period.end_ms is not None:
            records = records.filter(started_ms__lte=self.period.end_ms)
        return records.order_by("-ended_ms", "-pk")

    def filter_problems(self, problems: Sequence[Problem]) -> Sequence[Problem]:
        """Return the problems that match every filter except the owner filter."""
        if self.status == ProblemStatus.SILENCED:
            problems = [problem for problem in problems if problem.is_silenced]
        elif self.status:
            problems = [problem for problem in problems if problem.status == self.status]
        if (end_ms := self.period.end_ms) is not None:
            problems = [problem for problem in problems if (problem.since_ms or end_ms) <= end_ms]
        if self.severity:
            problems = [problem for problem in problems if problem.severity == self.severity]
        if self.source:
            problems = [problem for problem in problems if self.source in problem.sources]
        if self.rule:
            problems = [one for one in problems if any(str(alert.rule.pk) == self.rule for alert in one.alerts)]
        if self.group:
            problems = [one for one in problems if self.group in {compute_group_id(one), compute_fold_id(one)}]
        if words := self.q.casefold().split():
            problems = [problem for problem in problems if all(map(_build_search_text(problem).__contains__, words))]
        return problems


def filter_by_owner(problems: Sequence[Problem], owner: str, my_team_ids: Collection[int]) -> Sequence[Problem]:
    if not owner:
        return problems
    if owner == NO_OWNER:
        return [problem for problem in problems if problem.team is None]
    wanted = {str(team_id) for team_id in my_team_ids} if owner == MY_TEAMS else {owner}
    return [problem for problem in problems if problem.team and str(problem.team.pk) in wanted]


def group_similar_problems(problems: Iterable[Problem]) -> list[Sequence[Problem]]:
    """Group problems so that each group can be shown as a single row, at the position of its first problem.

    The problems of an incident always form a group, which starts with the cause. Other problems are similar if they
    have the same title, vhost, owner, severity and status. If only a few are similar, each keeps its own row.
    """
    groups: dict[Hashable, list[Problem]] = {}
    placed = []
    for problem in problems:
        state = None if problem.incident else (problem.severity, problem.status)
        group = groups.setdefault((_get_similarity_key(problem), state), [])
        group.append(problem)
        placed.append((problem, group))
    rows: list[Sequence[Problem]] = []
    for problem, group in placed:
        if not problem.incident and len(group) <= LISTED_SINGLY:
            rows.append([problem])
        elif problem is group[0] and is_queue_incident(group):
            rows.append(sort_symptoms(group))
        elif problem is group[0]:
            rows.append(sorted(group, key=is_incident_cause, reverse=True) if problem.incident else group)
    return _fold_similar_incidents(rows)


def _fold_similar_incidents(rows: Sequence[Sequence[Problem]]) -> list[Sequence[Problem]]:
    """Let many queues that fail in the same way share a row, as similar problems do."""
    similar: dict[str, list[Sequence[Problem]]] = {}
    for row in rows:
        if fold_id := compute_fold_id(row[0]):
            similar.setdefault(fold_id, []).append(row)
    folded: list[Sequence[Problem]] = []
    for row in rows:
        incidents = similar.get(compute_fold_id(row[0]), [])
        if len(incidents) <= LISTED_SINGLY:
            folded.append(row)
        elif row is incidents[0]:
            folded.append([problem for incident in incidents for problem in incident])
    return folded


def split_by_queue_incident(problems: Iterable[Problem]) -> list[Sequence[Problem]]:
    """Return each problem by itself, except that the symptoms of one queue stay together."""
    parts: dict[Hashable, list[Problem]] = {}
    for problem in problems:
        key = problem.incident.key if problem.incident and problem.incident.queue else id(problem)
        parts.setdefault(key, []).append(problem)
    return [sort_symptoms(part) if part[1:] else part for part in parts.values()]


def is_queue_incident(problems: Sequence[Problem]) -> bool:
    """Return whether all the problems are symptoms of the same queue."""
    incident = problems[0].incident
    return bool(incident and incident.queue) and all(one.incident == incident for one in problems)


def compute_fold_id(problem: Problem) -> str:
    """Return the ID that similar queue incidents share, or "" for a problem that is in none."""
    if problem.incident is None or not problem.incident.queue:
        return ""
    team_id = problem.team.pk if problem.team else 0
    return _hash_similarity_key((problem.fault.broker_id, problem.fault.vhost, problem.incident.title, team_id))


def is_incident_cause(problem: Problem) -> bool:
    return problem.incident is not None and problem.incident.cause == problem.fault


def collapse_incidents(problems: Iterable[Problem]) -> list[Problem]:
    """Return the problems with only the first one of each incident, so that an incident is counted once."""
    first: dict[Hashable, Problem] = {}
    return [one for one in problems if not one.incident or first.setdefault(_get_similarity_key(one), one) is one]


def compute_group_id(problem: Problem) -> str:
    """Return the ID of a problem's incident or group of similar problems, whatever its severity and status."""
    return _hash_similarity_key(_get_similarity_key(problem))


def _get_similarity_key(problem: Problem) -> Hashable:
    fault, team = problem.fault, problem.team
    if problem.incident:
        return fault.broker_id, problem.incident.key
    return fault.broker_id, fault.vhost, fault.kind, problem.title, team.id if team else 0


@lru_cache(maxsize=4096)
def _hash_similarity_key(similarity: Hashable) -> str:
    return hash_static_content(similarity)


def _build_search_text(problem: Problem) -> str:
    fault, team = problem.fault, problem.team.name if problem.team else ""
    titles = [
        problem.title,
        problem.finding.title if problem.finding else "",
        *(one.rule.name for one in problem.alerts),
    ]
    incident = problem.incident.title if problem.incident else ""
    place = (fault.name, problem.source_queue or problem.subject, fault.vhost, problem.broker.name)
    return "\n".join((*titles, incident, *place, team)).casefold()
