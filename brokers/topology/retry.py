"""A retry for a queue: rejected messages wait, come back to that queue alone, and rest in a dead-letter queue at last.

The consumer only rejects. RabbitMQ counts the tries by the routing key: after each wait a message has the key of its
step, which decides where it goes if it is rejected again.

    work ─rejected─▶ work.retry ─▶ work.retry.steps ─▶ work.retry.1, .2 … ─waited─▶ work.retry.back ─▶ work
                          └─died otherwise─▶ work.dlq ◀─last step─┘

What expires in the queue, or is returned too often, goes to the dead-letter queue at once: RabbitMQ would drop it when
it came back without a reject. Exchanges see the last reason from 4.0 on, and before that only the first.

A quorum queue of 4.3 can hold messages back by itself (`delayed`): that takes only a policy. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, TypeAlias

from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.rabbitmq.operations.operation import LONGEST_NAME, Step
from brokers.rabbitmq.policy import in_effect, matching
from brokers.rabbitmq.structs import Binding, Exchange, Queue
from brokers.topology.graph import Edge, Graph, Kind, Node, Way
from brokers.topology.queue_policy import queue_policy
from brokers.topology.reading import Topology

MOST_STEPS: Final = 10
_DLX, _KEY = "dead-letter-exchange", "dead-letter-routing-key"
_SINCE, _LAST_DEATH_SINCE, _DELAYED_SINCE = (3, 10), (4, 0), (4, 3)
# Policy keys that delete a queue or drop its messages. `overflow` has no effect without a length limit.
_LIMITS: Final = ("expires", "max-length", "max-length-bytes")
_DAY_MS: Final = 86_400_000
# Exchange, what it leads to (queue or exchange) and its name, key, arguments.
_Binding: TypeAlias = tuple[str, str, str, str, dict[str, Any]]


class RetryRefusedError(Exception):
    """No retry can be built that neither loses nor multiplies messages. The message is a sentence with the reason."""


@dataclass(frozen=True, slots=True)
class Retry:
    """What is declared, in this order: nothing changes for the queue before the last step, which is its policy.

    `before` and `after` are the topology without and with it, `rooms` are the queues in which messages wait.
    """

    queue: str
    waits_ms: tuple[int, ...]
    letters: str
    rooms: tuple[str, ...]
    steps: tuple[Step, ...]
    before: Topology
    after: Topology

    @property
    def delayed(self) -> bool:
        """It is RabbitMQ's own delayed retry: messages wait in the queue itself."""
        return not self.rooms

    @property
    def by_first_death(self) -> bool:
        """Messages that died elsewhere before, other than by a reject, get no retry."""
        return self.before.release < _LAST_DEATH_SINCE

    @property
    def undo_drops_rejected(self) -> bool:
        """The queue had no dead-letter exchange before, so after an undo RabbitMQ drops what consumers reject."""
        return self.before.dead_lettering[self.queue].exchange is None

    def outline(self) -> Graph:
        """Return the way of a message that fails, without the exchanges that make it."""
        queue, letters, *rooms = (Node(Kind.QUEUE, name) for name in (self.queue, self.letters, *self.rooms))
        edges = [Edge(queue, room, Way.DEAD) for room in (*rooms, letters)]
        edges += [Edge(room, queue, Way.RETRY, (str(ms),)) for room, ms in zip(rooms, self.waits_ms, strict=False)]
        nodes = (queue, *rooms, letters)
        return Graph(nodes, tuple(edges), {node: (node.name,) for node in nodes}, frozenset({letters}))


