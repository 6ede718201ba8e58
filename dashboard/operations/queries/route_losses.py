"""Finds the queues whose dead-letter route an operation would remove, using live data from the broker.

All functions can raise BrokerError.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from brokers.rabbitmq.management.structs import Binding, Exchange, Policy
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.topology.changes import apply_policy_edits, apply_steps, find_removed_routes
from brokers.topology.reading import Topology
from brokers.topology.retry import find_lossy_retries
from dashboard.common.confirmations.preview import DEAD_LETTER_ROUTE, Loss
from dashboard.operations.queries.policy_losses import build_policy_edit
from dashboard.operations.queries.queue_counter import QueueCounter

_UNBINDING: Final = frozenset({"queue.delete", "exchange.delete", "binding.delete"})
_ROUTING_KEYS: Final = frozenset({"dead-letter-exchange", "dead-letter-routing-key", "alternate-exchange"})
_LOSSY_RETRY: Final = "Before RabbitMQ 4.0, retried messages that reach a TTL or a limit are dropped."


def find_lost_dead_letter_routes(counter: QueueCounter, vhost: str, steps: Sequence[Step]) -> Iterator[Loss]:
    """Yield each queue that would drop the messages that it dead-letters now, with its current message count."""
    edits = [edit for step in steps if (edit := build_policy_edit(counter.calls, step)) and not edit.key[0]]
    unbinds = any(step.operation in _UNBINDING for step in steps)
    if not edits and not unbinds:
        return
    policies = {policy.name: policy for policy in counter.fetch_objects(Policy, "policies", vhost)}
    involved = (*policies.values(), *(edit.policy for edit in edits if edit.policy is not None))
    if not unbinds and all(_ROUTING_KEYS.isdisjoint(policy.keys) for policy in involved):
        return
    queues = counter.decode_queue_settings(vhost)
    exchanges = {exchange.name: exchange for exchange in counter.fetch_objects(Exchange, "exchanges", vhost)}
    current = Topology(queues, exchanges, (), policies, version=counter.fetch_version())
    before = apply_policy_edits(current, ())
    edited = apply_policy_edits(before, edits)
    removed = dict.fromkeys(find_lossy_retries(edited) - find_lossy_retries(before), _LOSSY_RETRY)
    # The bindings take the longest to list, so skip them if no route can change.
    if _has_routes_at_risk(before, edited, unbinds=unbinds):
        before = replace(before, bindings=tuple(counter.fetch_objects(Binding, "bindings", vhost)))
        removed.update(find_removed_routes(before, apply_policy_edits(apply_steps(before, steps), edits)))
    for queue in counter.iter_queues(vhost, sorted(removed)):
        name = queue["name"]
        count = (counter.count_ready_messages(queue) or 0) + (queue.get("messages_unacknowledged") or 0)
        yield Loss(
            counter.broker.name, vhost, name, count, detail=removed[name], kind=DEAD_LETTER_ROUTE, is_side_effect=True
        )


def _has_routes_at_risk(before: Topology, after: Topology, *, unbinds: bool) -> bool:
    def list_routes(topology: Topology) -> set[tuple[str, str | None, str | None]]:
        settings = topology.dead_letter_settings_by_queue.values()
        return {(one.name, one.exchange, one.key) for one in settings if one.exchange is not None}

    def list_alternates(topology: Topology) -> list[str]:
        return [topology.router.get_alternate_exchange(name) for name in topology.exchanges]

    if not (routes := list_routes(before)):
        return False
    return unbinds or not routes <= list_routes(after) or list_alternates(before) != list_alternates(after)


def describe_missing_dead_letter_exchanges(calls: OperationCalls, steps: Sequence[Step]) -> list[str]:
    """Return a warning for each dead-letter exchange that the steps' policies name, and that won't exist."""
    declared = {(step.values["vhost"], step.values["name"]) for step in steps if step.operation == "exchange.declare"}
    named = {
        (step.values["vhost"], exchange)
        for step in steps
        if (edit := build_policy_edit(calls, step))
        and edit.policy is not None
        and isinstance(exchange := edit.policy.keys.get("dead-letter-exchange"), str)
        and exchange
    }
    return [
        f"Dead-letter exchange {name} doesn’t exist in vhost {vhost}. RabbitMQ drops dead letters until it is declared."
        for vhost, name in sorted(named - declared)
        if calls.fetch_json("exchanges", vhost, name, disable_stats="true") is None
    ]
