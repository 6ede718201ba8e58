"""`/expectations`: the problems that are marked as expected."""

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.findings.silences.matching import recurs_by_default
from brokers.findings.silences.models import Origin, Silence, Until
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.accounts.guards import get_broker_or_404
from dashboard.alerts.queries.visible_alerts import get_visible_brokers
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.problems.actions import expectations as acting
from dashboard.problems.api.problems import get_problem_or_404
from dashboard.problems.queries.expectations import (
    find_expected_finding,
    find_included_fault,
    get_expectation_or_404,
)
from dashboard.problems.queries.silenced import list_silences

router = Router(tags=["problems"])


class ExpectationsQuery(PageQuery):
    """The filters of the expectation list."""

    broker_id: BrokerId | None = None
    vhost: Text = Field("", max_length=255, description="Includes the expectations of the whole broker.")


class ExpectationItem(Schema):
    """A fault of one object that is not a problem, unless it gets worse."""

    id: int
    broker_id: int
    kind: str
    vhost: str | None
    name: str
    code: str
    title: str
    severity: str = Field(description="The problem reopens at a higher severity.")
    level: float | None = Field(description="The level when the problem was marked.")
    up_to: float | None = Field(description="The problem reopens above this level.")
    unit: str
    recurring: bool = Field(description="Later occurrences are expected too.")
    reason: str
    created_by: str | None = Field(description="Null if a team's pattern matched.")
    created_at: Moment
    problem_key: str | None = Field(description="Null while the fault is absent.")
    exceeded: bool = Field(description="The problem has reopened.")


class NewExpectation(StrictSchema):
    """Why a problem is expected, and when it reopens."""

    reason: Text = Field("", max_length=2000)
    up_to: float | None = Field(
        None, allow_inf_nan=False, description="Defaults to about twice the problem's `level`. Null allows any level."
    )
    recurring: bool | None = Field(
        None, description="Expect later occurrences too. Defaults to true if the fault could be by design."
    )


@router.get(
    "/expectations", operation_id="list_expectations", response=Page[ExpectationItem], summary="List expectations"
)
def list_all(request: HttpRequest, query: Query[ExpectationsQuery]) -> dict[str, Any]:
    """List what is marked as expected, starting with the problems that have reopened."""
    rights = get_api_rights(request)
    if query.broker_id is None:
        brokers = get_visible_brokers(rights)
    else:
        brokers = {query.broker_id: get_broker_or_404(rights, query.broker_id)}
    rows = [row for row in list_silences(rights, brokers, query.vhost) if row.until == Until.WORSE]
    return build_page(request, query, [_serialize(row) for row in rows[query.page_slice]], len(rows))


@router.post(
    "/brokers/{id:broker_id}/problems/{key}/expect",
    operation_id="expect_problem",
    response=ExpectationItem,
    summary="Mark a problem as expected",
)
def expect_problem(request: HttpRequest, broker_id: int, key: str, body: NewExpectation) -> ExpectationItem:
    """Close a detected problem until it gets worse. Requires the operator role on its vhost or broker."""
    problem = get_problem_or_404(request, broker_id, key)
    finding = acting.get_finding(problem)
    terms = acting.Terms(
        reason=body.reason,
        recurring=recurs_by_default(finding) if body.recurring is None else body.recurring,
        up_to=body.up_to if "up_to" in body.model_fields_set else "default",
        included=find_included_fault(broker_id, finding),
    )
    try:
        row = acting.mark_as_expected(get_api_actor(request), problem.broker, finding, terms)
    except acting.InvalidExpectationError as error:
        raise ProblemError(422, errors=error.errors) from error
    return _serialize(row)


@router.delete(
    "/brokers/{id:broker_id}/expectations/{id:expectation_id}",
    operation_id="delete_expectation",
    response={204: None},
    summary="Mark a problem as not expected",
)
def delete_expectation(request: HttpRequest, broker_id: int, expectation_id: int) -> Status[None]:
    """Undo an expectation, or answer a question with no. Requires the operator role on its vhost or broker."""
    rights = get_api_rights(request)
    get_broker_or_404(rights, broker_id)
    acting.mark_as_unexpected(get_api_actor(request), get_expectation_or_404(rights, broker_id, expectation_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _serialize(row: Silence) -> ExpectationItem:
    finding = find_expected_finding(row)
    return ExpectationItem(
        id=row.pk,
        broker_id=row.broker_id or 0,
        kind=row.kind,
        vhost=row.vhost or None,
        name=row.name,
        code=row.fault,
        title=row.title,
        severity=row.severity,
        level=row.level,
        up_to=row.known_up_to,
        unit=row.unit,
        recurring=row.recurring,
        reason=row.reason,
        created_by=None if row.origin == Origin.TEAM else row.created_by,
        created_at=format_timestamp(row.created_ms),
        problem_key=finding.get_identity(row.broker_id or 0).key if finding else None,
        exceeded=finding is not None and row.exceeded_ms is not None,
    )
