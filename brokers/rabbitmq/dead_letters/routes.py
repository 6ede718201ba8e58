"""Traces the routes of dead-lettered messages through a vhost, hop by hop."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum

from brokers.rabbitmq.routing.keys import Key, StepBudget
from brokers.rabbitmq.routing.simulation import Router

# A queue that a message reached, and the routing key or key pattern that it has there.
Step = tuple[str, Key]
# The exchange that a message is dead-lettered to, and its routing key or key pattern.
Way = tuple[str, Key]


class Reason(StrEnum):
    """Why a message was dead-lettered, according to its headers."""

    REJECTED = "rejected"
    EXPIRED = "expired"
    MAXLEN = "maxlen"
    DELIVERY_LIMIT = "delivery_limit"


@dataclass(frozen=True, slots=True)
class DeadLetterSettings:
    """A queue's effective dead-letter settings.

    - `key` is the dead-letter routing key, or None if messages keep their original key.
    - `expires` is true if the queue has a message TTL.
    - `ttl_ms` is that TTL, if known.
    - `reasons` lists the reasons for which the queue can dead-letter messages.
    - `policy` names the policy that sets the dead-letter exchange. It is empty if a queue argument sets the exchange.
    - `keeps` is true if the queue uses at-least-once dead-lettering.
    - `unused_ms` is how long the queue can be unused before RabbitMQ deletes it.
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


class DeadLetterRouter:
    """Works out where dead-lettered messages are routed in one vhost, and caches the results.

    Set two attributes before calling any method:

    - `delays` must hold the names of all delay queues, which dead-letter their messages after a TTL.
    - `named` must hold the delay queues that are recognizable by name, such as `orders.retry`.

    Every method can raise BudgetSpentError if the topology is too large to analyze.
    """

    def __init__(self, queues: Iterable[DeadLetterSettings], router: Router, budget: StepBudget) -> None:
        self.queues = {queue.name: queue for queue in queues}
        self.delays: set[str] = set()
        self.named: set[str] = set()
        self._budget = budget
        self._router = router
        self._bound: dict[str, list[Key]] | None = None
        self._first: dict[str, frozenset[Step]] = {}
        self._reached: dict[Way, frozenset[Step]] = {}
        self._beyond: dict[Way, frozenset[str]] = {}

    def has_dead_letter_exchange(self, queue: DeadLetterSettings) -> bool:
        """Return whether the queue has a dead-letter exchange and that exchange exists."""
        return queue.exchange is not None and queue.exchange in self._router

    def get_routing_keys(self, queue: DeadLetterSettings) -> frozenset[Key]:
        """Return the keys that a queue's messages may have: those of its bindings or, if it has none, its name."""
        if self._bound is None:
            self._bound = self._router.get_binding_keys_by_queue(self._budget)
        keys = frozenset(self._bound.get(queue.name, ()))
        return keys or frozenset({Key(queue.name)})

    def find_dead_letter_targets(self, queue: DeadLetterSettings) -> frozenset[Step]:
        """Return the queues that directly receive this queue's dead letters, each with its routing key."""
        if not self.has_dead_letter_exchange(queue):
            return frozenset()
        if queue.name not in self._first:
            # A message can always have been published straight to the queue through the default exchange.
            ways = {
                self.get_dead_letter_exchange_and_key((queue.name, key))
                for key in self.get_routing_keys(queue) | {Key(queue.name)}
            }
            reached = [self.find_destinations(way) for way in ways]
            self._first[queue.name] = reached[0] if len(reached) == 1 else frozenset().union(*reached)
        return self._first[queue.name]

    def get_dead_letter_exchange_and_key(self, step: Step) -> Way | None:
        """Return the exchange and routing key that a message would be dead-lettered with, if any."""
        name, key = step
        queue = self.queues[name]
        if queue.exchange is None:
            return None
        return queue.exchange, Key(queue.key) if queue.key is not None else key

    def find_destinations(self, way: Way | None) -> frozenset[Step]:
        """Return each queue that receives a message sent this way, with the routing key that it has there."""
        if way is None:
            return frozenset()
        steps = self._reached.get(way)
        if steps is None:
            steps = self._reached[way] = self._router.find_possible_destinations(*way, self._budget)
        self._budget.spend(len(steps))
        return steps

    def find_reachable_queues(self, way: Way | None) -> frozenset[str]:
        """Return the queues that an exchange and routing key lead to, directly or through delay queues."""
        if way is None:
            return frozenset()
        if way not in self._beyond:
            queues: set[str] = set()
            visited: set[Way | None] = {None, way}
            stack: list[Way | None] = [way]
            while stack:
                for step in self.find_destinations(stack.pop()):
                    queues.add(step[0])
                    on = self.get_dead_letter_exchange_and_key(step) if step[0] in self.delays else None
                    if on not in visited:
                        visited.add(on)
                        stack.append(on)
            self._beyond[way] = frozenset(queues)
        return self._beyond[way]

    def are_expired_messages_lost(self, step: Step) -> bool:
        """Return whether the messages that expire in a queue are eventually lost.

        They count as lost if they reach no other queue, or only queues in which they expire again. The exception is a
        route through a queue with a name like `orders.retry`, which is assumed to be an intentional delay.
        """
        beyond = self.find_reachable_queues(self.get_dead_letter_exchange_and_key(step)) - {step[0]}
        return beyond <= self.delays and not beyond & self.named
