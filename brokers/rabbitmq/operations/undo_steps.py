"""The steps that undo an operation, built from the JSON that RabbitMQ had before it."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

from brokers.rabbitmq.operations.cascade import Cascade, find_cascade
from brokers.rabbitmq.operations.documents import document_of, why_not_restorable
from brokers.rabbitmq.operations.lookups import binding_values
from brokers.rabbitmq.operations.operation import Operation, Read, Record, Step, Values
from brokers.rabbitmq.operations.table import OPERATIONS


@dataclass(frozen=True, slots=True)
class UndoPlan:
    """The steps in order. `limits` are sentences about what they can't restore."""

    steps: tuple[Step, ...] = ()
    limits: tuple[str, ...] = ()
    cascade: Cascade = field(default_factory=Cascade)


def plan_undo(read: Read, operation: Operation, values: Values, record: Record | None, body: Record) -> UndoPlan:
    """Return how to undo an operation that will send `body`. `record` is its object now. Raises BrokerError."""
    if not operation.undo:
        return UndoPlan()
    inverse = OPERATIONS[operation.undo]
    if record is None:
        if inverse is operation:
            return UndoPlan()
        return UndoPlan((Step(inverse.name, {field.name: values[field.name] for field in inverse.fields}),))
    if operation.deletes:
        return _plan_restore(read, inverse, values, record)
    document = document_of(operation, record)
    if not operation.edits or json.dumps(document, sort_keys=True) == json.dumps(body, sort_keys=True):
        return UndoPlan()
    if "default_queue_type" in body:
        # RabbitMQ keeps the default queue type if the key is missing.
        document.setdefault("default_queue_type", "classic")
    # Queues and exchanges can't be changed: RabbitMQ either has them already or rejects the call.
    changeable = operation.kind not in {"queue", "exchange"}
    return UndoPlan((_step(operation, values, document),) if changeable else ())


def _plan_restore(read: Read, creation: Operation, values: Values, record: Record) -> UndoPlan:
    cascade = find_cascade(read, creation.kind, record)
    if reason := why_not_restorable(creation.kind, record):
        return UndoPlan((), (reason,), cascade)
    steps, limits = [], []
    if creation.edits:
        document = document_of(creation, record)
        steps.append(
            _step(creation, values, _pin_queue(read, record, document) if creation.kind == "queue" else document)
        )
    elif creation.kind != "binding":
        steps.append(Step(creation.name, dict(values)))
    declare, permit = OPERATIONS["exchange.declare"], OPERATIONS["topic_permission.set"]
    for name, exchange in cascade.exchanges.items():
        if reason := why_not_restorable("exchange", exchange):
            return UndoPlan((), (f"The auto-delete exchange {name} is deleted too. {reason}",), cascade)
        steps.append(_step(declare, exchange, document_of(declare, exchange)))
    for binding in cascade.bindings.values():
        if reason := why_not_restorable("binding", binding):
            limits.append(f"The binding from {binding['source']} to {binding['destination']} is not restored. {reason}")
        else:
            steps.append(Step("binding.add", binding_values(binding)))
    if cascade.topic_permissions is None:
        limits.append("Topic permissions are not restored, because Warren's user is not allowed to read them.")
    steps += [_step(permit, row, document_of(permit, row)) for row in cascade.topic_permissions or ()]
    return UndoPlan(tuple(steps), tuple(limits), cascade)


def _pin_queue(read: Read, record: Record, document: dict[str, Any]) -> dict[str, Any]:
    """Keep a classic queue's node, and its type if the vhost's default has changed since it was declared."""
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


def _step(operation: Operation, values: Values, document: dict[str, Any]) -> Step:
    return Step(operation.name, {field.name: values[field.name] for field in operation.named}, document)
