"""Plans a retry setup, in which rejected messages return to their queue after a delay.

For a queue named `work`, a rejected message passes through the exchanges `work.retry` and `work.retry.steps` to a delay
queue (`work.retry.1`, `work.retry.2`, …). After the delay, it returns through the exchange `work.retry.back`. If the
last attempt fails too, the message goes to the dead-letter queue.

Consumers don't need to count attempts. Each delay queue gives the message a new routing key, and that key sends the
message to the next delay queue if it is rejected again.

Only rejected messages are retried, because RabbitMQ drops a message that is dead-lettered in a loop without being
rejected. Messages that expire or exceed the delivery limit go straight to the dead-letter queue.

Version differences:

- Before RabbitMQ 4.0, an exchange can route by the reason a message was first dead-lettered, but not by the most recent
  reason.
- Since RabbitMQ 4.3, a quorum queue can delay messages itself, so a policy can replace the delay queues.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from brokers.core.clock import DAY_MS
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.rabbitmq.operations.operation import LONGEST_NAME, Step
from brokers.rabbitmq.policies.policy import find_matching_policy, get_effective_value
from brokers.topology.graph import Edge, Graph, Kind, Node, Way
from brokers.topology.reading import Topology
from brokers.topology.retry_policies import (
    RetryRefusedError,
    build_retry_policy,
    describe_length_limits,
    get_length_limits,
    list_tight_limits,
    refuse_if_policy_could_drop_messages,
)

MOST_STEPS: Final = 10
_DLX, _KEY = "dead-letter-exchange", "dead-letter-routing-key"
_SINCE, _LAST_DEATH_SINCE, _DELAYED_SINCE = (3, 10), (4, 0), (4, 3)
# (source exchange, destination type, destination name, routing key, arguments)
type _Binding = tuple[str, str, str, str, dict[str, Any]]


@dataclass(frozen=True, slots=True)
class RetryPlan:
    """A plan for adding delayed retries to a queue.

    - `steps`: the broker operations to run. The queue's behavior doesn't change until the last step.
    - `dead_letter_queue`: the name of the dead-letter queue.
    - `rooms`: the names of the delay queues.
    - `before`, `after`: the vhost's topology before and after the plan is applied.
    """

    queue: str
    waits_ms: tuple[int, ...]
    dead_letter_queue: str
    rooms: tuple[str, ...]
    steps: tuple[Step, ...]
    before: Topology
    after: Topology

    @property
    def uses_builtin_delay(self) -> bool:
        """Whether this plan uses RabbitMQ's built-in delayed retry instead of delay queues."""
        return not self.rooms

    @property
    def routes_by_first_death_reason(self) -> bool:
        """Whether a message is retried only if its `x-first-death-reason` is a rejection (before RabbitMQ 4.0)."""
        return self.before.major_minor_version < _LAST_DEATH_SINCE

    @property
    def would_drop_rejected_messages_if_undone(self) -> bool:
        """Whether the queue had no dead-letter exchange before the retry setup."""
        return self.before.dead_letter_settings_by_queue[self.queue].exchange is None

    @property
    def warnings(self) -> list[str]:
        """Warnings about length limits. With the built-in delay, a retried message never leaves its queue."""
        queues = [] if self.uses_builtin_delay else [self.before.queues[self.queue]]
        queues += [self.after.queues[name] for name in (*self.rooms, self.dead_letter_queue)]
        return describe_length_limits(self.before, queues)

    def build_overview_graph(self) -> Graph:
        """Return a simplified graph of a failing message's route, with queues but no exchanges."""
        queue, dead_letter_queue, *rooms = (
            Node(Kind.QUEUE, name) for name in (self.queue, self.dead_letter_queue, *self.rooms)
        )
        edges = [Edge(queue, room, Way.DEAD) for room in (*rooms, dead_letter_queue)]
        edges += [Edge(room, queue, Way.RETRY, (str(ms),)) for room, ms in zip(rooms, self.waits_ms, strict=False)]
        nodes = (queue, *rooms, dead_letter_queue)
        return Graph(nodes, tuple(edges), {node: (node.name,) for node in nodes}, frozenset({dead_letter_queue}))


