"""Where the messages go that die in the queues of a vhost, hop by hop. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum

from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.routing_keys import Key, StepBudget, exact

# A queue that a letter reached, and what is known of the key that it has there.
Step = tuple[str, Key]
# The exchange that a letter is published to, and what is known of its key.
Way = tuple[str, Key]


class Reason(StrEnum):
    """Why a message was dead-lettered, according to its headers."""

    REJECTED = "rejected"
    EXPIRED = "expired"
    MAXLEN = "maxlen"
    DELIVERY_LIMIT = "delivery_limit"


@dataclass(frozen=True, slots=True)
class DeadLettering:
    """What a queue does with messages that die in it, as it is in effect.

    `key` None: letters keep the key that they came with. `expires`: messages have a time to live there; `ttl_ms` is how
    long, None where that is unknown. `reasons`: for which messages can die in it. `policy`: the one that sets the
    exchange, empty where the queue's own argument does. `keeps`: messages stay until they have arrived elsewhere
    (dead-lettering at least once). `unused_ms`: the queue deletes itself after so long without use.
    """

    name: str
    exchange: str | None = None
    key: str | None = None
    expires: bool = False
    ttl_ms: int | None = field(default=None, compare=False)
    reasons: tuple[Reason, ...] = field(default=(Reason.REJECTED,), compare=False)
    policy: str = field(default="", compare=False)
    keeps: bool = field(default=False, compare=False)
    unused_ms: int | None = field(default=None, compare=False)


class LetterRouter:
    """The ways of letters in one vhost. Each is routed once: queues share dead-letter exchanges, and often keys.

    `delays` are queues that letters may pass through, `named` those of them that are named like delay queues; whoever
    finds them sets them, before `beyond` is asked. Every method raises BudgetSpentError.
    """

    def __init__(self, queues: Iterable[DeadLettering], router: Router, budget: StepBudget) -> None:
        self.queues = {queue.name: queue for queue in queues}
        self.delays: set[str] = set()
        self.named: set[str] = set()
        self._budget = budget
        self._router = router
        self._bound: dict[str, list[Key]] | None = None
        self._first: dict[str, frozenset[Step]] = {}
        self._reached: dict[Way, frozenset[Step]] = {}
        self._beyond: dict[Way, frozenset[str]] = {}

    def leads(self, queue: DeadLettering) -> bool:
        """Tell whether a queue has a dead-letter exchange, and that is there."""
        return queue.exchange is not None and queue.exchange in self._router

    def keys(self, queue: DeadLettering) -> frozenset[Key]:
        """Return what is known of the keys that messages have in a queue: those of its bindings, else its name."""
        if self._bound is None:
            self._bound = self._router.bindings_to(self._budget)
        keys = frozenset(self._bound.get(queue.name, ()))
        return keys or frozenset({exact(queue.name)})

    def first(self, queue: DeadLettering) -> frozenset[Step]:
        """Return where messages that die in a queue get to."""
        if not self.leads(queue):
            return frozenset()
        if queue.name not in self._first:
            # A message can always have been sent to the queue itself, by the default exchange.
            ways = {self.way((queue.name, key)) for key in self.keys(queue) | {exact(queue.name)}}
            reached = [self.reached(way) for way in ways]
            self._first[queue.name] = reached[0] if len(reached) == 1 else frozenset().union(*reached)
        return self._first[queue.name]

    def way(self, step: Step) -> Way | None:
        """Return the way that a letter takes when it dies in a queue that it reached; None where it has none."""
        name, key = step
        queue = self.queues[name]
        if queue.exchange is None:
            return None
        return queue.exchange, exact(queue.key) if queue.key is not None else key

    def reached(self, way: Way | None) -> frozenset[Step]:
        """Return the queues at the end of a way."""
        if way is None:
            return frozenset()
        steps = self._reached.get(way)
        if steps is None:
            steps = self._reached[way] = self._router.possible(*way, self._budget)
        self._budget.spend(len(steps))
        return steps

    def beyond(self, way: Way | None) -> frozenset[str]:
        """Return the queues that a letter can get to on a way, and from there through delay queues."""
        if way is None:
            return frozenset()
        if way not in self._beyond:
            queues: set[str] = set()
            visited: set[Way | None] = {None, way}
            stack: list[Way | None] = [way]
            while stack:
                for step in self.reached(stack.pop()):
                    queues.add(step[0])
                    on = self.way(step) if step[0] in self.delays else None
                    if on not in visited:
                        visited.add(on)
                        stack.append(on)
            self._beyond[way] = frozenset(queues)
        return self._beyond[way]

    def ends(self, step: Step) -> bool:
        """Tell whether a letter that expires in a queue reaches no other one, or only some where it expires again."""
        beyond = self.beyond(self.way(step)) - {step[0]}
        return beyond <= self.delays and not beyond & self.named
