"""API endpoints for teams, and for each queue's owner, description and runbook."""

from http import HTTPStatus
from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Schema, Status
from pydantic import Field

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.teams.document import (
    NO_TEAM,
    Runbook,
    TeamDocument,
    WorkInterval,
    WorkPatternName,
    check_work_interval,
    team_to_document,
)
from brokers.teams.models import Team
from brokers.teams.ownership import OwnedBy, Owners, load_owners
from brokers.teams.pattern_warnings import list_expectation_warnings, list_pattern_warnings
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.owners import get_owner_column
from dashboard.common.queues.visible_queue import find_queue
from dashboard.common.queues.visible_queues import build_visible_queue_rows
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Page, PageQuery, StrictSchema, Text, build_page, format_timestamp
from dashboard.core.config.base_path import API_ROOT
from dashboard.teams import actions as acting
from dashboard.teams.queries.directory import VisibleTeams

router = Router(tags=["teams"])


class TeamItem(TeamDocument):
    """A team that owns queues.

    Its queue name patterns are listed only for the brokers and vhosts that you can access.
    """

    id: int
    queue_count: int = Field(description="How many of the queues that you can see the team owns.")
    changed_at: Moment
    changed_by: str


class SavedTeam(TeamItem):
    """A team that was just saved."""

    warnings: list[str] = Field(description="Patterns that match nothing.")


class OwnershipQuery(PageQuery):
    """Filters for queue ownership."""

    vhost: Text = Field("", description="Exact vhost name.")
    name: Text = Field("", description="Exact queue name.")
    owner: Text = Field("", description=f"A team name, or `{NO_TEAM}` for queues without an owner.")


class OwnershipItem(Schema):
    """A queue's owner, description and runbook."""

    vhost: str
    name: str
    owner: str | None = Field(description="The team's name.")
    owned_by: OwnedBy | None = Field(description="Why the team owns the queue.")
    description: str
    runbook: str = Field(description="The queue's own runbook URL, or else the team's.")


class OwnershipChange(StrictSchema):
    """The owner, description and runbook to store for a queue."""

    vhost: Text = Field(max_length=1020)
    name: Text = Field(max_length=1020)
    owner: Text | None = Field(None, max_length=100, description="A team name. Null uses the teams' patterns.")
    description: Text = Field("", max_length=500)
    runbook: Runbook = ""
    work_pattern: WorkPatternName | None = Field(None, description="If omitted, the pattern and its interval stay.")
    work_interval: WorkInterval = ""


@router.get("/teams", operation_id="list_teams", response=Page[TeamItem], summary="List teams")
def list_teams(request: HttpRequest, query: Query[PageQuery]) -> dict[str, Any]:
    """List teams, sorted by name.

    If your access is limited to some brokers or vhosts, the list has only your own teams and the teams that own a queue
    that you can see.
    """
    directory = VisibleTeams(get_api_rights(request))
    items = [_serialize_team(directory, team) for team in directory.teams[query.page_slice]]
    return build_page(request, query, items, len(directory.teams))


@router.post("/teams", operation_id="add_team", response={201: SavedTeam}, summary="Add a team")
def add_team(request: HttpRequest, response: HttpResponse, body: TeamDocument) -> Status[dict[str, Any]]:
    """Add a team. Requires the administrator role on all brokers."""
    try:
        team = acting.add_team(get_api_actor(request), body)
    except acting.InvalidTeamError as error:
        raise ProblemError(422, errors=error.errors) from error
    response.headers["Location"] = f"{API_ROOT}/teams/{team.pk}"
    return Status(HTTPStatus.CREATED, _serialize_saved_team(request, team))


@router.get("/teams/{id:team_id}", operation_id="get_team", response=TeamItem, summary="Get a team")
def get_team(request: HttpRequest, team_id: int) -> dict[str, Any]:
    """Return a team."""
    directory = VisibleTeams(get_api_rights(request))
    return _serialize_team(directory, directory.get_or_404(team_id))


@router.put("/teams/{id:team_id}", operation_id="replace_team", response=SavedTeam, summary="Update a team")
def replace_team(request: HttpRequest, team_id: int, body: TeamDocument) -> dict[str, Any]:
    """Replace a team. If `expected` is omitted, it stays. Requires the administrator role on all brokers."""

    def replace(stored: TeamDocument) -> TeamDocument:
        return body if "expected" in body.model_fields_set else body.model_copy(update={"expected": stored.expected})

    try:
        team = acting.update_team(
            get_api_actor(request), VisibleTeams(get_api_rights(request)).get_or_404(team_id), replace
        )
    except acting.InvalidTeamError as error:
        raise ProblemError(422, errors=error.errors) from error
    return _serialize_saved_team(request, team)


