"""API endpoints that check what RabbitMQ users are allowed to do, and list problems with their permissions."""

from threading import TIMEOUT_MAX
from typing import Any, Literal, cast

from django.http import HttpRequest
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.rabbitmq.permissions.findings import AccessFinding
from brokers.rabbitmq.permissions.question import OPERATIONS, QuestionError, parse_access_question
from dashboard.access.queries.findings import filter_findings, split_open_and_accepted_findings
from dashboard.access.queries.findings_cache import wait_for_all_findings
from dashboard.access.queries.markup import strip_markup
from dashboard.access.queries.permission_check import decide_access_with_external_auth, run_permission_check
from dashboard.access.queries.visible_permissions import (
    PermissionsUnavailableError,
    VisibleAccess,
    load_visible_permissions,
)
from dashboard.accounts.api.auth import CommandRequest, get_api_rights
from dashboard.accounts.guards import get_broker_or_404
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp

router = Router(tags=["access"])
MOST_QUESTIONS = 1_000
# The longest wait for a large broker's findings to be computed.
_LONGEST_S = 60


class QuestionGiven(StrictSchema):
    """A request to check whether a RabbitMQ user may perform an operation.

    See docs/reference/manage/access.md for the fields that each operation requires.
    """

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
    """The results of a batch of permission checks, in the same order as in the request."""

    at: Moment = Field(description="When the permissions were read.")
    answers: list[AnswerItem]


class WhoQuery(Schema):
    """An operation and the objects that it applies to."""

    vhost: Text = Field(min_length=1)
    operation: Text = Field(description=f"One of {', '.join(OPERATIONS)}.")
    queue: Text | None = None
    exchange: Text | None = Field(None, description="Empty for the default exchange.")
    destination: Text | None = None
    source: Text | None = None
    routing_key: Text | None = None


class WhoItem(Schema):
    """A RabbitMQ user, or a Warren account or token, that can perform an operation."""

    type: Literal["rabbitmq_user", "member", "service_account", "token"]
    name: str = Field(description="For a token, the name of its owner.")
    token: str | None = Field(None, description="The token's name.")
    certain: bool = Field(description="False if access depends on something that Warren can't check.")
    live: bool = Field(default=False, description="True if the access comes from an open connection, not a permission.")
    why: str


class WhoAnswer(Schema):
    """Everyone who can perform an operation."""

    at: Moment = Field(description="When the permissions were read.")
    allowed: list[WhoItem]
    can_grant_themselves: list[str] = Field(description="Other RabbitMQ users with the administrator tag.")
    complete: bool = Field(
        description="False if you can't list members, the broker has an external auth backend, or the access of a "
        "connected user is unknown."
    )
    note: str


class FindingsQuery(PageQuery):
    """Filters for the list of permission problems."""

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
    names: list[str] = Field(description="The affected users, vhosts or queues. Empty unless you can see all vhosts.")


@router.post(
    "/brokers/{id:broker_id}/access/ask",
    operation_id="ask_access",
    response=Answers,
    summary="Check permissions",
)
def check_permissions(request: HttpRequest, broker_id: int, body: QuestionsGiven) -> Answers:
    """Check whether RabbitMQ would allow users to perform the given operations, without running them.

    Requires the operator role on the broker or on one of its vhosts.
    """
    access = _load_permissions_visible_to_user(request, broker_id)
    index = access.index
    answers = []
    for number, question in enumerate(body.questions):
        fields: dict[str, Any] = question.model_dump(exclude_none=True, by_alias=True)
        try:
            parsed = parse_access_question(fields)
        except QuestionError as error:
            raise ProblemError(422, errors={f"questions.{number}": str(error)}) from error
        answer = decide_access_with_external_auth(
            index.access, parsed, access.external, sees_all_vhosts=index.has_all_vhosts
        )
        if not answer.allowed:
            answer = access.live.annotate(parsed, answer)
        answers.append(AnswerItem(allowed=answer.allowed, why=" ".join(answer.why)))
    return Answers(at=format_timestamp(access.at_ms) or "", answers=answers)


