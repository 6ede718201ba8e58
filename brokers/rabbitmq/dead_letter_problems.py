"""A problem with a dead-letter route or a dead-letter queue.

The broker drops a letter without a word where its exchange is missing or leads to no queue, and where it comes back to
a queue without having been rejected on the way (measured on 3.10, 4.0 and 4.3).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Set
from enum import StrEnum
from typing import Any

import msgspec

from brokers.rabbitmq.dead_letter_routes import DeadLettering, LetterRouter, Reason, Step
from brokers.rabbitmq.policy import in_effect, version_numbers


class Code(StrEnum):
    """What is wrong with where a queue's letters go, or with a dead-letter queue."""

    # Its dead-letter exchange does not exist.
    NO_EXCHANGE = "no_exchange"
    # Its dead-letter exchange leads letters with this key to no queue.
    NO_ROUTE = "no_route"
    # Messages that die for these reasons come back to it through these queues, and are dropped.
    CYCLE = "cycle"
    # A dead-letter queue whose letters are dropped when their time is up.
    EVAPORATES = "evaporates"
    # The policy that makes it the dead-letter queue of others applies to itself too.
    CAUGHT = "caught_by_policy"
    # It deletes itself, with the messages that wait in it, before their time is up.
    DELETED = "deleted_first"


class Fault(msgspec.Struct, frozen=True, omit_defaults=True):
    """One thing that is wrong with a queue. Which values there are depends on the code.

    `key` is a routing key or, with `*` and `#`, a pattern of keys. `queues` begins with the queue itself. `kept`: the
    messages stay in the queue instead of being lost, since it dead-letters at least once.
    """

    code: Code
    exchange: str = ""
    key: str = ""
    queues: tuple[str, ...] = ()
    reasons: tuple[Reason, ...] = ()
    ttl_ms: int | None = None
    policy: str = ""
    kept: bool = False
    unused_ms: int | None = None


# Before, rings of three and more queues lose rejected messages too, on their second lap [3.10: measured; the rest: S].
_RINGS_SAFE = (3, 13, 3)


def reasons(
    arguments: Mapping[str, Any], policy: Mapping[str, Any], queue_type: str | None, version: str
) -> tuple[Reason, ...]:
    """Return the reasons for which messages can die in a queue, from its arguments and its policies' definition.

    Messages that bring an expiration of their own can expire anywhere: that is in no definition.
    """

    def value(name: str) -> Any:
        return in_effect(name, arguments, policy, queue_type, version)

    possible = [Reason.REJECTED]
    if value("message-ttl") is not None:
        possible.append(Reason.EXPIRED)
    limited = value("max-length") is not None or value("max-length-bytes") is not None
    if limited and value("overflow") != "reject-publish":
        possible.append(Reason.MAXLEN)
    if queue_type == "quorum" and _limits_deliveries(value("delivery-limit"), version):
        possible.append(Reason.DELIVERY_LIMIT)
    return tuple(possible)


def keeps_letters(arguments: Mapping[str, Any], policy: Mapping[str, Any], queue_type: str | None) -> bool:
    """Tell whether a queue dead-letters at least once: it keeps its dead until they have arrived elsewhere."""
    return (
        queue_type == "quorum"
        and in_effect("dead-letter-strategy", arguments, policy, queue_type) == "at-least-once"
        and in_effect("overflow", arguments, policy, queue_type) == "reject-publish"
    )


def faults(
    ways: LetterRouter, sources: Mapping[str, Iterable[str]], waiting: Set[str], version: str
) -> dict[str, tuple[Fault, ...]]:
    """Return what is wrong, by queue; queues with nothing wrong are left out. Raises BudgetSpentError.

    `sources`: the queues whose letters each dead-letter queue gets. `waiting`: queues in which messages only wait.
    """
    by_queue: dict[str, tuple[Fault, ...]] = {}
    reached = {name for queue in ways.queues.values() for name, _ in ways.first(queue)}
    for name, queue in ways.queues.items():
        own = list(_nowhere(ways, queue))
        if name in sources:
            own += _of_dead_letter_queue(ways, queue, sources[name])
        elif name in waiting:
            own += _of_delay_queue(queue)
        elif name in reached:
            own += _cycle(ways, queue, version)
        if own:
            by_queue[name] = tuple(own)
    return by_queue


def _nowhere(ways: LetterRouter, queue: DeadLettering) -> Iterator[Fault]:
    if queue.exchange is None:
        return
    if not ways.leads(queue):
        yield Fault(Code.NO_EXCHANGE, exchange=queue.exchange, kept=queue.keeps)
        return
    lost = [way for key in ways.keys(queue) if (way := ways.way((queue.name, key))) and not ways.reached(way)]
    if lost:
        # One key says it: a queue may have thousands of bindings.
        exchange, key = min(lost, key=lambda way: way[1].text)
        yield Fault(Code.NO_ROUTE, exchange=exchange, key=key.text, kept=queue.keeps)


def _of_dead_letter_queue(ways: LetterRouter, queue: DeadLettering, sources: Iterable[str]) -> Iterator[Fault]:
    on = {name for name, _ in ways.first(queue)} - {queue.name}
    # What only comes back is dropped then.
    if queue.expires and not queue.keeps and all(_leads_to(ways, name, queue.name) for name in on):
        yield Fault(Code.EVAPORATES, ttl_ms=queue.ttl_ms)
    if queue.policy and any(ways.queues[source].policy == queue.policy for source in sources):
        yield Fault(Code.CAUGHT, policy=queue.policy)


def _of_delay_queue(queue: DeadLettering) -> Iterator[Fault]:
    """Yield that its messages are deleted with it. Nobody consumes a delay queue, and publishing is no use of it."""
    if queue.unused_ms is not None and queue.ttl_ms is not None and queue.unused_ms <= queue.ttl_ms:
        yield Fault(Code.DELETED, ttl_ms=queue.ttl_ms, unused_ms=queue.unused_ms)


def _leads_to(ways: LetterRouter, name: str, other: str) -> bool:
    return any(reached == other for reached, _ in ways.first(ways.queues[name]))


def _cycle(ways: LetterRouter, queue: DeadLettering, version: str) -> Iterator[Fault]:
    ring = _ring(ways, queue)
    if not ring:
        return
    rejected_too = len(ring) > 2 and bool(version) and version_numbers(version) < _RINGS_SAFE
    lost = tuple(reason for reason in queue.reasons if reason is not Reason.REJECTED or rejected_too)
    if lost:
        yield Fault(Code.CYCLE, queues=ring, reasons=lost, kept=queue.keeps)


def _ring(ways: LetterRouter, queue: DeadLettering) -> tuple[str, ...]:
    """Return the shortest way on which letters come back to a queue: itself, then the delay queues in their order."""
    paths: list[tuple[Step, tuple[str, ...]]] = [(step, (queue.name,)) for step in ways.first(queue)]
    visited = set(ways.first(queue))
    for step, path in paths:
        if step[0] == queue.name:
            return path
        if step[0] in ways.delays:
            for on in ways.reached(ways.way(step)) - visited:
                visited.add(on)
                paths.append((on, (*path, step[0])))
    return ()


def _limits_deliveries(limit: Any, version: str) -> bool:
    """Tell whether a quorum queue gives up messages that are returned too often."""
    if version_numbers(version) >= (4, 0):
        # 20 where none is set, and none where it is below zero.
        return not isinstance(limit, int) or limit >= 0
    return limit is not None
