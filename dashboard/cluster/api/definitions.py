"""API endpoints that export, compare and import a broker's definitions.

To compare or import a definitions file, clients send the file as the request body.
"""

from http import HTTPStatus
from typing import Any, Final

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.jobs.models import Job
from brokers.rabbitmq.definitions.comparison import Comparison
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.rabbitmq.errors import NotFoundError
from brokers.registry.models import Broker
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role
from dashboard.cluster.actions import definitions as acting
from dashboard.cluster.actions import definitions_import as importing
from dashboard.cluster.api.definitions_schemas import (
    DefinitionsDiff,
    DefinitionsDiffQuery,
    DefinitionsImport,
    DefinitionsImportQuery,
    DefinitionsScope,
    ImportStatus,
)
from dashboard.common.confirmations.api import PreviewOut
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import build_json_response

router = Router(tags=["definitions"])
_FILE_BODY: Final = {
    "requestBody": {
        "required": True,
        "description": f"A definitions file of up to {acting.MAX_FILE_BYTES // 1_000_000} MB, in UTF-8 or UTF-16.",
        "content": {"application/json": {"schema": {"type": "object"}}},
    }
}


@router.get(
    "/brokers/{id:broker_id}/definitions",
    operation_id="export_definitions",
    response=dict[str, Any],
    summary="Export definitions",
)
def export_definitions(request: HttpRequest, broker_id: int, query: Query[DefinitionsScope]) -> HttpResponse:
    """Return a definitions file that RabbitMQ can import. Requires the administrator role."""
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    try:
        return build_json_response(acting.get_definitions(get_api_actor(request), broker, query.vhost))
    except ActionRefusedError as error:
        raise ProblemError(404 if isinstance(error.__cause__, NotFoundError) else 503, str(error)) from error


@router.post(
    "/brokers/{id:broker_id}/definitions/diff",
    operation_id="diff_definitions",
    response=DefinitionsDiff,
    summary="Compare a definitions file with the broker",
    openapi_extra=_FILE_BODY,
)
def diff_definitions(request: HttpRequest, broker_id: int, query: Query[DefinitionsDiffQuery]) -> DefinitionsDiff:
    """Compare a definitions file with the broker, without changing anything.

    Requires the administrator role.
    """
    comparison = _compare_uploaded_definitions(request, get_broker_or_404(get_api_rights(request), broker_id), query)
    return DefinitionsDiff.from_comparison(comparison.omit_permanent_policies())


@router.post(
    "/brokers/{id:broker_id}/definitions/import",
    operation_id="import_definitions",
    response={200: DefinitionsImport, 202: DefinitionsImport},
    summary="Import a definitions file",
    openapi_extra=_FILE_BODY,
)
def import_definitions(
    request: HttpRequest, broker_id: int, query: Query[DefinitionsImportQuery]
) -> Status[DefinitionsImport]:
    """Import a definitions file, creating missing objects and updating those that differ.

    Requires the administrator role. If the import could delete messages, you must send `expected_messages` or
    `confirmation`. A large import runs as a background job, and the response is then 202.
    """
    broker, caller = get_broker_or_404(get_api_rights(request), broker_id), get_api_actor(request)
    comparison = _compare_uploaded_definitions(request, broker, query)
    selected = importing.select_changes_to_import_by_default(comparison, delete_extra=query.delete_extra)
    response = DefinitionsImport(diff=DefinitionsDiff.from_comparison(comparison), preview=None, result=None)
    if query.dry_run:
        preview = importing.preview_import(caller, broker, query.vhost, selected)
        response.preview = PreviewOut.from_preview(caller, preview)
        return Status(HTTPStatus.OK, response)
    outcome = importing.start_import(caller, broker, query.vhost, selected, query.to_consent())
    response.result = ImportStatus.from_outcome(outcome)
    return Status(HTTPStatus.ACCEPTED if isinstance(outcome, Job) else HTTPStatus.OK, response)


@router.get(
    "/brokers/{id:broker_id}/definitions/imports/{id:job_id}",
    operation_id="get_definitions_import",
    response=ImportStatus,
    summary="Get the progress of an import",
)
def get_definitions_import(request: HttpRequest, broker_id: int, job_id: int) -> ImportStatus:
    """Return the status of an import that runs as a background job. Requires the administrator role."""
    broker = get_broker_or_404(get_api_rights(request), broker_id)
    return ImportStatus.from_outcome(importing.get_import_job_or_404(get_api_actor(request), broker, job_id))


def _compare_uploaded_definitions(request: HttpRequest, broker: Broker, query: DefinitionsDiffQuery) -> Comparison:
    require_role(get_api_rights(request), Role.ADMINISTRATOR, broker, query.vhost)
    if request.content_type == "multipart/form-data":
        raise ProblemError(422, errors={"body": "Send the file itself as the body: curl --data-binary @FILE."})
    try:
        # Unlike `request.body`, reading the stream isn't limited to 2.5 MB.
        document = acting.parse_definitions_file(request.read(acting.MAX_FILE_BYTES + 1))
        # Ignoring "dry_run" in the body would run the import.
        if misplaced := sorted(document.keys() & DefinitionsImportQuery.model_fields.keys()):
            raise ProblemError(422, errors=dict.fromkeys(misplaced, "Send options as query parameters."))
        return acting.compare_file_with_live_definitions(
            get_api_actor(request), broker, query.vhost, document, query.from_vhost
        )
    except VhostChoiceError as error:
        raise ProblemError(422, errors={"from_vhost" if error.choices else "vhost": str(error)}) from error
    except DefinitionsError as error:
        raise ProblemError(422, errors={"body": str(error)}) from error
