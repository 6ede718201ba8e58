"""API endpoints for a broker's access file, in the format of `warren access export`."""

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.access.access_file.document import AccessFile, read_access_file
from brokers.access.plans.edits import EditError
from brokers.core.text_encoding import FileError
from dashboard.access.actions.access_file import export_file, list_drift, plan_file
from dashboard.access.api.plan_schemas import PlanItem, serialize_plan
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role
from dashboard.accounts.rights import Role
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_file_response
from dashboard.core.api.yaml_files import FILE_BODY, parse_file_body

router = Router(tags=["access"])


class AccessFileQuery(Schema):
    """Options for planning an access file."""

    prune: bool = Field(default=False, description="Also remove the permissions, tags and limits that it omits.")


class AccessDrift(Schema):
    """How a broker differs from an access file."""

    differences: list[str] = Field(description="Each difference, as the change that would end it.")


class AccessFilePlan(Schema):
    """The plan that makes a broker match an access file."""

    plan: PlanItem | None = Field(description="Null if nothing would change.")
    skipped: list[str] = Field(description="The differences that the plan leaves, with the reason.")
    connected: list[str] = Field(
        description="Connected users that are not in the file and are pruned. If any, the plan needs `confirm`."
    )


@router.get(
    "/brokers/{id:broker_id}/access/file",
    response={200: None},
    operation_id="export_access_file",
    summary="Export an access file",
    openapi_extra=build_openapi_file_response({"text/yaml": "The file."}),
)
def export_access_file(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return users, permissions and limits as YAML, without secrets. Requires the operator role on the broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.OPERATOR)
    return HttpResponse(export_file(get_api_actor(request), broker), content_type="text/yaml; charset=utf-8")


@router.post(
    "/brokers/{id:broker_id}/access/file/check",
    response=AccessDrift,
    operation_id="check_access_file",
    summary="Compare an access file with the broker",
    openapi_extra=FILE_BODY,
)
def check_access_file(request: HttpRequest, broker_id: int) -> AccessDrift:
    """List the differences, including what only pruning would remove. Requires the operator role on the broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.OPERATOR)
    return AccessDrift(differences=list_drift(get_api_actor(request), broker, _read_body(request)))


@router.post(
    "/brokers/{id:broker_id}/access/file/plan",
    response=AccessFilePlan,
    operation_id="plan_access_file",
    summary="Create an access plan from a file",
    openapi_extra=FILE_BODY,
)
def plan_access_file(request: HttpRequest, broker_id: int, query: Query[AccessFileQuery]) -> AccessFilePlan:
    """Plan the difference between a file and the broker, which is not changed until the plan is applied.

    Requires the administrator role on the broker.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    try:
        planned = plan_file(get_api_actor(request), broker, _read_body(request), prune=query.prune)
    except EditError as error:
        raise ProblemError(422, errors={"body": error.detail}) from error
    plan = serialize_plan(planned.plan) if planned.plan else None
    return AccessFilePlan(plan=plan, skipped=planned.skipped, connected=planned.connected)


def _read_body(request: HttpRequest) -> AccessFile:
    try:
        return parse_file_body(request, read_access_file)
    except FileError as error:
        raise ProblemError(422, errors={"body": str(error)}) from error
