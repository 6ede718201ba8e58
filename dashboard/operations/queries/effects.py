"""Describes the side effects of an operation and whether it can be undone."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from brokers.core.units.plurals import format_count_with_noun
from brokers.messages.followed.collected import load_collected_counts
from brokers.rabbitmq.definitions.export import fetch_default_queue_type
from brokers.rabbitmq.definitions.settings import normalize_queue_type
from brokers.rabbitmq.operations.calls import Change, OperationCalls
from brokers.rabbitmq.operations.operation import Operation, Record, Step
from brokers.rabbitmq.operations.undo_steps import UndoPlan
from brokers.rabbitmq.own_queues import is_replay_exchange
from brokers.rabbitmq.policies.vhost import is_limit_policy
from brokers.rabbitmq.versions import parse_version_or_newest
from brokers.registry.models import Broker

_NAMED: Final = 4
_UPDATES_DEFAULT_QUEUE_TYPE: Final = (3, 11, 17)
_DROPS_LATER: Final = frozenset({"max-length", "max-length-bytes", "max-age", "message-ttl", "expires"})


def describe_whether_undo_is_possible(operation: Operation, plan: UndoPlan | None = None) -> str:
    """Return text that tells the user whether an operation can be undone, and what undo can't restore."""
    if operation.lasting:
        return f"This can’t be undone. {operation.lasting}"
    if plan is not None and not plan.steps:
        return " ".join(("This can’t be undone.", *plan.limits))
    return " ".join((operation.destroys or "You can undo this.", *(plan.limits if plan else ())))


def describe_collected_messages(broker: Broker, steps: Sequence[Step]) -> Iterator[str]:
    """Yield a sentence if the steps purge or delete queues whose messages Warren has collected."""
    emptying = (step.values for step in steps if step.operation in {"queue.purge", "queue.delete"})
    queues = {(values["vhost"], values["name"]) for values in emptying}
    counts = load_collected_counts(broker) if queues else {}
    if kept := {name: count for (vhost, name), count in counts.items() if count and (vhost, name) in queues}:
        yield (
            f"Warren keeps the {format_count_with_noun(sum(kept.values()), 'message')} that it archived from "
            f"{format_name_list(sorted(kept))}. Delete archived messages under Dead letters."
        )


def describe_deletion_side_effects(calls: OperationCalls, change: Change, plan: UndoPlan) -> Iterator[str]:
    """Yield a sentence for each side effect of a deletion. Raises BrokerError."""
    kind, values = change.operation.kind, change.values
    bindings = list(plan.cascade.bindings.values())
    if bindings and kind != "binding":
        names = format_name_list([_format_binding(binding) for binding in bindings])
        yield f"This also deletes {format_count_with_noun(len(bindings), 'binding')}: {names}."
    if exchanges := list(plan.cascade.exchanges):
        yield (
            f"RabbitMQ will also delete {format_count_with_noun(len(exchanges), 'auto-delete exchange')}: "
            f"{format_name_list(exchanges)}."
        )
    if kind == "node":
        listed = calls.fetch_json("queues", disable_stats="true", columns="type,members") or ()
        members = [queue.get("members") or () for queue in listed if queue.get("type") == "quorum"]
        count = sum(values["node"] in nodes and len(nodes) > 1 for nodes in members)
        yield f"{format_count_with_noun(count, 'replica')} will be deleted."
    if kind in {"policy", "operator_policy"}:
        queues = calls.fetch_json("queues", values["vhost"], columns=f"name,{kind}") or ()
        count = sum(queue.get(kind) == values["name"] for queue in queues)
        yield f"This policy applies to {format_count_with_noun(count, 'queue')}."
    if kind in {"policy", "operator_policy"} and is_limit_policy(values["name"]):
        yield "If this restores the queue’s delivery limit, Warren may have to stop following the queue."
    if kind == "exchange" and is_replay_exchange(values["name"]):
        yield "If a consumer retries a replayed message through this exchange, the retry can be lost."
    if kind == "shovel":
        yield "A temporary or auto-delete source queue is deleted too. Warren can only count queues on this broker."
    if kind == "federation_upstream":
        yield "Exchange links delete their queues on the upstream broker, with any messages that are waiting there."