def plan_retry(
    topology: Topology, vhost: str, name: str, waits_ms: Sequence[int], letters: str, *, delayed: bool = False
) -> Retry:
    """Return the retry of a queue that waits so long before each further try. Raises RetryRefusedError."""
    queue = _able(topology, name, len(waits_ms) - 1 if delayed else len(waits_ms), sets_limit=delayed)
    if not waits_ms or len(waits_ms) > MOST_STEPS or not all(0 < wait <= _DAY_MS for wait in waits_ms):
        raise RetryRefusedError(f"Enter 1 to {MOST_STEPS} delays of up to one day each.")
    if not letters or letters == name or letters.startswith(f"{name}.retry"):
        raise RetryRefusedError("Enter a different queue as the dead-letter queue.")
    if max(len(f"{name}.retry.steps".encode()), len(letters.encode())) > LONGEST_NAME:
        raise RetryRefusedError("The delay queue names would be longer than 255 bytes.")
    if delayed:
        return _delayed(topology, vhost, queue, tuple(waits_ms), letters)
    if in_effect("overflow", queue.declared, topology.in_force(queue), queue.type) == "reject-publish":
        raise RetryRefusedError(f"{name} rejects messages when it is full, so retried messages could be lost.")
    kind = "quorum" if queue.type == "quorum" else "classic"
    entry, steps, first, back = (f"{name}.retry{end}" for end in ("", ".steps", ".first", ".back"))
    exchanges: dict[str, tuple[str, dict[str, Any]]] = {
        entry: ("headers", {}),
        steps: ("direct", {"alternate-exchange": first}),
        first: ("fanout", {}),
        back: ("fanout", {}),
    }
    rooms: dict[str, dict[str, Any]] = {
        f"{name}.retry.{number}": {
            "x-queue-type": kind,
            "x-message-ttl": wait,
            "x-dead-letter-exchange": back,
            "x-dead-letter-routing-key": f"{name}.retry.{number}",
        }
        for number, wait in enumerate(waits_ms, 1)
    }
    queues = rooms if letters in topology.queues else {**rooms, letters: {"x-queue-type": kind}}
    others = [reason for reason in Reason if reason is not Reason.REJECTED]
    ways: list[_Binding] = [
        (entry, "exchange", steps, "", _died(topology, Reason.REJECTED)),
        *((entry, "queue", letters, "", _died(topology, reason)) for reason in others),
        (first, "queue", next(iter(rooms)), "", {}),
        # Who failed after one wait goes to the next, and after the last to rest.
        *((steps, "queue", target, key, {}) for key, target in zip(rooms, [*list(rooms)[1:], letters], strict=True)),
        (back, "queue", name, "", {}),
    ]
    _check_names(topology, exchanges, queues, ways)
    _check_policies(topology, vhost, queues)
    policy = queue_policy(topology, name, "retry", {_DLX: entry, _KEY: None})
    declared = [
        *(("exchange.declare", {"name": name, "type": kind, "arguments": a}) for name, (kind, a) in exchanges.items()),
        *(("queue.declare", {"name": name, "arguments": arguments}) for name, arguments in queues.items()),
        *(
            (
                "binding.add",
                {"source": source, "destination": to, "destination_type": what, "routing_key": key, "arguments": a},
            )
            for source, what, to, key, a in ways
        ),
        ("policy.set", policy),
    ]
    return Retry(
        name,
        tuple(waits_ms),
        letters,
        tuple(rooms),
        tuple(Step(operation, {"vhost": vhost, **values}) for operation, values in declared),
        topology,
        _after(topology, queue, exchanges, queues, ways, policy["definition"]),
    )


def _delayed(topology: Topology, vhost: str, queue: Queue, waits_ms: tuple[int, ...], letters: str) -> Retry:
    """Return RabbitMQ's own retry. Wait n is n times the minimum, up to the maximum [measured on 4.3]."""
    if topology.release < _DELAYED_SINCE or queue.type != "quorum":
        raise RetryRefusedError("Delayed retry requires a quorum queue on RabbitMQ 4.3 or later. Use delay queues.")
    if any(argument.startswith("x-delayed-retry-") for argument in queue.declared):
        raise RetryRefusedError(f"{queue.name} already has delayed retry set in its arguments.")
    if any(wait != min(number * waits_ms[0], waits_ms[-1]) for number, wait in enumerate(waits_ms, 1)):
        raise RetryRefusedError(
            "With delayed retry, delays grow linearly up to a maximum, such as 5s, 10s, 15s, 15s. "
            "For other patterns, use delay queues."
        )
    keys = {
        "delayed-retry-type": "failed",
        "delayed-retry-min": waits_ms[0],
        "delayed-retry-max": waits_ms[-1],
        "delivery-limit": len(waits_ms),
        _DLX: "",
        _KEY: letters,
    }
    policy = queue_policy(topology, queue.name, "retry", keys)
    queues = {} if letters in topology.queues else {letters: {"x-queue-type": "quorum"}}
    _check_policies(topology, vhost, queues)
    steps = [Step("queue.declare", {"vhost": vhost, "name": name, "arguments": queues[name]}) for name in queues]
    steps.append(Step("policy.set", {"vhost": vhost, **policy}))
    after = _after(topology, queue, {}, queues, (), policy["definition"])
    return Retry(queue.name, waits_ms, letters, (), tuple(steps), topology, after)


