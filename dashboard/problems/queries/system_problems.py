"""Lists the system problems that a user may see."""

from collections.abc import Iterable
from dataclasses import dataclass

from django.db.models import QuerySet

from brokers.core.severity import Severity
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, select_system_problems
from brokers.problems.problem import ProblemStatus
from dashboard.accounts.rights import Rights, Role
from dashboard.alerts.queries.recipients import Recipients
from dashboard.problems.queries.filters import Filters

_MOST_RESOLVED = 25


@dataclass(frozen=True, slots=True)
class SystemProblemRow:
    """A system problem as one user sees it."""

    id: int
    kind: str
    name: str
    severity: Severity
    title: str
    detail: str
    advice: str
    started_ms: int
    ended_ms: int | None
    acknowledged_ms: int | None
    acknowledged_by: str
    comment: str
    may_operate: bool
    # The fault is gone, and the problem resolves unless it returns soon.
    is_resolving: bool
    recipients: Recipients | None = None

    @property
    def status(self) -> ProblemStatus:
        if self.ended_ms:
            return ProblemStatus.RESOLVED
        return ProblemStatus.ACKNOWLEDGED if self.acknowledged_ms else ProblemStatus.OPEN


def can_see_system_status(rights: Rights) -> bool:
    """Warren's own health concerns all brokers, so it requires the same role as /metrics."""
    return rights.has_role(Role.VIEWER)


def list_open_system_problems(rights: Rights) -> tuple[SystemProblemRow, ...]:
    """Return the open problems, critical ones first."""
    return _build_rows(rights, _get_visible(rights).filter(ended_ms=None).order_by("severity", "pk"))


def find_system_problem(rights: Rights, problem_id: int) -> SystemProblemRow | None:
    return next(iter(_build_rows(rights, _get_visible(rights).filter(pk=problem_id))), None)


def filter_system_problems(
    rights: Rights, rows: Iterable[SystemProblemRow], filters: Filters, limit: int | None = _MOST_RESOLVED
) -> tuple[SystemProblemRow, ...]:
    """Apply all filters except `owner` to the open `rows`, or to the latest resolved problems."""
    if filters.source or filters.rule or filters.group:
        return ()
    if filters.status == ProblemStatus.RESOLVED:
        rows = _build_rows(rights, filters.select_ended(_get_visible(rights))[:limit])
    words = filters.q.casefold().split()
    return tuple(
        row
        for row in rows
        if filters.status in {"", row.status.value}
        and filters.severity in {"", row.severity.value}
        and all(word in f"{row.title} warren".casefold() for word in words)
    )


def _get_visible(rights: Rights) -> QuerySet[Occurrence]:
    if not can_see_system_status(rights):
        return Occurrence.objects.none()
    problems = select_system_problems()
    return problems if rights.is_global_admin else problems.exclude(kind=SystemKind.TOKEN)


def _build_rows(rights: Rights, problems: Iterable[Occurrence]) -> tuple[SystemProblemRow, ...]:
    return tuple(
        SystemProblemRow(
            id=problem.pk,
            kind=problem.kind,
            name=problem.label,
            severity=Severity(problem.severity),
            title=problem.title,
            detail=f"{problem.detail} {problem.error}".strip() if rights.is_global_admin else problem.detail,
            advice=problem.advice,
            started_ms=problem.started_ms,
            ended_ms=problem.ended_ms,
            acknowledged_ms=problem.acknowledged_ms if problem.is_acknowledged else None,
            acknowledged_by=problem.acknowledged_by if problem.is_acknowledged else "",
            comment=problem.comment,
            may_operate=problem.ended_ms is None and rights.has_role(Role.OPERATOR),
            is_resolving=problem.ended_ms is None and problem.missing_ms is not None,
        )
        for problem in problems
    )