def describe_default_queue_type_changes(calls: OperationCalls, steps: Iterable[Step]) -> list[str]:
    """Return a warning for each vhost whose new default queue type affects queues or is ignored. Raises BrokerError."""
    warnings = (_describe_default_queue_type_change(calls, step) for step in steps if step.operation == "vhost.set")
    return list(filter(None, warnings))


def describe_ignored_default_queue_type(calls: OperationCalls, step: Step) -> str:
    """Return a warning if this RabbitMQ version ignores the step's new default queue type. Raises BrokerError."""
    if step.operation != "vhost.set" or not _get_default_queue_type(step):
        return ""
    if parse_version_or_newest(version := calls.fetch_version()) >= _UPDATES_DEFAULT_QUEUE_TYPE:
        return ""
    if not (old := _fetch_replaced_queue_type(calls, step)):
        return ""
    vhost = step.values["vhost"]
    return f"The default queue type of vhost {vhost} stays {old}. RabbitMQ {version} sets it only for a new vhost."


def _get_default_queue_type(step: Step) -> str | None:
    return normalize_queue_type((step.body or step.values).get("default_queue_type"))


def _fetch_replaced_queue_type(calls: OperationCalls, step: Step) -> str:
    """Return an existing vhost's default queue type if the step sets another one, or else ""."""
    new = _get_default_queue_type(step)
    record = calls.fetch_json("vhosts", step.values["vhost"], disable_stats="true") if new else None
    if record is None:
        return ""
    old = normalize_queue_type(record.get("default_queue_type")) or fetch_default_queue_type(calls.client)
    return "" if old == new else old


def _describe_default_queue_type_change(calls: OperationCalls, step: Step) -> str:
    if ignored := describe_ignored_default_queue_type(calls, step):
        return ignored
    vhost, new = step.values["vhost"], _get_default_queue_type(step)
    if not (old := _fetch_replaced_queue_type(calls, step)):
        return ""
    queues = calls.fetch_json("queues", vhost, disable_stats="true") or ()
    # The default doesn't apply to transient, exclusive and auto-delete queues.
    names = sorted(
        queue["name"]
        for queue in queues
        if queue.get("type") == old
        and queue.get("durable")
        and not (queue.get("exclusive") or queue.get("auto_delete"))
    )
    if not names:
        return ""
    return (
        f"Vhost {vhost} has {format_count_with_noun(len(names), f'{old} queue')}: {format_name_list(names)}. "
        f"With {new} as the default, clients that declare an existing {old} queue without a type can fail with "
        f"PRECONDITION_FAILED (406). Set x-queue-type to {old} in those clients first."
    )


def describe_policy_caveats(change: Change, *, drops_messages: bool) -> Iterator[str]:
    """Yield warnings about ways in which a policy could drop more messages than its preview shows."""
    if drops_messages:
        yield (
            "A queue with a dead-letter exchange sends dropped messages there. "
            "These can push older messages out of a dead-letter queue that has a length limit."
        )
    if later := sorted(_DROPS_LATER.intersection(change.body.get("definition") or ())):
        yield f"This count covers current messages. Future messages can also be dropped by {', '.join(later)}."


def add_delivery_limit_warning(result: str, steps: Sequence[Step]) -> str:
    """Add a warning to a result if the steps restored a delivery limit, because scripts can skip the preview."""
    if any(step.operation.endswith("policy.delete") and is_limit_policy(step.values["name"]) for step in steps):
        return f"{result} If the queue has a delivery limit again, the next requeue can destroy its messages."
    return result


def _format_binding(binding: Record) -> str:
    route = f"{binding['source']} → {binding['destination']}"
    return f"{route} (routing key “{binding['routing_key']}”)" if binding["routing_key"] else route


def format_name_list(names: Sequence[str]) -> str:
    """Return the first few names, followed by a count of the rest."""
    more = f" and {len(names) - _NAMED:,} more" if len(names) > _NAMED else ""
    return ", ".join(names[:_NAMED]) + more
