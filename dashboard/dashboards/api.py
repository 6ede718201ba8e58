"""API endpoints that export and apply dashboards as YAML files."""

from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.alerts.files.rule_import import summarize_difference
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_file_response
from dashboard.core.api.yaml_files import FILE_BODY, parse_file_body
from dashboard.dashboards.actions import apply_dashboards
from dashboard.dashboards.files import dump_all_dashboards, read_dashboards
from dashboard.dashboards.queries import Viewer

router = Router(tags=["dashboards"])


class DashboardExportQuery(Schema):
    """The dashboards that a file covers."""

    private: bool = Field(default=False, description="Use your private dashboards instead of the shared ones.")


class DashboardFileQuery(DashboardExportQuery):
    """Options for applying a dashboards file."""

    dry_run: bool = Field(default=False, description="Return the changes without applying them.")
    prune: bool = Field(default=False, description="Delete dashboards that are not in the file.")


class DashboardFileChanges(Schema):
    """How a dashboards file differs from the stored dashboards."""

    added: list[str]
    changed: dict[str, dict[str, list[Any]]] = Field(description="The old and new value, by dashboard name and panel.")
    same: int = Field(description="The number of unchanged dashboards.")
    others: list[str] = Field(description="Dashboards that are not in the file. `prune` deletes them.")
    warnings: list[str] = Field(description="Objects that don't exist, and patterns that aren't globs.")


@router.get(
    "/dashboard-file",
    response={200: None},
    operation_id="export_dashboard_file",
    summary="Export dashboards",
    openapi_extra=build_openapi_file_response({"text/yaml": "A list of dashboards."}),
)
def export_dashboard_file(request: HttpRequest, query: Query[DashboardExportQuery]) -> HttpResponse:
    """Return the shared dashboards as a YAML file, with only the series that you can see."""
    text = dump_all_dashboards(Viewer(get_api_rights(request)), shared=_is_shared(request, query))
    return HttpResponse(text, content_type="text/yaml; charset=utf-8")


@router.post(
    "/dashboard-file/apply",
    response=DashboardFileChanges,
    operation_id="apply_dashboard_file",
    summary="Apply a dashboards file",
    openapi_extra=FILE_BODY,
)
def apply_dashboard_file(request: HttpRequest, query: Query[DashboardFileQuery]) -> dict[str, Any]:
    """Add or update the dashboards in a file, in one transaction.

    Existing dashboards are matched by name. Requires the operator role, and permission to edit each changed dashboard.
    """
    actor = get_api_actor(request)
    # A token with the viewer role is read-only, even for its user's private dashboards.
    if not Viewer(actor.rights).may_share:
        raise ProblemError(403, "Applying dashboards through the API requires the operator role.")
    shared = _is_shared(request, query)
    documents = parse_file_body(request, read_dashboards)
    return summarize_difference(
        apply_dashboards(actor, documents, shared=shared, prune=query.prune, dry_run=query.dry_run)
    )


def _is_shared(request: HttpRequest, query: DashboardExportQuery | DashboardFileQuery) -> bool:
    if query.private and get_api_rights(request).user_id is None:
        raise ProblemError(403, "Private dashboards belong to a member. Use --private with --url and their API token.")
    return not query.private