def plan_retry(
    topology: Topology, vhost: str, name: str, waits_ms: Sequence[int], dead_letter_queue: str, *, delayed: bool = False
) -> RetryPlan:
    """Plan retries for the queue `name`, with one delay in `waits_ms` for each. Raises RetryRefusedError."""
    if name not in topology.queues:
        raise RetryRefusedError(f"There is no queue {name}.")
    # The broker may report an outdated policy for the queue, or the temporary policy of a running scan.
    current = topology.permanent_policies.apply_to_queue(topology.queues[name])
    topology = replace(topology, queues={**topology.queues, name: current})
    queue = _get_queue_eligible_for_retry_setup(
        topology, name, len(waits_ms) - 1 if delayed else len(waits_ms), sets_limit=delayed
    )
    if not waits_ms or len(waits_ms) > MOST_STEPS or not all(0 < wait <= DAY_MS for wait in waits_ms):
        raise RetryRefusedError(f"Enter 1 to {MOST_STEPS} delays of up to one day each.")
    if not dead_letter_queue or dead_letter_queue == name or dead_letter_queue.startswith(f"{name}.retry"):
        raise RetryRefusedError("Enter a different queue as the dead-letter queue.")
    if max(len(f"{name}.retry.steps".encode()), len(dead_letter_queue.encode())) > LONGEST_NAME:
        raise RetryRefusedError("The delay queue names would be longer than 255 bytes.")
    if delayed:
        return _plan_retry_with_builtin_delay(topology, vhost, queue, tuple(waits_ms), dead_letter_queue)
    overflow = get_effective_value(
        "overflow", queue.declared_arguments, topology.get_effective_policy(queue), queue.type
    )
    if overflow == "reject-publish" and list_tight_limits(get_length_limits(topology, queue)):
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
    queues = rooms if dead_letter_queue in topology.queues else {**rooms, dead_letter_queue: {"x-queue-type": kind}}
    others = [reason for reason in Reason if reason is not Reason.REJECTED]
    ways: list[_Binding] = [
        (entry, "exchange", steps, "", _build_binding_arguments_for_reason(topology, Reason.REJECTED)),
        *(
            (entry, "queue", dead_letter_queue, "", _build_binding_arguments_for_reason(topology, reason))
            for reason in others
        ),
        (first, "queue", next(iter(rooms)), "", {}),
        # A message that fails again goes to the next delay queue, or to the dead-letter queue after the last one.
        *(
            (steps, "queue", target, key, {})
            for key, target in zip(rooms, [*list(rooms)[1:], dead_letter_queue], strict=True)
        ),
        (back, "queue", name, "", {}),
    ]
    _check_name_conflicts(topology, exchanges, queues, ways)
    refuse_if_policy_could_drop_messages(topology, vhost, queues)
    policy = build_retry_policy(topology, queue, {_DLX: entry, _KEY: None}, dead_letter_queue)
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
    return RetryPlan(
        name,
        tuple(waits_ms),
        dead_letter_queue,
        tuple(rooms),
        tuple(Step(operation, {"vhost": vhost, **values}) for operation, values in declared),
        topology,
        _build_topology_with_retry(topology, queue, exchanges, queues, ways, policy["definition"]),
    )


def _plan_retry_with_builtin_delay(
    topology: Topology, vhost: str, queue: Queue, waits_ms: tuple[int, ...], dead_letter_queue: str
) -> RetryPlan:
    """Plan a retry setup that uses the delayed retry feature of quorum queues (RabbitMQ 4.3 and later).

    The feature supports only delays that grow linearly up to a maximum, such as 5s, 10s, 15s, 15s. Raises
    RetryRefusedError if `waits_ms` doesn't follow that form.
    """
    if topology.major_minor_version < _DELAYED_SINCE or queue.type != "quorum":
        raise RetryRefusedError("Delayed retry requires a quorum queue on RabbitMQ 4.3 or later. Use delay queues.")
    if any(argument.startswith("x-delayed-retry-") for argument in queue.declared_arguments):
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
        _KEY: dead_letter_queue,
    }
    policy = build_retry_policy(topology, queue, keys, dead_letter_queue)
    queues = {} if dead_letter_queue in topology.queues else {dead_letter_queue: {"x-queue-type": "quorum"}}
    refuse_if_policy_could_drop_messages(topology, vhost, queues)
    steps = [Step("queue.declare", {"vhost": vhost, "name": name, "arguments": queues[name]}) for name in queues]
    steps.append(Step("policy.set", {"vhost": vhost, **policy}))
    after = _build_topology_with_retry(topology, queue, {}, queues, (), policy["definition"])
    return RetryPlan(queue.name, waits_ms, dead_letter_queue, (), tuple(steps), topology, after)