@router.get(
    "/brokers/{id:broker_id}/access/who",
    operation_id="list_who_can",
    response=WhoAnswer,
    summary="List who can perform an operation",
)
def list_who_can(request: HttpRequest, broker_id: int, query: Query[WhoQuery]) -> WhoAnswer:
    """List the RabbitMQ users and Warren's members, service accounts and tokens that can perform an operation.

    Requires the operator role in the vhost. Only an administrator of all brokers gets Warren's accounts and tokens.
    """
    access, fields = _load_permissions_visible_to_user(request, broker_id), query.model_dump(exclude_none=True)
    try:
        parse_access_question({"user": "", **fields})
    except QuestionError as error:
        raise ProblemError(422, errors={"operation": str(error)}) from error
    result = run_permission_check(access, fields)
    if result is None or result.warren is None:
        raise ProblemError(404, "This vhost doesn’t exist, or you don’t have access to it.")
    allowed = [
        WhoItem(
            type="rabbitmq_user",
            name=one.user.name,
            token=None,
            certain=one.sure,
            live=one.is_live,
            why=strip_markup(one.why),
        )
        for one in result.people or ()
    ]
    allowed += [
        WhoItem(type=one.kind, name=one.account, token=one.token or None, certain=one.is_certain, why=one.why)
        for one in result.warren.principals or ()
    ]
    has_unknown_connections = any(one.is_live and not one.sure for one in result.people or ())
    return WhoAnswer(
        at=format_timestamp(access.at_ms) or "",
        allowed=allowed,
        can_grant_themselves=[user.name for user in result.administrators],
        complete=access.sees_members and not (access.external or result.unchecked or has_unknown_connections),
        note=" ".join(filter(None, (result.warren.note, result.note, result.unchecked))),
    )


@router.get(
    "/brokers/{id:broker_id}/access/findings",
    operation_id="list_access_findings",
    response=Page[FindingItem],
    summary="List permission findings",
)
def list_access_findings(request: HttpRequest, broker_id: int, query: Query[FindingsQuery]) -> dict[str, Any]:
    """List the problems with a broker's permissions, most severe first.

    Problems that were marked as accepted risks are omitted. Requires the operator role on the broker or on one of its
    vhosts.
    """
    access = _load_permissions_visible_to_user(request, broker_id)
    # A local command can't try again: the work ends with its process.
    every = wait_for_all_findings(access, TIMEOUT_MAX if isinstance(request, CommandRequest) else _LONGEST_S)
    if every is None:
        raise ProblemError(503, "The findings for this broker are still being computed. Try again in a minute.")
    unaccepted, _ = split_open_and_accepted_findings(access.broker, every)
    findings = filter_findings(unaccepted, query.model_dump(include={"kind", "user", "vhost"}))
    return build_page(
        request, query, [_serialize_finding(finding, access) for finding in findings[query.page_slice]], len(findings)
    )


def _serialize_finding(finding: AccessFinding, access: VisibleAccess) -> FindingItem:
    return FindingItem(
        code=finding.code,
        severity=cast("Literal['notice', 'warning', 'critical']", finding.severity.value),
        says=finding.says,
        user=finding.user or None,
        vhost=finding.vhost or None,
        permission=finding.permission or None,
        expression=finding.expression or None,
        fix=finding.fix or None,
        names=list(finding.names) if access.index.has_all_vhosts else [],
    )


def _load_permissions_visible_to_user(request: HttpRequest, broker_id: int) -> VisibleAccess:
    person = get_api_rights(request)
    try:
        return load_visible_permissions(person, get_broker_or_404(person, broker_id))
    except PermissionsUnavailableError as error:
        raise ProblemError(503, f"{error.detail} {error.remedy}".strip()) from error
