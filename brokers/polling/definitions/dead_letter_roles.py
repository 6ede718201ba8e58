"""Determines the role of each queue in dead-lettering: as a source, a dead-letter queue or a delay queue."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from brokers.polling.definitions.fetch import BrokerDefinitions, group_by_vhost
from brokers.rabbitmq.dead_letters.problems import DeadLetterProblem
from brokers.rabbitmq.dead_letters.queues import (
    SourceQueues,
    find_dead_letter_routes,
    is_named_like_dead_letter_queue,
    is_named_like_delay_queue,
)
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.routing.keys import StepBudget
from brokers.rabbitmq.routing.simulation import Router
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.slots import KnownObject, ObjectName


@dataclass(frozen=True, slots=True)
class DeadLetterRole:
    """A queue's role in dead-lettering.

    - `sources`: the queues that send their dead-lettered messages to this queue.
    - `waits`: whether this is a delay queue.
    - `faults`: any problems in its dead-letter configuration.
    - `targets`: the queues that directly receive its dead letters.
    """

    sources: SourceQueues
    waits: bool = False
    faults: tuple[DeadLetterProblem, ...] = ()
    fed_by_publishers: bool = False
    targets: tuple[str, ...] = ()


_NOBODY = SourceQueues((), 0)
NO_ROLE = DeadLetterRole(_NOBODY)


def find_dead_letter_roles(
    declared: BrokerDefinitions, dying: Mapping[str, list[DeadLetterSettings]], remarks: list[str], version: str
) -> dict[ObjectName, DeadLetterRole] | None:
    """Return None if the bindings or exchanges could not be fetched."""
    if not declared.bindings_wanted:
        return {}
    if declared.bindings is None or declared.exchanges is None:
        return None
    exchanges = group_by_vhost(declared.exchanges)
    bindings = group_by_vhost(declared.bindings)
    policies = group_by_vhost(declared.policies)
    parts: dict[ObjectName, DeadLetterRole] = {}
    budget = StepBudget()
    for vhost, queues in dying.items():
        if all(queue.exchange is None for queue in queues):
            continue
        router = Router(
            (queue.name for queue in queues),
            exchanges.get(vhost, ()),
            bindings.get(vhost, ()),
            policies.get(vhost, ()),
        )
        result = find_dead_letter_routes(queues, router, budget, version)
        if not result.complete:
            remarks.append(
                f"The bindings of the vhost {vhost!r} are too many to be followed to their end: "
                "some of its dead-letter queues may not be marked as such."
            )
            budget = StepBudget()
        sources = {**result.dead_letter_queues, **result.ordinary_queues}
        for name in sources.keys() | result.waiting | result.faults.keys() | result.targets.keys():
            parts[ObjectName(vhost, name)] = DeadLetterRole(
                sources.get(name, _NOBODY),
                name in result.waiting,
                result.faults.get(name, ()),
                name in result.ordinary_queues,
                result.targets.get(name, ()),
            )
    return parts


def decode_stored_detail(queue: KnownObject | None) -> QueueDetail:
    return decode_queue_detail(queue.detail if queue else b"")


def get_stored_dead_letter_role(detail: QueueDetail) -> DeadLetterRole:
    return DeadLetterRole(
        detail.all_source_queues,
        detail.waits,
        detail.dead_letter_faults,
        detail.fed_by_publishers,
        detail.dead_letters_to,
    )


def leads_to_consumed_queues(
    name: ObjectName, targets: Sequence[str], was_consumed: Callable[[ObjectName], bool]
) -> bool:
    """Return whether a queue may be a delay queue: it never had a subscriber, and dead-letters to work queues."""
    return (
        bool(targets)
        and not any(map(is_named_like_dead_letter_queue, (name.name, *targets)))
        and not was_consumed(name)
        and all(was_consumed(ObjectName(name.vhost, target)) for target in targets)
    )


def has_ttl(queue: QueueDetail) -> bool:
    return "x-message-ttl" in queue.arguments or "message-ttl" in queue.effective_policy


def has_message_ttls(queue: KnownObject | None, is_expiring: Callable[[KnownObject], bool]) -> bool:
    """Return whether a queue's name or behavior shows that each message has its own TTL."""
    if queue is None:
        return False
    stored = decode_stored_detail(queue)
    was_seen_expiring = stored.waits and not has_ttl(stored)
    return is_named_like_delay_queue(queue.name) or was_seen_expiring or is_expiring(queue)
