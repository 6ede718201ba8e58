"""What changes a broker's queues, exchanges and so on: an address for each entry of the table of operations."""

from __future__ import annotations

from typing import Any, Literal

from django.http import HttpRequest
from ninja import Router, Schema
from pydantic import Field, create_model

from brokers.rabbitmq.operations import operation as described
from brokers.rabbitmq.operations.operation import FieldKind, InvalidValuesError, Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.acting import operations as acting
from dashboard.api.auth import actor, rights
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import refuse_unknown

router = Router()
_TYPES: dict[FieldKind, Any] = {
    FieldKind.NAME: str,
    FieldKind.TEXT: str,
    FieldKind.NUMBER: int,
    FieldKind.FLAG: bool,
    FieldKind.OBJECT: dict[str, Any],
}
_RIGHTS = {
    described.Right.MANAGE: "the role administrator",
    described.Right.MANAGE_BROKER: "the role administrator on the broker",
    described.Right.PURGE: "the power to purge",
    described.Right.CLOSE: "the power to close connections",
}


class Done(Schema):
    """What an operation did."""

    sentence: str = Field(description="What was done.")
    entry: int = Field(description="Its entry in the audit trail.")
    undoable: bool = Field(description="`undo` with this entry takes it back.")


class Undo(Schema):
    """What to undo."""

    entry: int = Field(description="The entry of an operation.")


@router.post("/brokers/{id:broker_id}/operations/undo", response=Done, summary="Undo an operation", tags=["operations"])
def undo(request: HttpRequest, broker_id: int, body: Undo) -> Done:
    """Undo an operation once. Takes the same right as the operation."""
    refuse_unknown(request)
    return _answer(acting.undo(actor(request), broker_or_404(rights(request), broker_id), body.entry))


def schema_of(operation: Operation) -> type[Schema]:
    """Return the schema of an operation's values."""
    fields: dict[str, Any] = {}
    for field in operation.fields:
        kind = Literal[field.choices] if field.choices else _TYPES[field.kind]
        says = field.says or f"{field.label}."
        usual = ... if field.required else field.default
        fields[field.name] = (kind | None if usual is None else kind), Field(usual, description=says)
    name = operation.name.replace(".", " ").replace("_", " ").title().replace(" ", "")
    return create_model(name, __base__=Schema, __doc__=operation.says, **fields)


def _add(operation: Operation) -> None:
    schema = schema_of(operation)

    def view(request: HttpRequest, broker_id: int, body: Any) -> Done:
        refuse_unknown(request)
        person = rights(request)
        broker = broker_or_404(person, broker_id)
        values = body.dict()
        if "vhost" in values:
            check_vhost(person, broker, values["vhost"])
        try:
            return _answer(acting.run(actor(request), broker, operation, values))
        except InvalidValuesError as error:
            raise ProblemError(422, errors=error.errors) from error

    # Ninja reads from the annotations what the view takes.
    view.__annotations__ |= {"request": HttpRequest, "broker_id": int, "body": schema}
    more = operation.destroys and f" Undone, {operation.destroys[0].lower()}{operation.destroys[1:]}"
    lasting = operation.lasting and f" It can't be undone: {operation.lasting}"
    router.post(
        f"/brokers/{{id:broker_id}}/operations/{operation.name}",
        response=Done,
        operation_id=operation.name.replace(".", "_"),
        summary=operation.title,
        description=f"{operation.says} Takes {_RIGHTS[operation.right]}.{more}{lasting}",
        tags=["operations"],
    )(view)


def _answer(done: acting.OperationResult) -> Done:
    return Done(sentence=done.sentence, entry=done.entry_id, undoable=done.undoable)


for _operation in OPERATIONS.values():
    _add(_operation)
