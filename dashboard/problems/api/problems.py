"""`/problems`: health checks, alerts, advice and permission findings as one list."""

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse, StreamingHttpResponse
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.core import clock
from brokers.core.severity import Severity
from brokers.findings.models import Source
from brokers.findings.silences.periods import SilenceError
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.problems.problem import Incident, Problem, ProblemStatus
from brokers.teams.ownership import get_user_team_ids
from dashboard.accounts.api import streaming
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.api.broker_names import BrokerId
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Rights
from dashboard.alerts.api.schemas import Acknowledgement, SilenceItem, serialize_silence
from dashboard.core.api import timestamps
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_error_response, build_openapi_media_types
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.core.api.timestamps import FORMATS, SentTime
from dashboard.core.config.base_path import API_ROOT
from dashboard.core.time_range.period import Period
from dashboard.problems.actions import problems as acting
from dashboard.problems.queries.details import build_problem_details
from dashboard.problems.queries.export import iter_csv_chunks
from dashboard.problems.queries.filters import NO_OWNER, Filters, filter_by_owner
from dashboard.problems.queries.groups import select_operable_problems
from dashboard.problems.queries.open_problems import (
    OpenProblems,
    find_problem,
    list_open_problems,
    list_resolved_problems,
)
from dashboard.problems.queries.problem_page import build_single_row
from dashboard.problems.queries.row import ProblemRow
from dashboard.problems.queries.rows import build_problem_rows
from dashboard.problems.queries.system_problems import SystemProblemRow, filter_system_problems

router = Router(tags=["problems"])
_ONE = "/brokers/{id:broker_id}/problems/{key}"
_RESOLVED_MS = 30 * clock.DAY_MS
_CSV = {
    "responses": {
        200: build_openapi_media_types({"text/csv": "One row per problem."}),
        429: build_openapi_error_response(429),
    }
}
_INCIDENT = "/brokers/{id:broker_id}/incidents/{key}"


class ProblemFilters(Schema):
    """The filters of the problem list."""

    broker_id: BrokerId | None = None
    vhost: Text = Field("", max_length=255, description="Includes the problems of the whole broker.")
    severity: Severity | None = None
    source: Source | None = None
    status: ProblemStatus | None = Field(None, description="Defaults to unacknowledged and acknowledged problems.")
    owner: str = Field("", pattern=r"^(mine|none|[0-9]{0,18})$", description="A team ID, `mine` or `none`.")
    q: Text = Field("", max_length=255, description="Words in the title, object, vhost, broker or team.")
    recommendation: bool | None = Field(
        None, description="`false` lists only what needs action now, and `true` only recommendations. Defaults to both."
    )
    incident: Text = Field("", max_length=1000, description="An incident's key.")
    from_: str = Field("", alias="from", description=f"Only problems that were open at this time or later. {FORMATS}.")
    to: str = Field("", description=f"Only problems that began by this time. {FORMATS}.")


class ProblemsQuery(PageQuery, ProblemFilters):
    """The filters and the page of the problem list."""


class IncidentItem(Schema):
    """The evident cause of several problems, such as a down node or a failing queue."""

    key: str = Field(description="Identifies the incident on its broker.")
    title: str
    cause: str | None = Field(description="The key of the problem that caused the others, if there is one.")
    queue: str | None = Field(description="The failing queue, if the problems are its symptoms.")


