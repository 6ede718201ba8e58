"""API endpoints that export and import all teams as one YAML file, in the `warren teams` format."""

from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.alerts.files.rule_import import summarize_difference
from brokers.teams import teams_file
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_file_response
from dashboard.core.api.yaml_files import FILE_BODY, parse_file_body
from dashboard.teams.actions import apply_teams

router = Router(tags=["teams"])


class TeamFileQuery(Schema):
    """Options for applying a teams file."""

    dry_run: bool = Field(default=False, description="Return the changes without applying them.")
    prune: bool = Field(default=False, description="Delete teams that are not in the file.")


class TeamFileChanges(Schema):
    """How a teams file differs from the stored teams."""

    added: list[str]
    changed: dict[str, dict[str, list[Any]]] = Field(description="The old and new value, by team name and field.")
    same: int = Field(description="The number of unchanged teams.")
    others: list[str] = Field(description="Teams that are not in the file. `prune` deletes them.")
    warnings: list[str] = Field(description="Patterns that match no queue.")


@router.get(
    "/team-file",
    response={200: None},
    operation_id="export_team_file",
    summary="Export teams",
    openapi_extra=build_openapi_file_response({"text/yaml": "A list of teams."}),
)
def export_team_file(request: HttpRequest) -> HttpResponse:
    """Return all teams as a YAML file. Requires the administrator role on all brokers."""
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    return HttpResponse(teams_file.dump_teams(), content_type="text/yaml; charset=utf-8")


@router.post(
    "/team-file/apply",
    response=TeamFileChanges,
    operation_id="apply_team_file",
    summary="Apply a teams file",
    openapi_extra=FILE_BODY,
)
def apply_team_file(request: HttpRequest, query: Query[TeamFileQuery]) -> dict[str, Any]:
    """Add or update the teams in a teams file, in one transaction.

    Existing teams are matched by name. Requires the administrator role on all brokers.
    """
    require_role(get_api_rights(request), Role.ADMINISTRATOR)
    documents = parse_file_body(request, teams_file.read_teams)
    if query.prune and not documents:
        raise ProblemError(422, "The file has no teams, so pruning would delete every team. Nothing was changed.")
    if not query.dry_run:
        return summarize_difference(apply_teams(get_api_actor(request), documents, prune=query.prune))
    if errors := teams_file.validate_team_import(documents, prune=query.prune):
        raise ProblemError(409, "\n".join(errors))
    return summarize_difference(teams_file.preview_team_import(documents))
