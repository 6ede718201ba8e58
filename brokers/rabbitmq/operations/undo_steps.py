"""Works out how to undo an operation, based on the object's state before the change."""

import json
from dataclasses import dataclass, field
from typing import Any

from brokers.rabbitmq.operations.cascade import Cascade, find_cascading_deletions
from brokers.rabbitmq.operations.documents import (
    build_body_to_recreate_object,
    explain_why_not_restorable,
    omit_unrequested_tracing,
)
from brokers.rabbitmq.operations.lookups import get_binding_values
from brokers.rabbitmq.operations.operation import Operation, Read, Record, Step, Values
from brokers.rabbitmq.operations.table import OPERATIONS


@dataclass(frozen=True, slots=True)
class UndoPlan:
    """The operations that undo a change, in the order to run them. `limits` tells the user what won't be restored."""

    steps: tuple[Step, ...] = ()
    limits: tuple[str, ...] = ()
    cascade: Cascade = field(default_factory=Cascade)


def plan_undo(read: Read, operation: Operation, values: Values, record: Record | None, body: Record) -> UndoPlan:
    """Return a plan for undoing an operation. Call this before running the operation. Raises BrokerError.

    `record` is the object's current state, or None if it doesn't exist yet. `body` is the request body.
    """
    if not operation.undo:
        return UndoPlan()
    inverse = OPERATIONS[operation.undo]
    if record is None:
        if inverse is operation:
            return UndoPlan()
        return UndoPlan((Step(inverse.name, {field.name: values[field.name] for field in inverse.fields}),))
    if operation.is_delete:
        return _plan_restore(read, inverse, values, record)
    document = omit_unrequested_tracing(build_body_to_recreate_object(operation, record), body)
    if not operation.is_edit or json.dumps(document, sort_keys=True) == json.dumps(body, sort_keys=True):
        return UndoPlan()
    if "default_queue_type" in body:
        # RabbitMQ keeps the default queue type if the key is missing.
        document.setdefault("default_queue_type", "classic")
    # Queues and exchanges are immutable. Redeclaring one either changes nothing or is rejected.
    changeable = operation.kind not in {"queue", "exchange"}
    return UndoPlan((_build_restore_operation(operation, values, document),) if changeable else ())


def _plan_restore(read: Read, creation: Operation, values: Values, record: Record) -> UndoPlan:
    cascade = find_cascading_deletions(read, creation.kind, record)
    if reason := explain_why_not_restorable(creation.kind, record):
        return UndoPlan((), (reason,), cascade)
    steps, limits = [], []
    if creation.is_edit:
        document = build_body_to_recreate_object(creation, record)
        if creation.kind == "queue":
            document = _preserve_queue_node_and_type(read, record, document)
        steps.append(_build_restore_operation(creation, values, document))
    elif creation.kind != "binding":
        steps.append(Step(creation.name, dict(values)))
    declare, permit = OPERATIONS["exchange.declare"], OPERATIONS["topic_permission.set"]
    for name, exchange in cascade.exchanges.items():
        if reason := explain_why_not_restorable("exchange", exchange):
            return UndoPlan((), (f"The auto-delete exchange {name} is deleted too. {reason}",), cascade)
        steps.append(_build_restore_operation(declare, exchange, build_body_to_recreate_object(declare, exchange)))
    for binding in cascade.bindings.values():
        if reason := explain_why_not_restorable("binding", binding):
            limits.append(f"The binding from {binding['source']} to {binding['destination']} is not restored. {reason}")
        else:
            steps.append(Step("binding.add", get_binding_values(binding)))
    if cascade.topic_permissions is None:
        limits.append("Topic permissions are not restored, because Warren's user is not allowed to read them.")
    steps += [
        _build_restore_operation(permit, row, build_body_to_recreate_object(permit, row))
        for row in cascade.topic_permissions or ()
    ]
    return UndoPlan(tuple(steps), tuple(limits), cascade)


def _preserve_queue_node_and_type(read: Read, record: Record, document: dict[str, Any]) -> dict[str, Any]:
    """Extend the request body that restores a classic queue, so that the queue keeps its node and type."""
    if record.get("type", "classic") != "classic":
        return document
    if "x-queue-type" not in document["arguments"]:
        vhosts = read("vhosts", disable_stats="true", columns="name,default_queue_type") or ()
        default = next(
            (row.get("default_queue_type") for row in vhosts if row and row["name"] == record["vhost"]), None
        )
        if default in {"quorum", "stream"}:
            document["arguments"]["x-queue-type"] = "classic"
    return {**document, "node": record["node"]} if record.get("node") else document


def _build_restore_operation(operation: Operation, values: Values, document: dict[str, Any]) -> Step:
    return Step(operation.name, {field.name: values[field.name] for field in operation.identifying_fields}, document)