class ProblemItem(Schema):
    """A problem that affects one object, such as a queue or a node."""

    key: str = Field(description="Identifies the problem on its broker. It is the same each time the fault occurs.")
    broker_id: int
    kind: str = Field(description="The type of object, such as queue, exchange, vhost, node, broker, user or shovel.")
    vhost: str | None
    name: str
    severity: Severity
    status: ProblemStatus
    title: str
    detail: str
    recommendation: bool = Field(description="The problem needs no action today, and sends no notifications.")
    code: str | None = Field(description="The type of the detected fault, as team files name it.")
    level: float | None = Field(description="How bad the fault is, in `unit`.")
    unit: str
    question: bool = Field(description="The broker had the fault when it was added, and it may be expected.")
    expectation_id: int | None = Field(description="Set for a question and for an expected problem.")
    incident: IncidentItem | None
    sources: list[Source]
    alert_ids: list[int]
    team_id: int | None
    team: str | None
    runbook: str | None
    started_at: Moment | None = Field(description="When the first symptom began. Null until the problem is recorded.")
    symptom_started_at: Moment | None = Field(description="When the symptom that pages show as the title began.")
    started_before: bool = Field(description="The problem began at `started_at` or earlier.")
    resolved_at: Moment | None
    ending: str = Field(description="What ended the problem, such as a deletion. Empty if it is open or has recovered.")
    acknowledged_at: Moment | None
    acknowledged_by: str
    comment: str
    silenced_until: Moment | None
    url: str = Field(description="The path of the problem's page.")


class ProblemPage(Page[ProblemItem]):
    """One page of problems."""

    failed_checks: list[str] = Field(description="The checks that crashed or hung. If any, problems may be missing.")


class ProblemWithAdvice(ProblemItem):
    """A problem, with what to do about it and who knows about it."""

    advice: str
    notifications: list[str] = Field(description="Sentences about who was notified, or why nobody was.")


class ProblemSilence(StrictSchema):
    """A silence to create for a problem."""

    reason: Text = Field(min_length=1, max_length=2000)
    ends: SentTime = Field("", max_length=40, description=f"{FORMATS}. Required unless `weekly` is set.")
    weekly: WeeklyHours | None = None
    scope: acting.SilenceScope = Field(
        acting.SilenceScope.PROBLEM, description="Only the problem, or all problems of its object, vhost or broker."
    )


@router.get("/problems", operation_id="list_problems", response=ProblemPage, summary="List problems")
def list_problems(request: HttpRequest, query: Query[ProblemsQuery]) -> dict[str, Any]:
    """List the problems that you can see, most severe first.

    Resolved problems follow, starting with the latest, if you pass a time range or ask for them. Without a range, they
    are those of the last 30 days.
    """
    rights = get_api_rights(request)
    problems, listed = _select_problems(rights, query)
    rows = build_problem_rows(rights, problems.facts, [(one,) for one in listed[query.page_slice]], clock.now_ms())
    page = build_page(request, query, [serialize_problem(row) for row in rows], len(listed))
    return page | {"failed_checks": sorted({name for names in problems.failed_checks.values() for name in names})}


@router.get("/problems.csv", operation_id="export_problems", summary="Export problems as CSV", openapi_extra=_CSV)
def export_problems(request: HttpRequest, query: Query[ProblemFilters]) -> StreamingHttpResponse:
    """Export every problem that `GET /problems` lists with the same filters, followed by Warren's own."""
    rights = get_api_rights(request)
    problems, listed = _select_problems(rights, query)
    system: list[SystemProblemRow] = []
    if query.owner in {"", NO_OWNER} and not (query.recommendation or query.incident):
        filters = _read_filters(query)
        system += filter_system_problems(rights, problems.system, filters, limit=None)
        if not query.status and (query.from_ or query.to):
            system += filter_system_problems(rights, (), replace(filters, status=ProblemStatus.RESOLVED), limit=None)
    chunks = iter_csv_chunks(listed, system)
    return streaming.build_download_response(request, rights, chunks, "text/csv", "problems.csv")


def _read_filters(query: ProblemFilters) -> Filters:
    period = Period(
        timestamps.parse_timestamp_field("from", query.from_), timestamps.parse_timestamp_field("to", query.to)
    )
    if period.end_ms is not None and (period.start_ms or 0) > period.end_ms:
        raise ProblemError(422, errors={"from": "`from` must not be later than `to`."})
    recent = Period(clock.now_ms() - _RESOLVED_MS)
    return Filters.from_query_params(dict(query), period if period.is_limited else recent)