def _get_queue_eligible_for_retry_setup(topology: Topology, name: str, tries: int, *, sets_limit: bool) -> Queue:
    """Return the queue, or raise RetryRefusedError if a retry would lose messages or have no effect."""
    queue = topology.queues[name]
    if topology.major_minor_version < _SINCE:
        raise RetryRefusedError("Retries require RabbitMQ 3.10 or later.")
    if _would_drop_retried_messages(topology, name):
        raise RetryRefusedError(
            f"{name} has a TTL, length limit or delivery limit, so retries require RabbitMQ 4.0 or later. "
            "Older versions would drop messages that reach the limit."
        )
    if queue.type == "stream":
        raise RetryRefusedError(f"{name} is a stream, and streams don't support dead-lettering.")
    if queue.auto_delete or queue.exclusive:
        raise RetryRefusedError(f"{name} is exclusive or auto-delete, so delayed messages could be lost.")
    argument = next((key for key in (f"x-{_DLX}", f"x-{_KEY}") if key in queue.declared_arguments), None)
    if argument is not None:
        raise RetryRefusedError(
            f"{name} was declared with {argument}, which overrides policies. Redeclare the queue without it."
        )
    in_force = topology.get_effective_policy(queue)
    if get_effective_value("dead-letter-strategy", queue.declared_arguments, in_force, queue.type) == "at-least-once":
        raise RetryRefusedError(f"{name} uses at-least-once dead-lettering, which retried messages would block.")
    if sets_limit:
        # The retry's policy replaces the current policy, but not the operator policy.
        operator = find_matching_policy(
            topology.operator_policies, queue.vhost, name, queue.type, version=topology.version
        )
        in_force = operator.keys if operator else {}
    limit = get_effective_value("delivery-limit", queue.declared_arguments, in_force, queue.type, topology.version)
    if queue.type == "quorum" and isinstance(limit, int) and 0 <= limit <= tries:
        # On 4.3, the delivery count keeps increasing across retries.
        is_from_policy = not sets_limit and not queue.operator_policy and in_force.get("delivery-limit") == limit
        place = f" in policy “{queue.policy}”" if is_from_policy else ""
        raise RetryRefusedError(f"{name} has a delivery limit of {limit}{place}. Raise the limit above {tries}.")
    return queue


def _would_drop_retried_messages(topology: Topology, name: str) -> bool:
    reasons = set(topology.dead_letter_settings_by_queue[name].reasons) - {Reason.REJECTED}
    if not list_tight_limits(get_length_limits(topology, topology.queues[name])):
        reasons.discard(Reason.MAXLEN)
    return topology.major_minor_version < _LAST_DEATH_SINCE and bool(reasons)


def find_lossy_retries(topology: Topology) -> set[str]:
    """Return the queues whose retry setup drops messages that reach a TTL or a limit."""
    settings = topology.dead_letter_settings_by_queue
    retried = (name for name in settings if settings[name].exchange == f"{name}.retry")
    retried = (name for name in retried if f"{name}.retry.steps" in topology.exchanges)
    return {name for name in retried if _would_drop_retried_messages(topology, name)}


def _build_binding_arguments_for_reason(topology: Topology, reason: Reason) -> dict[str, Any]:
    which = "first" if topology.major_minor_version < _LAST_DEATH_SINCE else "last"
    return {"x-match": "all-with-x", f"x-{which}-death-reason": reason.value}


def _check_name_conflicts(
    topology: Topology,
    exchanges: Mapping[str, tuple[str, Mapping[str, Any]]],
    queues: Mapping[str, Mapping[str, Any]],
    ways: Sequence[_Binding],
) -> None:
    """Raise RetryRefusedError if an exchange or queue already exists with different settings or bindings."""
    for name, (kind, arguments) in exchanges.items():
        existing = topology.exchanges.get(name)
        if existing is not None and (existing.type, existing.declared_arguments) != (kind, arguments):
            raise RetryRefusedError(f"Exchange {name} already exists with other settings. Delete it if it is unused.")
        # A leftover binding would duplicate messages.
        needed = {way[:4] for way in ways}
        for place in topology.router.get_destinations(name):
            if (name, "queue" if place.is_queue else "exchange", place.name, place.key) not in needed:
                raise RetryRefusedError(
                    f"The exchange {name} is also bound to {place.name}. Remove that binding first."
                )
    for name, arguments in queues.items():
        same_name = topology.queues.get(name)
        if same_name is not None and same_name.declared_arguments != arguments:
            raise RetryRefusedError(f"Queue {name} already exists with other settings. Empty and delete it first.")


def _build_topology_with_retry(
    topology: Topology,
    queue: Queue,
    exchanges: Mapping[str, tuple[str, dict[str, Any]]],
    queues: Mapping[str, dict[str, Any]],
    ways: Sequence[_Binding],
    definition: dict[str, Any],
) -> Topology:
    changed = Queue(name=queue.name, type=queue.type, arguments=queue.arguments, effective_policy_definition=definition)
    new_queues = {
        name: Queue(name=name, vhost=queue.vhost, type=args["x-queue-type"], arguments=args)
        for name, args in queues.items()
    }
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
