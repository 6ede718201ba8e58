"""Finds a vhost's dead-letter queues and their source queues.

The search follows each queue's dead-letter exchange and routing key. It continues through delay queues, which have a
TTL and dead-letter to another queue.

Dead-letter queues can't be recognized by name alone. In a sample of 77 real definitions files, seven had ordinary
queues that were named like dead-letter queues, and three had dead-letter queues with ordinary names.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from brokers.core.clock import DAY_MS
from brokers.rabbitmq.dead_letters.problems import (
    DeadLetterProblem,
    find_dead_letter_problems,
    has_at_least_once_dead_lettering,
    list_possible_dead_letter_reasons,
)
from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter, DeadLetterSettings, Reason, Step, Way
from brokers.rabbitmq.dead_letters.traffic import find_queues_fed_by_publishers
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.rabbitmq.routing.keys import BudgetSpentError, StepBudget
from brokers.rabbitmq.routing.simulation import Router

# The maximum number of source queues listed by name. A fan-out can have thousands.
NAMED = 20


@dataclass(frozen=True, slots=True)
class SourceQueues:
    """A summary of the `count` queues that send their dead letters to the same queue.

    `names` has the first few in alphabetical order. `reasons` lists why their settings could dead-letter a message.
    """

    names: tuple[str, ...]
    count: int
    reasons: tuple[Reason, ...] = ()


@dataclass(frozen=True, slots=True)
class DeadLetterRoutes:
    """The result of analyzing a vhost's dead-letter routes.

    - `dead_letter_queues` maps each dead-letter queue to the queues that dead-letter into it.
    - `waiting` holds the delay queues, which keep messages until a TTL expires and need no consumers.
    - `complete` is false if the topology was too large to analyze fully.
    - `faults` maps queue names to their dead-lettering problems.
    - `ordinary_queues` holds the queues that receive ordinary messages as well as dead letters.
    - `targets` maps each queue to the first few queues that directly receive its dead letters.
    """

    dead_letter_queues: Mapping[str, SourceQueues]
    waiting: frozenset[str]
    complete: bool = True
    faults: Mapping[str, tuple[DeadLetterProblem, ...]] = field(default_factory=dict)
    ordinary_queues: Mapping[str, SourceQueues] = field(default_factory=dict)
    targets: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


def get_dead_letter_settings(
    name: str,
    arguments: Mapping[str, Any],
    policy: Mapping[str, Any],
    queue_type: str | None = None,
    *,
    policy_name: str = "",
    version: str = "",
) -> DeadLetterSettings:
    """Return a queue's effective dead-letter settings from its arguments and its policy definition.

    Arguments override the policy one setting at a time, so the exchange and the routing key can have different sources.
    """
    exchange = arguments.get("x-dead-letter-exchange", policy.get("dead-letter-exchange"))
    key = arguments.get("x-dead-letter-routing-key", policy.get("dead-letter-routing-key"))
    ttl_ms = get_effective_value("message-ttl", arguments, policy, queue_type)
    unused_ms = get_effective_value("expires", arguments, policy, queue_type)
    return DeadLetterSettings(
        name,
        exchange if isinstance(exchange, str) else None,
        key if isinstance(key, str) else None,
        expires=ttl_ms is not None,
        ttl_ms=ttl_ms if isinstance(ttl_ms, int) else None,
        reasons=list_possible_dead_letter_reasons(arguments, policy, queue_type, version),
        policy="" if "x-dead-letter-exchange" in arguments else policy_name,
        keeps=has_at_least_once_dead_lettering(arguments, policy, queue_type),
        unused_ms=unused_ms if isinstance(unused_ms, int) else None,
    )


def find_dead_letter_routes(
    queues: Iterable[DeadLetterSettings], router: Router, budget: StepBudget | None = None, version: str = ""
) -> DeadLetterRoutes:
    """Return a vhost's dead-letter queues and the problems with its dead-letter routes.

    A dead-letter queue is one that receives another queue's dead letters, either directly or after a delay in a queue
    with a TTL. A queue that only gets its own messages back for a retry is not a dead-letter queue.
    """
    budget = budget or StepBudget()
    return _DeadLetterSearch(DeadLetterRouter(queues, router, budget), router, budget, version).run()


def is_named_like_dead_letter_queue(name: str) -> bool:
    return _NAMED_LIKE.search(name) is not None


def strip_dead_letter_affix(name: str) -> str:
    """Return `orders` for `orders.dlq`, `error.orders` or `orders-error`."""
    return _NAMED_LIKE.sub("", name) if is_named_like_dead_letter_queue(name) else _ERROR_SUFFIX.sub("", name)


# Common names in 77 real definitions files: the suffixes .dlq, _dlq, .failed and .dead, and the prefix "dlq.".
# MassTransit uses _error and _skipped, EasyNetQ uses EasyNetQ_Default_Error_Queue, and Spring uses orders.parkingLot.
# Rebus and NServiceBus use `error`, and Symfony Messenger uses `failed`.
# Spring AMQP republishes to `error.` plus the routing key. In `logs.error`, the word is a log level.
_NAMED_LIKE = re.compile(
    r"(?:^|[^a-z0-9])(?:dlq|dlqs|dead[^a-z0-9]?letters?|poison)(?:$|[^a-z0-9])"
    r"|[^a-z0-9](?:failed|dead)$|_error$|_skipped$|_error_queue$|[^a-z0-9]parking[^a-z0-9]?lot$"
    r"|^error\.(?!logs?$)|(?<!\blog)(?<!\blogs)\.error$"
    r"|^(?:error|failed)$|(?:Dlq|DLQ|DeadLetters?)$|(?:^|[^a-z0-9])dead[^a-z0-9]?letter[^a-z0-9]?queue",
    re.IGNORECASE,
)
# Work queues have such names too, so `mailer-error` counts only if `mailer` exists.
_ERROR_SUFFIX = re.compile(r"(?<!\blog)(?<!\blogs)-error$", re.IGNORECASE)
# orders.retry, orders.wait.30s, delay_5m
_NAMED_DELAY = re.compile(
    r"(?:^|[^a-z0-9])(?:wait|waiting|retry|retries|delay|delayed|backoff)"
    r"|[^a-z0-9]\d+ ?(?:ms|s|secs?|m|mins?|h)(?:$|[^a-z0-9])",
    re.IGNORECASE,
)


_NUMBER = re.compile(r"\d+")
# The minimum length of a chain of numbered delay queues. Two such queues could be a coincidence.
_STEPS = 3


def _find_chained_delay_queues(ways: DeadLetterRouter) -> set[str]:
    """Return the queues that belong to a chain of delay queues.

    In such a chain, each queue has a TTL and dead-letters to the next, and the names differ only by a number. For
    example, Celery and NServiceBus use chains of 28 queues, where each TTL is twice the next and the longest is four
    years.
    """
    families: dict[str, set[str]] = {}
    for queue in ways.queues.values():
        if (
            queue.expires
            and ways.has_dead_letter_exchange(queue)
            and _NUMBER.search(queue.name)
            and not is_named_like_dead_letter_queue(queue.name)
        ):
            families.setdefault(_NUMBER.sub("0", queue.name), set()).add(queue.name)
    steps: set[str] = set()
    for family in families.values():
        if len(family) >= _STEPS:
            onward = sum(
                any(name in family - {step} for name, _ in ways.find_dead_letter_targets(ways.queues[step]))
                for step in family
            )
            # The last queue in the chain leads to the work queues.
            steps |= family if onward >= len(family) - 1 else set()
    return steps


def is_named_like_delay_queue(name: str) -> bool:
    """Return whether a queue's name suggests a delay queue, as `orders.retry` does.

    If the name also suggests a dead-letter queue, the later word decides. For example, `orders.retry.dlq` is not a
    delay queue.
    """
    delay, dead = (
        max((match.start() for match in pattern.finditer(name)), default=-1) for pattern in (_NAMED_DELAY, _NAMED_LIKE)
    )
    return delay > dead


@dataclass(slots=True)
class _DeadLetterSearch:
    """The state of one search for dead-letter queues.

    The search follows messages through delay queues, which dead-letter them again after a TTL. `ways.delays` holds the
    possible delay queues, and `certain` holds the confirmed ones.
    """

    ways: DeadLetterRouter
    router: Router
    budget: StepBudget
    version: str = ""
    certain: set[str] = field(default_factory=set)

    def run(self) -> DeadLetterRoutes:
        queues = self.ways.queues
        sources: dict[str, set[str]] = {}
        ordinary: set[str] = set()
        targets: dict[str, tuple[str, ...]] = {}
        complete = True
        problems: Mapping[str, tuple[DeadLetterProblem, ...]] = {}
        # Thousands of queues can share one set of targets.
        list_names = cache(_list_first_queue_names)
        try:
            self._identify_delay_queues()
            left = sorted(queues, reverse=True)
            while left:
                queue = queues[left.pop()]
                if reached := self.ways.find_dead_letter_targets(queue):
                    targets[queue.name] = list_names(reached)
                if queue.name in self.certain:
                    continue
                for target in self._find_final_destinations(queue):
                    sources.setdefault(target, set()).add(queue.name)
                    if target in self.certain:
                        # Messages do end up here, so this isn't a delay queue. Trace it as a source of its own dead
                        # letters.
                        self.certain.remove(target)
                        left.append(target)
            ordinary = self._find_dlqs_fed_by_publishers(sources)
            dead = {name: names for name, names in sources.items() if name not in ordinary}
            problems = find_dead_letter_problems(self.ways, dead, self.certain, self.version)
        except BudgetSpentError:
            complete = False
        by_target = {name: self._summarize_source_queues(names) for name, names in sources.items()}
        others = {name: by_target.pop(name) for name in ordinary}
        return DeadLetterRoutes(by_target, frozenset(self.certain), complete, problems, others, targets)

    def _find_dlqs_fed_by_publishers(self, sources: Mapping[str, set[str]]) -> set[str]:
        """Return the queues that also receive ordinary messages, unless they are named like dead-letter queues."""
        candidates = {name for name in sources if not is_named_like_dead_letter_queue(name)}
        others = self.ways.queues.keys() - sources.keys() - self.certain if candidates else ()
        work = {name for name in others if not is_named_like_dead_letter_queue(name)}
        return find_queues_fed_by_publishers(candidates, work, self.ways.queues.values(), self.router, self.budget)

    def _summarize_source_queues(self, names: set[str]) -> SourceQueues:
        possible = {reason for name in names for reason in self.ways.queues[name].reasons}
        ordered = tuple(reason for reason in Reason if reason in possible)
        return SourceQueues(tuple(sorted(names)[:NAMED]), len(names), ordered)

    def _identify_delay_queues(self) -> None:
        """Find the delay queues, which hold messages for a TTL and then dead-letter them.

        All of them are stored in `ways.delays`, and the unambiguous ones also in `certain`. A queue is ambiguous if it
        gets its dead letters only from other queues with a short TTL, because it could be a work queue receiving
        retries.
        """
        queues = self.ways.queues.values()
        able = {queue.name for queue in queues if _has_short_ttl(queue) and self._has_dead_letter_target(queue)}
        named = {
            queue.name for queue in queues if queue.expires and is_named_like_delay_queue(queue.name)
        } | _find_chained_delay_queues(self.ways)
        self.ways.named = {name for name in named if self.ways.has_dead_letter_exchange(self.ways.queues[name])}
        self.certain, self.ways.delays = set(self.ways.named), set(self.ways.named)
        for queue in queues if able else ():
            reached = {
                name for name, _ in self.ways.find_dead_letter_targets(queue) if name in able and name != queue.name
            }
            self.ways.delays |= reached
            if queue.name not in able:
                self.certain |= reached

    def _find_final_destinations(self, queue: DeadLetterSettings) -> set[str]:
        """Return the queues in which this queue's dead letters end up."""
        final: set[str] = set()
        visited: set[Way | None] = set()
        stack: list[Way | None] = []

        def visit_queue(step: Step, *, is_final_queue: bool) -> None:
            name = step[0]
            if name in self.ways.delays and not self._is_final_destination(step, queue.name):
                way = self.ways.get_dead_letter_exchange_and_key(step)
                if way not in visited:
                    visited.add(way)
                    stack.append(way)
            elif name in self.ways.delays or is_final_queue:
                final.add(name)

        for step in self.ways.find_dead_letter_targets(queue):
            visit_queue(step, is_final_queue=not self._is_retry_queue_for(queue, self.ways.queues[step[0]]))
        while stack:
            reached = self.ways.find_destinations(stack.pop())
            back = any(name == queue.name for name, _ in reached)
            for step in reached:
                visit_queue(
                    step, is_final_queue=not back and not self._has_dead_letter_target(self.ways.queues[step[0]])
                )
        return final - {queue.name}

    def _is_final_destination(self, step: Step, source: str) -> bool:
        """Return whether a queue with a TTL is meant to store dead letters rather than delay a retry.

        `step` identifies the queue, and `source` is the queue that the dead letters came from. The first rule that
        matches decides:

        - False if the queue is named like a retry queue, or its expired messages can return to `source`.
        - True if the queue is named like a dead-letter queue, or its expired messages are lost.
        - False otherwise.
        """
        if step[0] in self.ways.named or source in self.ways.find_reachable_queues(
            self.ways.get_dead_letter_exchange_and_key(step)
        ):
            return False
        return is_named_like_dead_letter_queue(step[0]) or self.ways.are_expired_messages_lost(step)

    def _is_retry_queue_for(self, source: DeadLetterSettings, target: DeadLetterSettings) -> bool:
        """Return whether `source` seems to be a retry queue that sends its messages back to `target`.

        It does if it is named after `target`, like `orders.retry` and `orders`. It also does if it has a short TTL and
        `target` has a dead-letter queue of its own.
        """
        if is_named_like_dead_letter_queue(target.name):
            return False
        return _is_name_derived_from(source.name, target.name) or (
            _has_short_ttl(source) and self._has_dead_letter_target(target)
        )

    def _has_dead_letter_target(self, queue: DeadLetterSettings) -> bool:
        """Return whether a queue's dead letters reach another queue."""
        return any(name != queue.name for name, _ in self.ways.find_dead_letter_targets(queue))


def _list_first_queue_names(steps: frozenset[Step]) -> tuple[str, ...]:
    return tuple(sorted({name for name, _ in steps})[:NAMED])


def _has_short_ttl(queue: DeadLetterSettings) -> bool:
    """Return whether a queue has a TTL that could be a retry delay: shorter than a day, or of unknown length."""
    return queue.expires and (queue.ttl_ms is None or queue.ttl_ms < DAY_MS)


def _is_name_derived_from(name: str, other: str) -> bool:
    """Return whether a queue is named after another, such as `orders.retry` after `orders`."""
    if not other or len(name) <= len(other):
        return False
    return (name.startswith(other) and not name[len(other)].isalnum()) or (
        name.endswith(other) and not name[-len(other) - 1].isalnum()
    )
