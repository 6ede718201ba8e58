"""Which queues are dead-letter queues, and of which queues. Pure.

They are found by routing with the dead-letter exchange and key that each queue has in effect, hop by hop through *delay
queues* (a TTL and a dead-letter exchange that leads on). Names are no proof: of 77 real definitions files seven have
queues named like a dead-letter queue that no letter ever reaches, and three have dead-letter queues with ordinary
names. `named_like_one` tells what a name says.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from brokers.rabbitmq.dead_letter_problems import Fault, faults, keeps_letters, reasons
from brokers.rabbitmq.dead_letter_routes import DeadLettering, LetterRouter, Reason, Step, Way
from brokers.rabbitmq.policy import in_effect
from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.routing_keys import BudgetSpentError, StepBudget

__all__ = ["NAMED", "DeadLettering", "LetterRoutes", "Sources", "dead_lettering", "find", "named_like_one"]

# How many of the queues whose letters one queue gets are named; a fan-out may have thousands.
NAMED = 20
_DAY_MS = 86_400_000


@dataclass(frozen=True, slots=True)
class Sources:
    """The queues whose letters one queue gets: the first of them by name, and how many there are.

    `reasons`: for which messages can die in any of them, as their definitions tell.
    """

    names: tuple[str, ...]
    count: int
    reasons: tuple[Reason, ...] = ()


@dataclass(frozen=True, slots=True)
class LetterRoutes:
    """`dead_letter_queues` by name; `waiting`: queues in which messages wait for their time and nothing else, so that
    nobody is to consume them; `faults`: what is wrong, by queue; `complete`: False where the topology was too large to
    be followed to its end."""

    dead_letter_queues: Mapping[str, Sources]
    waiting: frozenset[str]
    complete: bool = True
    faults: Mapping[str, tuple[Fault, ...]] = field(default_factory=dict)


def dead_lettering(
    name: str,
    arguments: Mapping[str, Any],
    policy: Mapping[str, Any],
    queue_type: str | None = None,
    *,
    policy_name: str = "",
    version: str = "",
) -> DeadLettering:
    """Return what a queue does with its dead, from its arguments and its effective policy's definition.

    The argument goes before the policy for the exchange and for the key, each by itself.
    """
    exchange = arguments.get("x-dead-letter-exchange", policy.get("dead-letter-exchange"))
    key = arguments.get("x-dead-letter-routing-key", policy.get("dead-letter-routing-key"))
    ttl_ms, unused_ms = (in_effect(name, arguments, policy, queue_type) for name in ("message-ttl", "expires"))
    return DeadLettering(
        name,
        exchange if isinstance(exchange, str) else None,
        key if isinstance(key, str) else None,
        expires=ttl_ms is not None,
        ttl_ms=ttl_ms if isinstance(ttl_ms, int) else None,
        reasons=reasons(arguments, policy, queue_type, version),
        policy="" if "x-dead-letter-exchange" in arguments else policy_name,
        keeps=keeps_letters(arguments, policy, queue_type),
        unused_ms=unused_ms if isinstance(unused_ms, int) else None,
    )


def find(
    queues: Iterable[DeadLettering], router: Router, budget: StepBudget | None = None, version: str = ""
) -> LetterRoutes:
    """Return the dead-letter queues of one vhost, and what is wrong with the ways of its letters.

    A queue is one when letters of another queue reach it directly, or through delay queues. It is none where a delay
    queue gives letters back: to the queue that they came from, or to one whose own letters go on.
    """
    return _Search(LetterRouter(queues, router, budget or StepBudget()), version).run()


def named_like_one(name: str) -> bool:
    """Tell whether a queue bears the name of a dead-letter queue."""
    return _NAMED_LIKE.search(name) is not None


# As people name them (77 definitions files): mostly the suffix .dlq or _dlq, the prefix dlq., .failed, .dead.
# MassTransit's are _error and _skipped, EasyNetQ's EasyNetQ_Default_Error_Queue, Spring's orders.parkingLot.
_NAMED_LIKE = re.compile(
    r"(?:^|[^a-z0-9])(?:dlq|dlqs|dead[^a-z0-9]?letters?|poison)(?:$|[^a-z0-9])"
    r"|[^a-z0-9](?:failed|dead)$|_error$|_skipped$|_error_queue$|[^a-z0-9]parking[^a-z0-9]?lot$"
    r"|(?:Dlq|DLQ|DeadLetters?)$|(?:^|[^a-z0-9])dead[^a-z0-9]?letter[^a-z0-9]?queue",
    re.IGNORECASE,
)
# orders.retry, orders.wait.30s, delay_5m
_NAMED_DELAY = re.compile(
    r"(?:^|[^a-z0-9])(?:wait|waiting|retry|retries|delay|delayed|backoff)"
    r"|[^a-z0-9]\d+ ?(?:ms|s|secs?|m|mins?|h)(?:$|[^a-z0-9])",
    re.IGNORECASE,
)


_NUMBER = re.compile(r"\d+")
# So many queues that differ in a number and lead to each other are a ladder: two may be anything.
_STEPS = 3


def _ladders(ways: LetterRouter) -> set[str]:
    """Return the steps of ladders of delays: queues with a time to live whose names differ in a number alone, and whose
    messages go on to the next step.

    Celery and NServiceBus have 28 of them, each with twice the time of the one before, up to four years.
    """
    families: dict[str, set[str]] = {}
    for queue in ways.queues.values():
        if queue.expires and ways.leads(queue) and _NUMBER.search(queue.name) and not named_like_one(queue.name):
            families.setdefault(_NUMBER.sub("0", queue.name), set()).add(queue.name)
    steps: set[str] = set()
    for family in families.values():
        if len(family) >= _STEPS:
            onward = sum(any(name in family - {step} for name, _ in ways.first(ways.queues[step])) for step in family)
            # The last step leads to work.
            steps |= family if onward >= len(family) - 1 else set()
    return steps


def _named_delay(name: str) -> bool:
    """Tell whether a queue bears the name of a delay queue; of `orders.retry.dlq` the last word counts."""
    delay, dead = (
        max((match.start() for match in pattern.finditer(name)), default=-1) for pattern in (_NAMED_DELAY, _NAMED_LIKE)
    )
    return delay > dead


@dataclass(slots=True)
class _Search:
    """One search. Queues with a TTL whose letters go on to another queue may be delay queues.

    `ways.delays` are all that letters may pass through. `certain` are those that are named like a delay queue, or get
    the letters of a queue without a TTL.
    """

    ways: LetterRouter
    version: str = ""
    certain: set[str] = field(default_factory=set)

    def run(self) -> LetterRoutes:
        queues = self.ways.queues
        sources: dict[str, set[str]] = {}
        complete = True
        problems: Mapping[str, tuple[Fault, ...]] = {}
        try:
            self._sort_out()
            left = sorted(queues, reverse=True)
            while left:
                queue = queues[left.pop()]
                if queue.name in self.certain:
                    continue
                for target in self._final(queue):
                    sources.setdefault(target, set()).add(queue.name)
                    if target in self.certain:
                        # Letters rest here after all. Its own letters then have a source: this queue.
                        self.certain.remove(target)
                        left.append(target)
            problems = faults(self.ways, sources, self.certain, self.version)
        except BudgetSpentError:
            complete = False
        by_target = {name: self._sources(names) for name, names in sources.items()}
        return LetterRoutes(by_target, frozenset(self.certain), complete, problems)

    def _sources(self, names: set[str]) -> Sources:
        possible = {reason for name in names for reason in self.ways.queues[name].reasons}
        ordered = tuple(reason for reason in Reason if reason in possible)
        return Sources(tuple(sorted(names)[:NAMED]), len(names), ordered)

    def _sort_out(self) -> None:
        """Find the delay queues.

        A queue that only other delay queues lead to may be one too, or the work queue that they lead back to: letters
        pass through it, and its own letters count.
        """
        queues = self.ways.queues.values()
        able = {queue.name for queue in queues if _expires_soon(queue) and self._goes_on(queue)}
        named = {queue.name for queue in queues if queue.expires and _named_delay(queue.name)} | _ladders(self.ways)
        self.ways.named = {name for name in named if self.ways.leads(self.ways.queues[name])}
        self.certain, self.ways.delays = set(self.ways.named), set(self.ways.named)
        for queue in queues if able else ():
            reached = {name for name, _ in self.ways.first(queue) if name in able and name != queue.name}
            self.ways.delays |= reached
            if queue.name not in able:
                self.certain |= reached

    def _final(self, queue: DeadLettering) -> set[str]:
        """Return the queues in which letters of this queue come to rest."""
        final: set[str] = set()
        visited: set[Way | None] = set()
        stack: list[Way | None] = []

        def follow(step: Step, *, rests_elsewhere: bool) -> None:
            name = step[0]
            if name in self.ways.delays and not self._rests(step, queue.name):
                way = self.ways.way(step)
                if way not in visited:
                    visited.add(way)
                    stack.append(way)
            elif name in self.ways.delays or rests_elsewhere:
                final.add(name)

        for step in self.ways.first(queue):
            follow(step, rests_elsewhere=not self._returns(queue, self.ways.queues[step[0]]))
        while stack:
            reached = self.ways.reached(stack.pop())
            back = any(name == queue.name for name, _ in reached)
            for step in reached:
                follow(step, rests_elsewhere=not back and not self._goes_on(self.ways.queues[step[0]]))
        return final - {queue.name}

    def _rests(self, step: Step, source: str) -> bool:
        """Tell whether letters come to rest in a queue that they could pass through.

        They do where they can't get out again, as in two dead-letter queues that a policy applies to as well, and in a
        queue that is named like a dead-letter queue. They don't where they get back to the queue that they came from.
        """
        if step[0] in self.ways.named or source in self.ways.beyond(self.ways.way(step)):
            return False
        return named_like_one(step[0]) or self.ways.ends(step)

    def _returns(self, source: DeadLettering, target: DeadLettering) -> bool:
        """Tell whether letters get back to work: a queue that delays what clients send to it leads to a work queue.

        That is the queue that it is named after, or one whose own letters go on.
        """
        if named_like_one(target.name):
            return False
        return _named_after(source.name, target.name) or (_expires_soon(source) and self._goes_on(target))

    def _goes_on(self, queue: DeadLettering) -> bool:
        """Tell whether letters of a queue reach another one."""
        return any(name != queue.name for name, _ in self.ways.first(queue))


def _expires_soon(queue: DeadLettering) -> bool:
    """Tell whether messages may only wait in a queue: where they stay for a day or longer, people deal with them."""
    return queue.expires and (queue.ttl_ms is None or queue.ttl_ms < _DAY_MS)


def _named_after(name: str, other: str) -> bool:
    """Tell whether a queue is named after another one, as `orders.retry` and `dlq.orders` are after `orders`."""
    if not other or len(name) <= len(other):
        return False
    return (name.startswith(other) and not name[len(other)].isalnum()) or (
        name.endswith(other) and not name[-len(other) - 1].isalnum()
    )