@router.delete("/teams/{id:team_id}", operation_id="delete_team", response={204: None}, summary="Delete a team")
def delete_team(request: HttpRequest, team_id: int) -> Status[None]:
    """Delete a team. Requires the administrator role on all brokers."""
    acting.delete_team(get_api_actor(request), VisibleTeams(get_api_rights(request)).get_or_404(team_id))
    return Status(HTTPStatus.NO_CONTENT, None)


@router.get(
    "/brokers/{id:broker_id}/ownership",
    operation_id="list_ownership",
    response=Page[OwnershipItem],
    summary="List queue owners",
)
def list_ownership(request: HttpRequest, broker_id: int, query: Query[OwnershipQuery]) -> dict[str, Any]:
    """List the owner, description and runbook of each queue, sorted by vhost and queue name."""
    rights = get_api_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    rows = build_visible_queue_rows(rights, list_broker_states(rights, clock.now_ms(), [broker_id]))
    vhosts, names, teams = rows.get_text_column("vhost"), rows.get_text_column("name"), get_owner_column(rows)
    queues = sorted(
        (vhosts.get_text(row), names.get_text(row))
        for row in range(len(rows))
        if query.vhost in {"", vhosts.get_text(row)}
        and query.name in {"", names.get_text(row)}
        and query.owner in {"", teams.get_text(row) or NO_TEAM}
    )
    owners = load_owners()
    items = [_serialize_ownership(owners, broker, *queue) for queue in queues[query.page_slice]]
    return build_page(request, query, items, len(queues))


@router.put(
    "/brokers/{id:broker_id}/ownership",
    operation_id="set_ownership",
    response=OwnershipItem,
    summary="Set a queue's owner",
)
def set_ownership(request: HttpRequest, broker_id: int, body: OwnershipChange) -> OwnershipItem:
    """Replace a queue's owner, description, runbook and work pattern. Requires the operator role on its vhost."""
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    if find_queue(get_api_rights(request), broker_id, body.vhost, body.name, clock.now_ms()) is None:
        raise Http404("This queue doesn't exist, or you don't have access to it.")
    require_role(get_api_rights(request), Role.OPERATOR, broker, body.vhost)
    team = next((team for team in VisibleTeams(get_api_rights(request)).teams if team.name == body.owner), None)
    if body.owner and team is None:
        raise ProblemError(422, errors={"owner": "This team doesn't exist, or you don't have access to it."})
    try:
        check_work_interval(body.work_pattern or "", body.work_interval)
    except ValueError as error:
        raise ProblemError(422, errors={"work_interval": str(error)}) from error
    work = {} if body.work_pattern is None else {"work_pattern": body.work_pattern, "work_interval": body.work_interval}
    acting.edit_queue_profile(
        get_api_actor(request),
        broker,
        body.vhost,
        body.name,
        team=team,
        description=body.description,
        runbook=body.runbook,
        **work,
    )
    return _serialize_ownership(load_owners(), broker, body.vhost, body.name)


def _serialize_team(directory: VisibleTeams, team: Team) -> dict[str, Any]:
    visible = {
        "queues": directory.list_visible_queue_patterns(team),
        "expected": directory.list_visible_expectations(team),
    }
    document = team_to_document(team).model_copy(update=visible)
    return {
        "id": team.pk,
        **document.model_dump(mode="json"),
        "queue_count": directory.queue_counts[team.name],
        "changed_at": format_timestamp(team.changed_ms),
        "changed_by": team.changed_by,
    }


def _serialize_saved_team(request: HttpRequest, team: Team) -> dict[str, Any]:
    document = team_to_document(team)
    warnings = list_pattern_warnings(document.queues) + list_expectation_warnings(document.expected)
    return _serialize_team(VisibleTeams(get_api_rights(request)), team) | {"warnings": warnings}


def _serialize_ownership(owners: Owners, broker: Broker, vhost: str, name: str) -> OwnershipItem:
    ownership = owners.get_queue_ownership(broker, vhost, name)
    return OwnershipItem(
        vhost=vhost,
        name=name,
        owner=ownership.team.name if ownership.team else None,
        owned_by=ownership.owned_by,
        description=ownership.description,
        runbook=ownership.runbook,
    )