def _select_problems(rights: Rights, query: ProblemFilters) -> tuple[OpenProblems, Sequence[Problem]]:
    if query.broker_id is not None:
        get_broker_or_404(rights, query.broker_id)
    filters, has_range = _read_filters(query), bool(query.from_ or query.to)
    problems = list_open_problems(rights, query.broker_id, query.vhost, clock.now_ms())
    candidates = list(problems.all if query.status or has_range else problems.active)
    if query.status is ProblemStatus.RESOLVED or has_range:
        candidates += list_resolved_problems(rights, problems, query.vhost, filters, None)
    listed = filter_by_owner(filters.filter_problems(candidates), query.owner, get_user_team_ids(rights.user_id))
    return problems, [
        problem
        for problem in listed
        if query.status in {None, problem.status}
        and query.recommendation in {None, problem.is_recommendation}
        and query.incident in {"", problem.incident and problem.incident.key}
    ]


@router.get(_ONE, operation_id="get_problem", response=ProblemWithAdvice, summary="Get a problem")
def get_problem(request: HttpRequest, broker_id: int, key: str) -> ProblemWithAdvice:
    """Return a problem that is open or resolved.

    For a resolved problem, the response describes its last occurrence.
    """
    rights, now = get_api_rights(request), clock.now_ms()
    problem = get_problem_or_404(request, broker_id, key)
    # An incident only shows among all of the broker's problems.
    listed = list_open_problems(rights, broker_id, None, now, live=True).all
    problem.incident = next((one.incident for one in listed if one.fault == problem.fault), None)
    row = build_single_row(rights, problem, now)
    details = build_problem_details(rights, row, now)
    return ProblemWithAdvice(
        **dict(serialize_problem(row)), advice=details.advice, notifications=list(details.notifications)
    )


@router.post(
    f"{_ONE}/acknowledge", operation_id="acknowledge_problem", response=ProblemItem, summary="Acknowledge a problem"
)
def acknowledge_problem(request: HttpRequest, broker_id: int, key: str, body: Acknowledgement) -> ProblemItem:
    """Stop the problem's reminders and escalation. Requires the operator role on its vhost or broker."""
    acting.acknowledge_single_problem(get_api_actor(request), get_problem_or_404(request, broker_id, key), body.comment)
    return get_problem(request, broker_id, key)


@router.delete(
    f"{_ONE}/acknowledge",
    operation_id="unacknowledge_problem",
    response={204: None},
    summary="Remove an acknowledgment",
)
def unacknowledge_problem(request: HttpRequest, broker_id: int, key: str) -> Status[None]:
    """Resume the problem's reminders and escalation. Requires the operator role on its vhost or broker."""
    acting.unacknowledge_problems(get_api_actor(request), [get_problem_or_404(request, broker_id, key)])
    return Status(HTTPStatus.NO_CONTENT, None)


@router.post(
    f"{_ONE}/silence", operation_id="silence_problem", response={201: SilenceItem}, summary="Silence a problem"
)
def silence_problem(
    request: HttpRequest, response: HttpResponse, broker_id: int, key: str, body: ProblemSilence
) -> Status[SilenceItem]:
    """Hide the problem and stop its notifications. Requires the operator role on its vhost or broker."""
    problem = get_problem_or_404(request, broker_id, key)
    ends_ms = timestamps.parse_timestamp_field("ends", body.ends)
    try:
        [silence] = acting.silence_problems(
            get_api_actor(request), [problem], body.scope, ends_ms, body.reason, weekly=body.weekly
        )
    except SilenceError as error:
        raise ProblemError(422, errors=error.problems) from error
    response.headers["Location"] = f"{API_ROOT}/alerts/silences/{silence.pk}"
    return Status(HTTPStatus.CREATED, serialize_silence(silence))


