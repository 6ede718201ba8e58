"""Detects problems with dead-letter routes and dead-letter queues.

RabbitMQ 3.10 to 4.3 silently drop a dead-lettered message if the exchange is missing or routes it to no queue. They
also drop a message that cycles back to a queue without ever being rejected.
"""

from collections.abc import Iterable, Iterator, Mapping, Set
from enum import StrEnum
from typing import Any

import msgspec

from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter, DeadLetterSettings, Reason, Step
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.rabbitmq.versions import parse_version_numbers


class Code(StrEnum):
    """The kinds of problem that a dead-letter route or dead-letter queue can have."""

    # The queue's dead-letter exchange does not exist.
    NO_EXCHANGE = "no_exchange"
    # The dead-letter exchange routes messages with this key to no queue.
    NO_ROUTE = "no_route"
    # Messages that are dead-lettered for these reasons cycle back through these queues and are dropped.
    CYCLE = "cycle"
    # A dead-letter queue drops its messages when their TTL expires.
    EVAPORATES = "evaporates"
    # The policy that sends other queues' dead letters to this queue also applies to this queue.
    CAUGHT = "caught_by_policy"
    # The queue expires, and is deleted with its messages, before their TTL is reached.
    DELETED = "deleted_first"


class DeadLetterProblem(msgspec.Struct, frozen=True, omit_defaults=True):
    """A problem with one queue's dead-letter configuration. Which fields are set depends on `code`.

    - `key` is the affected routing key, or a pattern with `*` and `#`.
    - `queues` lists the queues involved, starting with the queue that has the problem.
    - `kept` is true if no messages are lost, because the queue uses at-least-once dead-lettering.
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


# Before this version, cycles of three or more queues also drop rejected messages, on their second pass (measured on
# 3.10; other versions are from RabbitMQ's source).
_RINGS_SAFE = (3, 13, 3)


def list_possible_dead_letter_reasons(
    arguments: Mapping[str, Any], policy: Mapping[str, Any], queue_type: str | None, version: str
) -> tuple[Reason, ...]:
    """Return why a queue could dead-letter messages. Per-message TTLs are ignored, as they aren't queue settings."""

    def get_setting(name: str) -> Any:
        return get_effective_value(name, arguments, policy, queue_type, version)

    possible = [Reason.REJECTED]
    if get_setting("message-ttl") is not None:
        possible.append(Reason.EXPIRED)
    limited = get_setting("max-length") is not None or get_setting("max-length-bytes") is not None
    if limited and get_setting("overflow") != "reject-publish":
        possible.append(Reason.MAXLEN)
    if queue_type == "quorum" and _has_delivery_limit(get_setting("delivery-limit"), version):
        possible.append(Reason.DELIVERY_LIMIT)
    return tuple(possible)


def has_at_least_once_dead_lettering(
    arguments: Mapping[str, Any], policy: Mapping[str, Any], queue_type: str | None
) -> bool:
    return (
        queue_type == "quorum"
        and get_effective_value("dead-letter-strategy", arguments, policy, queue_type) == "at-least-once"
        and get_effective_value("overflow", arguments, policy, queue_type) == "reject-publish"
    )


def find_dead_letter_problems(
    ways: DeadLetterRouter, sources: Mapping[str, Iterable[str]], waiting: Set[str], version: str
) -> dict[str, tuple[DeadLetterProblem, ...]]:
    """Return a vhost's dead-lettering problems by queue name, omitting queues without problems.

    `sources` maps each dead-letter queue to the queues that dead-letter into it. `waiting` holds the names of the delay
    queues, which hold messages until a TTL expires. Raises BudgetSpentError if the topology is too large to analyze.
    """
    by_queue: dict[str, tuple[DeadLetterProblem, ...]] = {}
    reached = {name for queue in ways.queues.values() for name, _ in ways.find_dead_letter_targets(queue)}
    for name, queue in ways.queues.items():
        own = list(_find_routing_problems(ways, queue))
        if name in sources:
            own += _find_dead_letter_queue_problems(ways, queue, sources[name])
        elif name in waiting:
            own += _find_delay_queue_problems(queue)
        elif name in reached:
            own += _find_dead_letter_cycles(ways, queue, version)
        if own:
            by_queue[name] = tuple(own)
    return by_queue


