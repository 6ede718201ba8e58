"""`/brokers/{id}/definitions`: export, diff and import. The request body is the definitions file itself."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.jobs.models import Job
from brokers.rabbitmq.definitions.comparison import Comparison
from brokers.rabbitmq.definitions.document import DefinitionsError, VhostChoiceError
from brokers.rabbitmq.errors import NotFoundError
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.guards import broker_or_404, require
from dashboard.accounts.rights import Role
from dashboard.acting import definitions as acting
from dashboard.acting import definitions_import as importing
from dashboard.api.auth import actor, rights
from dashboard.api.confirmation import PreviewOut
from dashboard.api.definitions_shapes import (
    DefinitionsDiff,
    DefinitionsDiffQuery,
    DefinitionsImport,
    DefinitionsImportQuery,
    DefinitionsScope,
    ImportStatus,
)
from dashboard.api.openapi import MAY_FAIL
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import plain, refuse_unknown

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
    response=dict[str, Any],
    summary="Export definitions",
    openapi_extra=MAY_FAIL,
)
def export_definitions(request: HttpRequest, broker_id: int, query: Query[DefinitionsScope]) -> HttpResponse:
    """Return a definitions file that RabbitMQ can import. Requires the administrator role."""
    refuse_unknown(request, DefinitionsScope)
    try:
        return plain(acting.export(actor(request), broker_or_404(rights(request), broker_id), query.vhost))
    except ActRefusedError as error:
        raise ProblemError(404 if isinstance(error.__cause__, NotFoundError) else 503, str(error)) from error


@router.post(
    "/brokers/{id:broker_id}/definitions/diff",
    response=DefinitionsDiff,
    summary="Compare a definitions file with the broker",
    openapi_extra=_FILE_BODY,
)
def diff_definitions(request: HttpRequest, broker_id: int, query: Query[DefinitionsDiffQuery]) -> DefinitionsDiff:
    """List the differences without changing anything. Requires the administrator role."""
    refuse_unknown(request, DefinitionsDiffQuery)
    return DefinitionsDiff.of(_compare(request, broker_or_404(rights(request), broker_id), query))


@router.post(
    "/brokers/{id:broker_id}/definitions/import",
    response={200: DefinitionsImport, 202: DefinitionsImport},
    summary="Import a definitions file",
    openapi_extra=_FILE_BODY,
)
def import_definitions(
    request: HttpRequest, broker_id: int, query: Query[DefinitionsImportQuery]
) -> Status[DefinitionsImport]:
    """Create missing objects and update changed ones. Requires the administrator role.

    An import that can delete messages requires `expected_messages` or `confirmation`. A large import returns 202 with a
    job.
    """
    refuse_unknown(request, DefinitionsImportQuery)
    broker, caller = broker_or_404(rights(request), broker_id), actor(request)
    comparison = _compare(request, broker, query)
    selected = importing.default_selection(comparison, delete_extra=query.delete_extra)
    response = DefinitionsImport(diff=DefinitionsDiff.of(comparison), preview=None, result=None)
    if query.dry_run:
        response.preview = PreviewOut.of(caller, importing.preview_import(caller, broker, query.vhost, selected))
        return Status(HTTPStatus.OK, response)
    outcome = importing.start_import(caller, broker, query.vhost, selected, query.consent(required=True))
    response.result = ImportStatus.of(outcome)
    return Status(HTTPStatus.ACCEPTED if isinstance(outcome, Job) else HTTPStatus.OK, response)


@router.get(
    "/brokers/{id:broker_id}/definitions/imports/{id:job_id}",
    response=ImportStatus,
    summary="Get the progress of an import",
)
def get_definitions_import(request: HttpRequest, broker_id: int, job_id: int) -> ImportStatus:
    """Return the status of a large import's job. Requires the administrator role."""
    refuse_unknown(request)
    return ImportStatus.of(importing.job_or_404(actor(request), broker_or_404(rights(request), broker_id), job_id))


def _compare(request: HttpRequest, broker: Broker, query: DefinitionsDiffQuery) -> Comparison:
    require(rights(request), Role.ADMINISTRATOR, broker, query.vhost)
    if request.content_type == "multipart/form-data":
        raise ProblemError(422, errors={"body": "Send the file itself as the body: curl --data-binary @FILE."})
    try:
        # Unlike `request.body`, reading the stream isn't limited to 2.5 MB.
        document = acting.read_file(request.read(acting.MAX_FILE_BYTES + 1))
        # Ignoring "dry_run" in the body would run the import.
        if misplaced := sorted(document.keys() & DefinitionsImportQuery.model_fields.keys()):
            raise ProblemError(422, errors=dict.fromkeys(misplaced, "Send options as query parameters."))
        return acting.diff(actor(request), broker, query.vhost, document, query.from_vhost)
    except VhostChoiceError as error:
        raise ProblemError(422, errors={"from_vhost" if error.choices else "vhost": str(error)}) from error
    except DefinitionsError as error:
        raise ProblemError(422, errors={"body": str(error)}) from error