@router.post(
    f"{_INCIDENT}/acknowledge",
    operation_id="acknowledge_incident",
    response={204: None},
    summary="Acknowledge an incident",
)
def acknowledge_incident(request: HttpRequest, broker_id: int, key: str, body: Acknowledgement) -> Status[None]:
    """Acknowledge all of the incident's open problems in the vhosts in which you have the operator role."""
    acting.acknowledge_problems(get_api_actor(request), _get_incident_or_404(request, broker_id, key), body.comment)
    return Status(HTTPStatus.NO_CONTENT, None)


@router.delete(
    f"{_INCIDENT}/acknowledge",
    operation_id="unacknowledge_incident",
    response={204: None},
    summary="Remove an incident's acknowledgment",
)
def unacknowledge_incident(request: HttpRequest, broker_id: int, key: str) -> Status[None]:
    """Resume the incident's reminders and escalation in the vhosts in which you have the operator role."""
    acting.unacknowledge_problems(get_api_actor(request), _get_incident_or_404(request, broker_id, key))
    return Status(HTTPStatus.NO_CONTENT, None)


def _get_incident_or_404(request: HttpRequest, broker_id: int, key: str) -> list[Problem]:
    rights = get_api_rights(request)
    get_broker_or_404(rights, broker_id)
    listed = list_open_problems(rights, broker_id, None, clock.now_ms()).active
    members = [problem for problem in listed if problem.incident and problem.incident.key == key]
    if not members:
        raise Http404("Incident not found, or you don't have access to it.")
    # If the user may operate on none of them, the action refuses the request.
    return select_operable_problems(rights, members) or members


def get_problem_or_404(request: HttpRequest, broker_id: int, key: str) -> Problem:
    get_broker_or_404(get_api_rights(request), broker_id)
    problem = find_problem(get_api_rights(request), broker_id, key, clock.now_ms())
    if problem is None:
        raise Http404("Problem not found, or you don't have access to it.")
    return problem


def _serialize_incident(incident: Incident) -> IncidentItem:
    return IncidentItem(
        key=incident.key,
        title=incident.title,
        cause=incident.cause.key if incident.cause else None,
        queue=incident.queue or None,
    )


def serialize_problem(row: ProblemRow) -> ProblemItem:
    problem, acknowledgment = row.problem, row.acknowledgment
    fault, team = problem.fault, problem.team
    finding = problem.finding
    title, detail = row.api_text
    return ProblemItem(
        key=fault.key,
        broker_id=fault.broker_id,
        kind=fault.kind,
        vhost=fault.vhost or None,
        name=problem.broker.name if fault.kind == "broker" else fault.name,
        severity=problem.severity,
        status=problem.status,
        title=title,
        detail=f"{detail} {row.command}".strip(),
        recommendation=problem.is_recommendation,
        code=finding.code if finding else None,
        level=finding.level if finding else None,
        unit=finding.unit if finding else "",
        question=finding is not None and finding.is_question,
        expectation_id=finding.verdict.expectation_id if finding and finding.verdict else None,
        incident=_serialize_incident(problem.incident) if problem.incident else None,
        sources=problem.sources,
        alert_ids=[alert.id for alert in problem.alerts],
        team_id=team.pk if team else None,
        team=team.name if team else None,
        runbook=row.runbook or None,
        started_at=format_timestamp(row.started_ms),
        symptom_started_at=format_timestamp(row.since_ms),
        started_before=row.started_before,
        resolved_at=format_timestamp(row.ended_ms),
        ending=row.ending,
        acknowledged_at=format_timestamp(acknowledgment.at_ms) if acknowledgment else None,
        acknowledged_by=acknowledgment.by if acknowledgment else "",
        comment=acknowledgment.comment if acknowledgment else "",
        silenced_until=format_timestamp(problem.silence.ends_ms) if problem.silence else None,
        url=row.url,
    )
