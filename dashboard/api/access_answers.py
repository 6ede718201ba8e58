"""`/brokers/{id}/access/ask` and `/findings`: who may do what on a broker, and what is wrong with it."""

from __future__ import annotations

from typing import Any, Literal

from django.http import HttpRequest
from django.utils import timezone
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.question import OPERATIONS, QuestionError, question_of
from dashboard.accounts.guards import broker_or_404
from dashboard.api.auth import rights
from dashboard.api.openapi import MAY_FAIL
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Moment, Page, PageQuery, StrictSchema, Text, moment, paged, refuse_unknown
from dashboard.queries.access.findings import matching, open_findings
from dashboard.queries.access.findings_cache import findings_within
from dashboard.queries.access.question_box import decide_in_full
from dashboard.queries.access.visible_permissions import UnreadError, VisibleAccess, visible_access

router = Router(tags=["access"])
MOST_QUESTIONS = 1_000
# A large broker's first findings take this long at most.
_LONGEST_S = 60


class QuestionGiven(StrictSchema):
    """A permission check. docs/access.md lists the arguments that each operation requires."""

    user: Text
    vhost: Text
    operation: Text = Field(description=f"One of {', '.join(OPERATIONS)}.")
    queue: Text | None = None
    exchange: Text | None = Field(None, description="Empty for the default exchange.")
    destination: Text | None = None
    source: Text | None = None
    routing_key: Text | None = None
    passive: bool | None = None
    type: Text | None = Field(None, description="The exchange type, if the exchange does not exist yet.")
    arguments: dict[str, Any] | None = Field(
        None,
        description="The declaration's arguments. They can include the dead-letter exchange or the alternate exchange.",
    )
    dead_letter_exchange: Text | None = Field(None, alias="x-dead-letter-exchange", description="For queue.declare.")
    alternate_exchange: Text | None = Field(None, alias="alternate-exchange", description="For exchange.declare.")
    headers: dict[str, Any] | None = Field(None, description="The message's `CC` and `BCC` headers.")


class QuestionsGiven(StrictSchema):
    """A batch of permission checks."""

    questions: list[QuestionGiven] = Field(max_length=MOST_QUESTIONS, description=f"At most {MOST_QUESTIONS:,}.")


class AnswerItem(Schema):
    """The result of a permission check."""

    allowed: bool | None = Field(description="Null if only the broker or another authorization backend can decide.")
    why: str


class Answers(Schema):
    """The results, in request order."""

    at: Moment = Field(description="When the permissions were read.")
    answers: list[AnswerItem]


class FindingsQuery(PageQuery):
    """Filters for findings."""

    kind: Text = Field("", description="A finding's `code`.")
    user: Text = ""
    vhost: Text = ""


class FindingItem(Schema):
    """A permission problem."""

    code: str
    severity: Literal["notice", "warning", "critical"]
    says: str
    user: str | None
    vhost: str | None
    permission: str | None = Field(description="configure, write or read.")
    expression: str | None = Field(description="The current pattern on the broker.")
    fix: str | None = Field(description="The suggested replacement.")


@router.post(
    "/brokers/{id:broker_id}/access/ask", response=Answers, summary="Check permissions", openapi_extra=MAY_FAIL
)
def ask_access(request: HttpRequest, broker_id: int, body: QuestionsGiven) -> Answers:
    """Evaluate permissions as the broker would, without running the operations.

    Requires the operator role on the broker or on a vhost.
    """
    refuse_unknown(request)
    access = _visible_access(request, broker_id)
    index = access.index
    answers = []
    for number, question in enumerate(body.questions):
        fields: dict[str, Any] = question.model_dump(exclude_none=True, by_alias=True)
        try:
            answer = decide_in_full(
                index.access, question_of(fields), access.external, sees_all_vhosts=index.has_all_vhosts
            )
        except QuestionError as error:
            raise ProblemError(422, errors={f"questions.{number}": str(error)}) from error
        answers.append(AnswerItem(allowed=answer.allowed, why=" ".join(answer.why)))
    return Answers(at=moment(access.at_ms) or "", answers=answers)


@router.get(
    "/brokers/{id:broker_id}/access/findings",
    response=Page[FindingItem],
    summary="List permission findings",
    openapi_extra=MAY_FAIL,
)
def list_access_findings(request: HttpRequest, broker_id: int, query: Query[FindingsQuery]) -> dict[str, Any]:
    """List a broker's permission problems, most severe first. Accepted risks are omitted.

    Requires the operator role on the broker or on a vhost.
    """
    refuse_unknown(request, FindingsQuery)
    access = _visible_access(request, broker_id)
    every = findings_within(access.index, _LONGEST_S)
    if every is None:
        raise ProblemError(503, "The findings for this broker are still being computed. Try again in a minute.")
    unaccepted, _ = open_findings(access.broker, every, timezone.now())
    findings = matching(unaccepted, query.model_dump(include={"kind", "user", "vhost"}))
    return paged(request, query, [_finding_item(finding) for finding in findings[query.span]], len(findings))


def _finding_item(finding: AccessFinding) -> FindingItem:
    return FindingItem(
        code=finding.code,
        severity=finding.severity.value,
        says=finding.says,
        user=finding.user or None,
        vhost=finding.vhost or None,
        permission=finding.permission or None,
        expression=finding.expression or None,
        fix=finding.fix or None,
    )


def _visible_access(request: HttpRequest, broker_id: int) -> VisibleAccess:
    person = rights(request)
    try:
        return visible_access(person, broker_or_404(person, broker_id))
    except UnreadError as error:
        raise ProblemError(503, f"{error.sentence} {error.remedy}".strip()) from error
