"""Predicts a vhost's topology after a series of operations, and finds the dead-letter routes that they remove."""

import json
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache

import msgspec

from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy, Queue
from brokers.rabbitmq.operations.lookups import get_binding_identity
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.policies.copies import is_own_policy
from brokers.rabbitmq.policies.limits import PolicyEdit
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.routing.keys import Key, StepBudget
from brokers.topology.reading import Topology


def apply_policy_edits(topology: Topology, edits: Sequence[PolicyEdit]) -> Topology:
    """Return the topology with the policy that each queue and exchange would have after the edits.

    Operator policies can't route messages, and Warren's own policies follow their originals, so both are left out.
    """
    edited = {name: edit.policy for edit in edits for is_operator, name in [edit.key] if not is_operator}
    policies = {
        name: policy
        for name, policy in {**topology.policies, **edited}.items()
        if policy is not None and not is_own_policy(name, policy.pattern)
    }
    new = [policies[name] for name in edited if name in policies]

    def reassign[Target: (Queue, Exchange)](target: Target) -> Target:
        kind, queue_type = ("queue", target.type) if isinstance(target, Queue) else ("exchange", None)

        def matches(policy: Policy) -> bool:
            found = find_matching_policy(
                [policy], policy.vhost, target.name, queue_type, kind=kind, version=topology.version
            )
            return found is not None

        is_kept = target.policy in policies and target.policy not in edited
        candidates = [policies[target.policy or ""], *new] if is_kept else policies.values()
        # RabbitMQ may pick any of several policies with the same priority, so assume the one that changes the most.
        best = min(
            filter(matches, candidates),
            key=lambda one: (-one.priority, one.name not in edited, "dead-letter-exchange" in one.keys, one.name),
            default=None,
        )
        assigned = msgspec.structs.replace(target, policy=best.name if best else None)
        if isinstance(assigned, Queue):
            return msgspec.structs.replace(assigned, effective_policy_definition=best.keys if best else {})
        return assigned

    return replace(
        topology,
        queues={name: reassign(queue) for name, queue in topology.queues.items()},
        exchanges={name: reassign(exchange) for name, exchange in topology.exchanges.items()},
        policies=policies,
    )


def apply_steps(topology: Topology, steps: Sequence[Step]) -> Topology:
    """Return the topology after the steps that declare or delete queues, exchanges and bindings."""
    queues, exchanges = dict(topology.queues), dict(topology.exchanges)
    bindings = {_identify(binding): binding for binding in topology.bindings}
    for step in steps:
        match step.operation:
            case "queue.declare":
                queues.setdefault(step.values["name"], Queue(name=step.values["name"]))
            case "exchange.declare":
                values = {**(step.body or {}), **step.values}
                exchange = Exchange(name=values["name"], type=values.get("type", ""), arguments=values.get("arguments"))
                exchanges.setdefault(exchange.name, exchange)
            case "queue.delete":
                queues.pop(step.values["name"], None)
            case "exchange.delete":
                exchanges.pop(step.values["name"], None)
            case "binding.add":
                binding = msgspec.convert(step.values, Binding)
                bindings[_identify(binding)] = binding
            case "binding.delete":
                bindings.pop(_identify(msgspec.convert(step.values, Binding)), None)
    had_bindings = {binding.source for binding in topology.bindings}
    remaining = _list_attached_bindings(bindings.values(), queues, exchanges)
    # RabbitMQ deletes an auto-delete exchange with its last binding.
    while unused := [
        name
        for name in had_bindings - {binding.source for binding in remaining}
        if name in exchanges and exchanges[name].auto_delete is True
    ]:
        exchanges = {name: exchange for name, exchange in exchanges.items() if name not in unused}
        remaining = _list_attached_bindings(remaining, queues, exchanges)
    return replace(topology, queues=queues, exchanges=exchanges, bindings=tuple(remaining))


def _identify(binding: Binding) -> str:
    return get_binding_identity(msgspec.structs.asdict(binding))


def _list_attached_bindings(
    bindings: Collection[Binding], queues: Mapping[str, Queue], exchanges: Mapping[str, Exchange]
) -> list[Binding]:
    return [
        binding
        for binding in bindings
        if binding.source in exchanges
        and binding.destination in (queues if binding.destination_type == "queue" else exchanges)
    ]


def find_removed_routes(before: Topology, after: Topology) -> Iterator[tuple[str, str]]:
    """Yield each remaining queue whose dead letters reach a queue only before a change, with the cause."""
    # The routing keys in use were accepted by the bindings that exist now.
    keys_by_queue = before.router.get_binding_keys_by_queue(StepBudget(sys.maxsize))

    @cache
    def find_stranded_key(old: DeadLetterSettings, new: DeadLetterSettings, key: Key) -> Key | None:
        reached = _route(before, old, key)
        if reached and (conditions := _list_header_conditions(after, new, key)):
            old_conditions = _list_header_conditions(before, old, key)
            if not old_conditions or not old_conditions <= conditions:
                return _get_dead_letter_key(new, key)
        if (old.exchange, old.key) == (new.exchange, new.key) and reached <= _route(after, new, key):
            return None
        # A pattern counts as several keys, because each binding can be the route of some messages.
        for routed in sorted({part if old.key is None else key for _, part in reached}, key=lambda one: one.text):
            sent = _get_dead_letter_key(new, routed)
            if all(accepted != sent for _, accepted in _route(after, new, routed)):
                return sent
        return None

    for name, old in before.dead_letter_settings_by_queue.items():
        if old.exchange is None or (new := after.dead_letter_settings_by_queue.get(name)) is None:
            continue
        # Without the names, queues with the same settings share their results.
        ways = replace(old, name=""), replace(new, name="")
        keys = (*keys_by_queue.get(name, ()), Key(name))
        if stranded := next(filter(None, (find_stranded_key(*ways, key) for key in keys)), None):
            yield name, _describe_removal(after, old, new, stranded)


def _get_dead_letter_key(settings: DeadLetterSettings, key: Key) -> Key:
    return key if settings.key is None else Key(settings.key)


def _route(topology: Topology, settings: DeadLetterSettings, key: Key) -> frozenset[tuple[str, Key]]:
    if settings.exchange is None:
        return frozenset()
    sent = _get_dead_letter_key(settings, key)
    return topology.router.find_possible_destinations(settings.exchange, sent, StepBudget(sys.maxsize))


def _list_header_conditions(topology: Topology, settings: DeadLetterSettings, key: Key) -> set[str]:
    """Return the headers that a dead letter must match to be routed, or none if its headers don't matter."""
    router, sent = topology.router, _get_dead_letter_key(settings, key)
    if settings.exchange is None or router.find_destination_queues(settings.exchange, sent.text):
        return set()
    return {
        json.dumps(hop.place.arguments, sort_keys=True)
        for hop in router.trace_possible_routes(settings.exchange, sent, StepBudget(sys.maxsize))
        if router.get_exchange_type(hop.exchange) == "headers"
    }


def _describe_removal(after: Topology, old: DeadLetterSettings, new: DeadLetterSettings, key: Key) -> str:
    if new.exchange is None:
        return f"The queue will no longer dead-letter to {old.exchange or 'the default exchange'}."
    if new.exchange not in after.router:
        return f"Its dead-letter exchange {new.exchange} will not exist."
    exchange = new.exchange or "the default exchange"
    if _list_header_conditions(after, new, key):
        return f"Dead letters with some headers will reach no queue from {exchange}."
    return f"Dead letters with routing key “{key.text}” will reach no queue from {exchange}."
