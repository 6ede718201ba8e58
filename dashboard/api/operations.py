"""What changes a broker's queues, exchanges and so on: an address for each entry of the table of operations."""

from __future__ import annotations

from typing import Any, Literal, cast

from django.http import HttpRequest
from ninja import Router, Schema
from pydantic import Field, create_model

from brokers.rabbitmq.operations import operation as described
from brokers.rabbitmq.operations.operation import FieldKind, InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.acting import operations as acting
from dashboard.acting import undo as undoing
from dashboard.acting.outcome_checks import OutcomePendingError
from dashboard.api.auth import actor, rights
from dashboard.api.confirmation import CONFIRMATION_FIELDS, Confirmable, PreviewOut
from dashboard.api.openapi import problem_answer
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import refuse_unknown
from dashboard.confirmations.preview import Preview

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
    described.Right.MANAGE: "the administrator role",
    described.Right.MANAGE_BROKER: "the administrator role on the broker",
    described.Right.PURGE: "the permission to purge",
    described.Right.CLOSE: "the permission to close connections",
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


class Undo(Confirmable):
    """The operation to undo."""

    entry: int = Field(description="The operation's audit log entry.")


@router.post("/brokers/{id:broker_id}/operations/undo", response=Done, summary="Undo an operation", tags=["operations"])
def undo(request: HttpRequest, broker_id: int, body: Undo) -> Done:
    """Undo an operation once. Requires the same permission as the operation.

    Deleting a queue that has messages or consumers requires `expected_messages` or `confirmation`.
    """
    refuse_unknown(request)
    user, broker = actor(request), broker_or_404(rights(request), broker_id)
    if body.dry_run:
        return _dry_run(user, undoing.preview(user, broker, body.entry))
    done = undoing.undo(user, broker, body.entry, body.consent(), in_job=False)
    return _answer(cast("acting.OperationResult", done))


def schema_of(operation: Operation) -> type[Schema]:
    """Return the schema of an operation's values."""
    fields: dict[str, Any] = {}
    for field in operation.fields:
        kind = Literal[field.choices] if field.choices else _TYPES[field.kind]
        says = field.says or f"{field.label}."
        usual = ... if field.required else field.default
        if field.required and operation.keeps_omitted and field not in operation.named:
            usual, says = None, f"{says} Required unless the {operation.kind.replace('_', ' ')} exists."
        fields[field.name] = (kind | None if usual is None else kind), Field(usual, description=says)
    name = operation.name.replace(".", " ").replace("_", " ").title().replace(" ", "")
    return create_model(name, __base__=Confirmable, __doc__=operation.says, **fields)


def _add(operation: Operation) -> None:
    schema = schema_of(operation)

    def view(request: HttpRequest, broker_id: int, body: Any) -> Done:
        refuse_unknown(request)
        person = rights(request)
        broker = broker_or_404(person, broker_id)
        values = body.dict(exclude=CONFIRMATION_FIELDS, exclude_unset=operation.keeps_omitted)
        if "password_hash" in values:
            # A new hash without its algorithm has the default one, and not that of the old hash.
            values.setdefault("hashing_algorithm", None)
        if "vhost" in values:
            check_vhost(person, broker, values["vhost"])
        try:
            if body.dry_run:
                return _dry_run(actor(request), acting.preview(actor(request), broker, operation, values))
            return _answer(acting.run(actor(request), broker, operation, values, body.consent()))
        except OutcomePendingError as error:
            raise ProblemError(504, str(error)) from error
        except InvalidValuesError as error:
            raise ProblemError(422, errors=error.errors) from error

    # Ninja reads from the annotations what the view takes.
    view.__annotations__ |= {"request": HttpRequest, "broker_id": int, "body": schema}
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
        openapi_extra={"responses": {504: problem_answer(504)}},
        tags=["operations"],
    )(view)


def _answer(done: acting.OperationResult) -> Done:
    return Done(
        sentence=done.sentence, entry=done.entry_id, undoable=done.undoable, deleted_messages=done.deleted, preview=None
    )


def _dry_run(user: Actor, preview: Preview) -> Done:
    sentence = f"Dry run: nothing was changed. {preview.summary}"
    return Done(sentence=sentence, entry=0, undoable=False, deleted_messages=0, preview=PreviewOut.of(user, preview))


for _operation in OPERATIONS.values():
    _add(_operation)
