"""What a deletion does besides destroying messages, and whether it can be undone, in words."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from brokers.rabbitmq.operations.calls import Change, OperationCalls
from brokers.rabbitmq.operations.operation import Operation, Record
from brokers.rabbitmq.operations.undo_steps import UndoPlan

_NAMED: Final = 4
_DROPS_LATER: Final = frozenset({"max-length", "max-length-bytes", "max-age", "message-ttl", "expires"})


def describe_undo(operation: Operation, plan: UndoPlan | None = None) -> str:
    """Return what can be undone. Without a plan, it describes the operation in general."""
    if operation.lasting:
        return f"This can’t be undone. {operation.lasting}"
    if plan is not None and not plan.steps:
        return " ".join(("This can’t be undone.", *plan.limits))
    return " ".join((operation.destroys or "You can undo this.", *(plan.limits if plan else ())))


def describe_effects(calls: OperationCalls, change: Change, plan: UndoPlan) -> Iterator[str]:
    """Yield a sentence for each further effect of a deletion. Raises BrokerError."""
    kind, values = change.operation.kind, change.values
    bindings = list(plan.cascade.bindings.values())
    if bindings and kind != "binding":
        ends = [_other_end(binding, kind, values["name"]) for binding in bindings]
        yield f"This also deletes {count_of(len(bindings), 'binding')}: {list_some(ends)}."
    if exchanges := list(plan.cascade.exchanges):
        yield f"RabbitMQ will also delete {count_of(len(exchanges), 'auto-delete exchange')}: {list_some(exchanges)}."
    if kind == "node":
        listed = calls.read("queues", disable_stats="true", columns="type,members") or ()
        members = [queue.get("members") or () for queue in listed if queue.get("type") == "quorum"]
        count = sum(values["node"] in nodes and len(nodes) > 1 for nodes in members)
        yield f"{count_of(count, 'replica')} will be deleted."
    if kind in {"policy", "operator_policy"}:
        queues = calls.read("queues", values["vhost"], columns=f"name,{kind}") or ()
        yield f"This policy applies to {count_of(sum(queue.get(kind) == values['name'] for queue in queues), 'queue')}."
    if kind == "shovel":
        yield "A temporary or auto-delete source queue is deleted too. Warren can only count queues on this broker."
    if kind == "federation_upstream":
        yield "Exchange links delete their queues on the upstream broker, with any messages that are waiting there."


def describe_policy(change: Change, *, drops_messages: bool) -> Iterator[str]:
    """Yield sentences about what a count of dropped messages leaves out."""
    if drops_messages:
        yield (
            "A queue with a dead-letter exchange sends dropped messages there. "
            "These can push older messages out of a dead-letter queue that has a length limit."
        )
    if later := sorted(_DROPS_LATER.intersection(change.body.get("definition") or ())):
        yield f"This count covers current messages. Future messages can also be dropped by {', '.join(later)}."


def count_of(number: int, noun: str) -> str:
    """Return "1 queue" or "1,200 queues"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _other_end(binding: Record, kind: str, name: str) -> str:
    if (binding["destination_type"], binding["destination"]) == (kind, name):
        other = f"from exchange “{binding['source']}”"
    else:
        other = f"to {binding['destination_type']} “{binding['destination']}”"
    return f"{other} (routing key “{binding['routing_key']}”)" if binding["routing_key"] else other


def list_some(names: Sequence[str]) -> str:
    """Return the first few names, and how many more there are."""
    more = f" and {len(names) - _NAMED:,} more" if len(names) > _NAMED else ""
    return ", ".join(names[:_NAMED]) + more
