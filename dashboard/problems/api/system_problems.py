"""`/system/problems`: Warren's own faults. They aren't in `/problems`, whose clients expect a broker in each item."""

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.core.severity import Severity
from brokers.problems.problem import ProblemStatus
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.rights import Rights
from dashboard.alerts.api.schemas import Acknowledgement
from dashboard.core.api.schemas import Moment, Page, PageQuery, build_page, format_timestamp
from dashboard.problems.actions.system_problems import acknowledge_system_problem, unacknowledge_system_problem
from dashboard.problems.queries.filters import Filters
from dashboard.problems.queries.system_problems import (
    SystemProblemRow,
    filter_system_problems,
    find_system_problem,
    list_open_system_problems,
)

router = Router(tags=["problems"])
_ACKNOWLEDGE = "/system/problems/{id:problem_id}/acknowledge"


class SystemProblemsQuery(PageQuery):
    """The filters of the list of system problems."""

    severity: Severity | None = None
    status: ProblemStatus | None = Field(None, description="Defaults to open problems. `resolved` lists the latest 25.")


class SystemProblemItem(Schema):
    """A fault of Warren itself."""

    id: int
    kind: str = Field(description="task, stall, channel, backup, disk, silence or token.")
    name: str
    severity: Severity
    status: ProblemStatus
    title: str
    detail: str
    advice: str
    started_at: Moment
    resolved_at: Moment | None
    acknowledged_at: Moment | None
    acknowledged_by: str
    comment: str


@router.get(
    "/system/problems",
    operation_id="list_system_problems",
    response=Page[SystemProblemItem],
    summary="List system problems",
)
def list_problems(request: HttpRequest, query: Query[SystemProblemsQuery]) -> dict[str, Any]:
    """List Warren's own problems, most severe first. The list is empty without a role on all brokers."""
    rights = get_api_rights(request)
    rows = filter_system_problems(rights, list_open_system_problems(rights), Filters.from_query_params(dict(query)))
    return build_page(request, query, [_serialize(row) for row in rows[query.page_slice]], len(rows))


@router.post(
    _ACKNOWLEDGE,
    operation_id="acknowledge_system_problem",
    response=SystemProblemItem,
    summary="Acknowledge a system problem",
)
def acknowledge(request: HttpRequest, problem_id: int, body: Acknowledgement) -> SystemProblemItem:
    """Stop the problem's reminders. Requires the operator role on all brokers."""
    rights = get_api_rights(request)
    acknowledge_system_problem(get_api_actor(request), get_system_problem_or_404(rights, problem_id), body.comment)
    return _serialize(get_system_problem_or_404(rights, problem_id))


@router.delete(
    _ACKNOWLEDGE,
    operation_id="unacknowledge_system_problem",
    response={204: None},
    summary="Remove a system problem's acknowledgment",
)
def unacknowledge(request: HttpRequest, problem_id: int) -> Status[None]:
    """Resume the problem's reminders. Requires the operator role on all brokers."""
    problem = get_system_problem_or_404(get_api_rights(request), problem_id)
    unacknowledge_system_problem(get_api_actor(request), problem)
    return Status(HTTPStatus.NO_CONTENT, None)


def get_system_problem_or_404(rights: Rights, problem_id: int) -> SystemProblemRow:
    problem = find_system_problem(rights, problem_id)
    if problem is None:
        raise Http404("Problem not found, or you don't have access to it.")
    return problem


def _serialize(row: SystemProblemRow) -> SystemProblemItem:
    return SystemProblemItem(
        id=row.id,
        kind=row.kind,
        name=row.name,
        severity=row.severity,
        status=row.status,
        title=row.title,
        detail=row.detail,
        advice=row.advice,
        started_at=format_timestamp(row.started_ms),
        resolved_at=format_timestamp(row.ended_ms),
        acknowledged_at=format_timestamp(row.acknowledged_ms),
        acknowledged_by=row.acknowledged_by,
        comment=row.comment,
    )