def _able(topology: Topology, name: str, tries: int, *, sets_limit: bool) -> Queue:
    """Return the queue. Raises RetryRefusedError where a retry would lose messages, or have no effect."""
    queue = topology.queues.get(name)
    if queue is None:
        raise RetryRefusedError(f"There is no queue {name}.")
    if topology.release < _SINCE:
        raise RetryRefusedError("Retries require RabbitMQ 3.10 or later.")
    if topology.release < _LAST_DEATH_SINCE and set(topology.dead_lettering[name].reasons) - {Reason.REJECTED}:
        raise RetryRefusedError(
            f"{name} has a TTL, length limit or delivery limit, so retries require RabbitMQ 4.0 or later. "
            "Older versions would drop messages that reach the limit."
        )
    if queue.type == "stream":
        raise RetryRefusedError(f"{name} is a stream, and streams don't support dead-lettering.")
    if queue.auto_delete or queue.exclusive:
        raise RetryRefusedError(f"{name} is exclusive or auto-delete, so delayed messages could be lost.")
    argument = next((key for key in (f"x-{_DLX}", f"x-{_KEY}") if key in queue.declared), None)
    if argument is not None:
        raise RetryRefusedError(
            f"{name} was declared with {argument}, which overrides policies. Redeclare the queue without it."
        )
    in_force = topology.in_force(queue)
    if in_effect("dead-letter-strategy", queue.declared, in_force, queue.type) == "at-least-once":
        raise RetryRefusedError(f"{name} uses at-least-once dead-lettering, which retried messages would block.")
    if sets_limit:
        # The retry's policy takes the place of the present one, and of no operator policy.
        operator = matching(topology.operator_policies, queue.vhost, name, queue.type, version=topology.version)
        in_force = operator.keys if operator else {}
    limit = in_effect("delivery-limit", queue.declared, in_force, queue.type, topology.version)
    if queue.type == "quorum" and isinstance(limit, int) and 0 <= limit <= tries:
        # 4.3 counts on while a message goes round.
        raise RetryRefusedError(f"{name} has a delivery limit of {limit}. Raise the limit above {tries}.")
    return queue


def _died(topology: Topology, reason: Reason) -> dict[str, Any]:
    which = "first" if topology.release < _LAST_DEATH_SINCE else "last"
    return {"x-match": "all-with-x", f"x-{which}-death-reason": reason.value}


def _check_names(
    topology: Topology,
    exchanges: Mapping[str, tuple[str, Mapping[str, Any]]],
    queues: Mapping[str, Mapping[str, Any]],
    ways: Sequence[_Binding],
) -> None:
    """Raise RetryRefusedError where there is something else of one of the names."""
    for name, (kind, arguments) in exchanges.items():
        existing = topology.exchanges.get(name)
        if existing is not None and (existing.type, existing.declared) != (kind, arguments):
            raise RetryRefusedError(f"Exchange {name} already exists with other settings. Delete it if it is unused.")
        # A binding that is left from before would copy messages.
        needed = {way[:4] for way in ways}
        for place in topology.router.bound(name):
            if (name, "queue" if place.is_queue else "exchange", place.name, place.key) not in needed:
                raise RetryRefusedError(
                    f"The exchange {name} is also bound to {place.name}. Remove that binding first."
                )
    for name, arguments in queues.items():
        same_name = topology.queues.get(name)
        if same_name is not None and same_name.declared != arguments:
            raise RetryRefusedError(f"Queue {name} already exists with other settings. Empty and delete it first.")


def _check_policies(topology: Topology, vhost: str, queues: Mapping[str, Mapping[str, Any]]) -> None:
    """Raise RetryRefusedError where a policy would make a new queue lose messages."""
    for name, arguments in queues.items():
        kind, wait = arguments["x-queue-type"], arguments.get("x-message-ttl")
        for policies in (topology.policies.values(), topology.operator_policies):
            policy = matching(policies, vhost, name, kind, version=topology.version)
            if policy is None:
                continue
            limits: list[str] = [key for key in _LIMITS if key in policy.keys]
            if in_effect("message-ttl", arguments, policy.keys, kind) != wait:
                limits.append("message-ttl")
            if limits:
                raise RetryRefusedError(
                    f"Policy {policy.name} would apply to {name} and could drop messages because it sets "
                    f"{' and '.join(limits)}. Narrow the policy's pattern first."
                )


def _after(
    topology: Topology,
    queue: Queue,
    exchanges: Mapping[str, tuple[str, dict[str, Any]]],
    queues: Mapping[str, dict[str, Any]],
    ways: Sequence[_Binding],
    definition: dict[str, Any],
) -> Topology:
    changed = Queue(name=queue.name, type=queue.type, arguments=queue.arguments, effective_policy_definition=definition)
    new_queues = {name: Queue(name=name, type=args["x-queue-type"], arguments=args) for name, args in queues.items()}
    return replace(
        topology,
        queues={**topology.queues, **new_queues, queue.name: changed},
        exchanges={
            **topology.exchanges,
            **{name: Exchange(name=name, type=kind, arguments=args) for name, (kind, args) in exchanges.items()},
        },
        bindings=(
            *topology.bindings,
            *(
                Binding(source=source, destination_type=what, destination=to, routing_key=key, arguments=arguments)
                for source, what, to, key, arguments in ways
            ),
        ),
    )