def _find_routing_problems(ways: DeadLetterRouter, queue: DeadLetterSettings) -> Iterator[DeadLetterProblem]:
    if queue.exchange is None:
        return
    if not ways.has_dead_letter_exchange(queue):
        yield DeadLetterProblem(Code.NO_EXCHANGE, exchange=queue.exchange, kept=queue.keeps)
        return
    lost = [
        way
        for key in ways.get_routing_keys(queue)
        if (way := ways.get_dead_letter_exchange_and_key((queue.name, key))) and not ways.find_destinations(way)
    ]
    if lost:
        # Report only one key, because a queue may have thousands of bindings.
        exchange, key = min(lost, key=lambda way: way[1].text)
        yield DeadLetterProblem(Code.NO_ROUTE, exchange=exchange, key=key.text, kept=queue.keeps)


def _find_dead_letter_queue_problems(
    ways: DeadLetterRouter, queue: DeadLetterSettings, sources: Iterable[str]
) -> Iterator[DeadLetterProblem]:
    on = {name for name, _ in ways.find_dead_letter_targets(queue)} - {queue.name}
    # Expired messages that can only cycle back to this queue are dropped.
    if queue.expires and not queue.keeps and all(_has_dead_letter_route_to(ways, name, queue.name) for name in on):
        yield DeadLetterProblem(Code.EVAPORATES, ttl_ms=queue.ttl_ms)
    if queue.policy and any(ways.queues[source].policy == queue.policy for source in sources):
        yield DeadLetterProblem(Code.CAUGHT, policy=queue.policy)


def _find_delay_queue_problems(queue: DeadLetterSettings) -> Iterator[DeadLetterProblem]:
    """Yield a problem if `x-expires` would delete a delay queue before its messages reach their TTL.

    RabbitMQ treats a queue without consumers as unused, even while messages are being published to it.
    """
    if queue.unused_ms is not None and queue.ttl_ms is not None and queue.unused_ms <= queue.ttl_ms:
        yield DeadLetterProblem(Code.DELETED, ttl_ms=queue.ttl_ms, unused_ms=queue.unused_ms)


def _has_dead_letter_route_to(ways: DeadLetterRouter, name: str, other: str) -> bool:
    return any(reached == other for reached, _ in ways.find_dead_letter_targets(ways.queues[name]))


def _find_dead_letter_cycles(
    ways: DeadLetterRouter, queue: DeadLetterSettings, version: str
) -> Iterator[DeadLetterProblem]:
    ring = _find_shortest_cycle(ways, queue)
    if not ring:
        return
    rejected_too = len(ring) > 2 and bool(version) and parse_version_numbers(version) < _RINGS_SAFE
    lost = tuple(reason for reason in queue.reasons if reason is not Reason.REJECTED or rejected_too)
    if lost:
        yield DeadLetterProblem(Code.CYCLE, queues=ring, reasons=lost, kept=queue.keeps)


def _find_shortest_cycle(ways: DeadLetterRouter, queue: DeadLetterSettings) -> tuple[str, ...]:
    """Return the shortest path by which a queue's dead letters return to it, or () if they never do.

    The path starts with the queue's own name, followed by the delay queues that the messages pass through.
    """
    paths: list[tuple[Step, tuple[str, ...]]] = [(step, (queue.name,)) for step in ways.find_dead_letter_targets(queue)]
    visited = set(ways.find_dead_letter_targets(queue))
    for step, path in paths:
        if step[0] == queue.name:
            return path
        if step[0] in ways.delays:
            for on in ways.find_destinations(ways.get_dead_letter_exchange_and_key(step)) - visited:
                visited.add(on)
                paths.append((on, (*path, step[0])))
    return ()


def _has_delivery_limit(limit: Any, version: str) -> bool:
    """Return whether a quorum queue dead-letters messages that are redelivered too often."""
    if parse_version_numbers(version) >= (4, 0):
        # The default limit is 20, and a negative value disables the limit.
        return not isinstance(limit, int) or limit >= 0
    return limit is not None
