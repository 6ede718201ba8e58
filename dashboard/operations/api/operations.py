"""Generates an API endpoint for each broker operation, and provides the undo endpoint."""

from functools import cache
from typing import Any, Literal, cast

from django.http import HttpRequest
from ninja import Router, Schema
from pydantic import Field, create_model

from brokers.rabbitmq.operations import operation as described
from brokers.rabbitmq.operations.operation import FieldKind, InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.common.confirmations.api import CONFIRMATION_FIELDS, PreviewOut
from dashboard.common.confirmations.preview import Preview
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_error_response, remove_field_default
from dashboard.core.api.quantities import accept_text_in_operation
from dashboard.operations.actions import operations as acting
from dashboard.operations.actions import undo as undoing
from dashboard.operations.actions.outcome_checks import OutcomePendingError
from dashboard.operations.api.extra_fields import OperationBody, check_extra_fields

router = Router()
_TYPES: dict[FieldKind, Any] = {
    FieldKind.NAME: str,
    FieldKind.TEXT: str,
    FieldKind.URIS: str,
    FieldKind.JSON: Any,
    FieldKind.NUMBER: int,
    FieldKind.FLAG: bool,
    FieldKind.OBJECT: dict[str, Any],
}
_RIGHTS = {
    described.RequiredPermission.MANAGE: "the administrator role",
    described.RequiredPermission.MANAGE_BROKER: "the administrator role on the broker",
    described.RequiredPermission.PURGE: "the permission to purge",
    described.RequiredPermission.CLOSE: "the permission to close connections",
}


class Done(Schema):
    """The result of an operation."""

    sentence: str = Field(description="A summary of the result.")
    entry: int = Field(description="The audit log entry. 0 for a dry run.")
    undoable: bool = Field(description="Whether `undo` can revert this entry.")
    deleted_messages: int | None = Field(
        description="The maximum number of messages that were deleted. Null if unknown."
    )
    preview: PreviewOut | None = Field(description="Only for a dry run: what the operation would delete.")
    warnings: list[str] = Field(description="Ignored unknown fields, and invisible characters in a new name.")


class Undo(OperationBody):
    """The operation to undo."""

    entry: int = Field(description="The operation's audit log entry.")


@router.post(
    "/brokers/{id:broker_id}/operations/undo",
    operation_id="undo",
    response=Done,
    summary="Undo an operation",
    tags=["operations"],
)
def undo_operation(request: HttpRequest, broker_id: int, body: Undo) -> Done:
    """Undo an earlier operation. Requires the same permission as that operation.

    An operation can be undone only once. If undoing it would delete messages, a queue that has consumers, or a
    dead-letter route, you must send `expected_messages` or `confirmation`.
    """
    user, broker = get_api_actor(request), get_broker_or_404(get_api_rights(request), broker_id)
    preview = cache(lambda: undoing.preview_undo(user, broker, body.entry))
    warnings = check_extra_fields(request, body, lambda: bool(preview().losses))
    if body.dry_run:
        return _serialize_dry_run(user, preview(), warnings)
    done = undoing.undo_audit_entry(user, broker, body.entry, body.to_consent(), in_job=False)
    return _serialize_result(cast("acting.OperationResult", done), warnings)


def build_operation_schema(operation: Operation) -> type[Schema]:
    fields: dict[str, Any] = {}
    for field in operation.fields:
        kind = Literal[field.choices] if field.choices else accept_text_in_operation(_TYPES[field.kind], field)
        says = field.says or f"{field.label}."
        usual = ... if field.is_required else field.default
        if field.is_required and operation.keeps_omitted and field not in operation.identifying_fields:
            usual, says = None, f"{says} Required unless the {operation.kind.replace('_', ' ')} exists."
        info = Field(
            usual, description=says, json_schema_extra=remove_field_default if operation.keeps_omitted else None
        )
        fields[field.name] = (kind | None if usual is None else kind), info
    name = operation.name.replace(".", " ").replace("_", " ").title().replace(" ", "")
    return create_model(name, __base__=OperationBody, __doc__=operation.says, **fields)


def _register_operation_endpoint(operation: Operation) -> None:
    schema = build_operation_schema(operation)

    def handle_operation_request(request: HttpRequest, broker_id: int, body: Any) -> Done:
        person = get_api_rights(request)
        broker = get_broker_or_404(person, broker_id)
        values = body.dict(exclude=CONFIRMATION_FIELDS, exclude_unset=operation.keeps_omitted)
        if "password_hash" in values:
            # A new hash without an algorithm uses the default algorithm, not the old hash's.
            values.setdefault("hashing_algorithm", None)
        if "vhost" in values:
            require_vhost_access(person, broker, values["vhost"])
        actor = get_api_actor(request)
        preview = cache(lambda: acting.preview_operation(actor, broker, operation, values))
        try:
            warnings = check_extra_fields(request, body, lambda: operation.loses_messages or bool(preview().losses))
            if body.dry_run:
                return _serialize_dry_run(actor, preview(), warnings)
            return _serialize_result(acting.run(actor, broker, operation, values, body.to_consent()), warnings)
        except OutcomePendingError as error:
            raise ProblemError(504, str(error)) from error
        except InvalidValuesError as error:
            raise ProblemError(422, errors=error.errors) from error

    # Ninja derives the view's parameters from its annotations.
    handle_operation_request.__annotations__ |= {"request": HttpRequest, "broker_id": int, "body": schema}
    more = f" {operation.destroys}" if operation.destroys else ""
    if operation.keeps_omitted:
        more += " If the object exists, omitted fields and all other keys keep their values."
    lasting = operation.lasting and f" It can't be undone: {operation.lasting}"
    router.post(
        f"/brokers/{{id:broker_id}}/operations/{operation.name}",
        response=Done,
        operation_id=operation.name.replace(".", "_"),
        summary=operation.title,
        description=f"{operation.says} Requires {_RIGHTS[operation.right]}.{more}{lasting}",
        openapi_extra={"responses": {504: build_openapi_error_response(504)}},
        tags=["operations"],
    )(handle_operation_request)


def _serialize_result(done: acting.OperationResult, warnings: list[str]) -> Done:
    return Done(
        sentence=done.detail,
        entry=done.entry_id,
        undoable=done.undoable,
        deleted_messages=done.deleted,
        preview=None,
        warnings=[*warnings, *done.warnings],
    )


def _serialize_dry_run(user: Actor, preview: Preview, warnings: list[str]) -> Done:
    detail = f"Dry run: nothing was changed. {preview.summary}"
    return Done(
        sentence=detail,
        entry=0,
        undoable=False,
        deleted_messages=0,
        preview=PreviewOut.from_preview(user, preview),
        warnings=warnings,
    )


for _operation in OPERATIONS.values():
    _register_operation_endpoint(_operation)
