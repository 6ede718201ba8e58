"""From what a broker declares to the details that the registry keeps of each object, and to what is gone. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

import msgspec

from brokers.collect.answers.channels import prefetches
from brokers.collect.answers.protocols import consumers_counted
from brokers.collect.definitions.ask import BrokerDefinitions
from brokers.collect.definitions.clients import stuck_names
from brokers.rabbitmq import dead_letters, policy
from brokers.rabbitmq.dead_letter_problems import Fault
from brokers.rabbitmq.dead_letters import DeadLettering, Sources
from brokers.rabbitmq.routing import Router
from brokers.rabbitmq.routing_keys import StepBudget
from brokers.rabbitmq.structs import Binding, Exchange, Node, Policy, Queue
from brokers.registry.details import ExchangeDetail, NodeDetail, QueueDetail, VhostDetail
from brokers.registry.slots import KnownObject, ObjectName
from brokers.series.metrics import Kind

# The same facts are the same bytes, whatever order a broker tells them in: only what changed is written.
_encoder = msgspec.json.Encoder(order="deterministic")


V = TypeVar("V", Policy, Exchange, Binding)


@dataclass(slots=True)
class Declarations:
    """The objects that a broker told of, with their details as JSON."""

    details: dict[Kind, dict[ObjectName, bytes]] = field(default_factory=dict)
    # Kinds whose list came whole, as far as vhosts are open.
    complete: frozenset[Kind] = frozenset()
    listed: frozenset[str] = frozenset()
    closed: frozenset[str] = frozenset()
    # The queues came in several pages, which may lack some.
    paged: bool = False
    remarks: list[str] = field(default_factory=list)

    def departed(self, kind: Kind, name: ObjectName) -> bool:
        """Tell whether an object that was seen before is not there any more."""
        if name in self.details.get(kind, {}):
            return False
        if kind in {Kind.VHOST, Kind.NODE}:
            return kind in self.complete
        return self.homeless(name) or (kind in self.complete and name.vhost not in self.closed)

    def homeless(self, name: ObjectName) -> bool:
        """Tell whether the vhost of a queue or exchange was deleted."""
        return Kind.VHOST in self.complete and name.vhost not in self.listed


def declarations_of(
    declared: BrokerDefinitions, registered: Mapping[Kind, Mapping[ObjectName, KnownObject]]
) -> Declarations:
    """Return the details of everything that was told. `registered`: the objects as they are in the registry now."""
    declarations = Declarations(remarks=list(declared.remarks), paged=declared.paged)
    declarations.complete = frozenset(
        kind
        for kind, answer in (
            (Kind.NODE, declared.nodes),
            (Kind.VHOST, declared.vhosts),
            # Without the vhosts nobody knows which of them are closed.
            (Kind.EXCHANGE, declared.exchanges if declared.closed is not None else None),
            (Kind.QUEUE, declared.queues if declared.closed is not None else None),
        )
        if answer is not None
    )
    declarations.listed = frozenset(vhost.name for vhost in declared.vhosts or ())
    declarations.closed = (declared.closed or frozenset()) | declared.unsure
    if declared.nodes is not None:
        declarations.details[Kind.NODE] = {
            ObjectName("", node.name): _node(node, declared) for node in declared.nodes if node.name
        }
    if declared.vhosts is not None:
        declarations.details[Kind.VHOST] = _vhosts(declared)
    if declared.exchanges is not None:
        declarations.details[Kind.EXCHANGE] = {
            ObjectName(exchange.vhost, exchange.name): _exchange(exchange) for exchange in declared.exchanges
        }
    if declared.queues is not None:
        before = registered.get(Kind.QUEUE, {})
        declarations.details[Kind.QUEUE] = _queues(declared, before, declarations.remarks)
    return declarations


def _node(node: Node, declared: BrokerDefinitions) -> bytes:
    overview = declared.overview
    # Before 4.3 the list of nodes has no versions; the overview tells those of the node that answered.
    here = overview if overview is not None and overview.node == node.name else None
    return _encoder.encode(
        NodeDetail(
            type=node.type,
            rabbitmq_version=node.rabbitmq_version or (here.rabbitmq_version if here else None),
            erlang_version=node.erlang_version or (here.erlang_version if here else None),
            plugins=tuple(sorted(node.enabled_plugins or ())),
            partitions=tuple(sorted(node.partitions or ())),
        )
    )


def _vhosts(declared: BrokerDefinitions) -> dict[ObjectName, bytes]:
    policies = _by_vhost(declared.policies)
    operators = _by_vhost(declared.operator_policies)
    closed = declared.closed
    details = {}
    for vhost in declared.vhosts or ():
        shut = closed is not None and vhost.name in closed
        default_type = vhost.default_queue_type
        details[ObjectName("", vhost.name)] = _encoder.encode(
            VhostDetail(
                description=vhost.description or "",
                default_queue_type=None if default_type == "undefined" else default_type,
                readable=None if closed is None or vhost.name in declared.unsure else not shut,
                policies=None if shut or declared.policies is None else policies.get(vhost.name, ()),
                operator_policies=None if shut or declared.operator_policies is None else operators.get(vhost.name, ()),
            )
        )
    return details


def _exchange(exchange: Exchange) -> bytes:
    return _encoder.encode(
        ExchangeDetail(
            type=exchange.type or None,
            durable=exchange.durable,
            auto_delete=exchange.auto_delete,
            internal=exchange.internal,
            arguments=exchange.declared,
            policy=exchange.policy or None,
            messages_delayed=exchange.messages_delayed,
        )
    )


def _queues(
    declared: BrokerDefinitions, before: Mapping[ObjectName, KnownObject], remarks: list[str]
) -> dict[ObjectName, bytes]:
    policies = {(entry.vhost, entry.name): entry for entry in declared.policies or ()}
    operators = _by_vhost(declared.operator_policies)
    drafts: dict[ObjectName, QueueDetail] = {}
    dying: dict[str, list[DeadLettering]] = {}
    version = _version(declared)
    for queue in declared.queues or ():
        draft = _queue(queue, policies, operators.get(queue.vhost, ()), version)
        drafts[ObjectName(queue.vhost, queue.name)] = draft
        dying.setdefault(queue.vhost, []).append(
            # Nothing dies in a stream, whatever a policy for all queues says [RabbitMQ's source].
            DeadLettering(queue.name)
            if draft.type == "stream"
            else dead_letters.dead_lettering(
                queue.name,
                draft.arguments,
                draft.effective_policy,
                draft.type,
                policy_name=draft.policy or "",
                version=version,
            )
        )
    letters = _letters(declared, dying, remarks, version)
    limits = prefetches(declared.consumers or ())
    counted = consumers_counted(declared.consumers or ())
    details = {}
    for name, draft in drafts.items():
        limit, consumers = limits.get(name, (None, None))
        part = letters.get(name, _NONE) if letters is not None else _remembered(before.get(name))
        details[name] = _encoder.encode(
            msgspec.structs.replace(
                draft,
                dead_letters_of=part.sources.names,
                dead_letter_sources=part.sources.count,
                dead_letter_reasons=part.sources.reasons,
                letter_faults=part.faults,
                waits=part.waits,
                prefetch=limit,
                prefetch_consumers=None if limit is None else consumers,
                consumers_counted=counted.get(name),
                stuck_consumers=stuck_names(declared.stuck.get(name, ()), declared.clients),
            )
        )
    return details


def _version(declared: BrokerDefinitions) -> str:
    """Return the version that the broker runs, empty where it does not report."""
    overview = declared.overview
    versions = [overview.rabbitmq_version] if overview is not None else []
    return next(filter(None, [*versions, *(node.rabbitmq_version for node in declared.nodes or ())]), "")


def _state(queue: Queue) -> str | None:
    """Return a queue's state. A replicated queue is running if a majority of its replicas is online.

    Without statistics, 3.10 reports every such queue as `live`. Later versions report `down` whenever the last recorded
    leader is offline, although the majority elects a new one.
    """
    if queue.state not in {"live", "down"}:
        return queue.state
    if not queue.members or queue.online is None:
        return "running" if queue.state == "live" else queue.state
    if 2 * len(queue.online) > len(queue.members):
        return "running"
    return "minority" if queue.online else "down"


def _queue(
    queue: Queue, policies: Mapping[tuple[str, str], Policy], operators: Sequence[Policy], version: str
) -> QueueDetail:
    effective = queue.effective
    operator = queue.operator_policy or None
    if effective is None:
        # Up to 4.0 the cheap list names the policy and tells neither the operator policy nor what both define.
        matched = (
            policy.matching(operators, queue.vhost, queue.name, queue.type, version=version) if operators else None
        )
        operator = operator or (matched.name if matched else None)
        own = policies.get((queue.vhost, queue.policy or ""))
        effective = policy.merged(own.keys if own else {}, matched.keys if matched else {})
    return QueueDetail(
        type=queue.type,
        durable=queue.durable,
        auto_delete=queue.auto_delete,
        exclusive=queue.exclusive,
        arguments=queue.declared,
        policy=queue.policy or None,
        operator_policy=operator,
        effective_policy=effective,
        state=_state(queue),
        node=queue.leader or queue.node,
        members=tuple(queue.members or ()),
        online=tuple(sorted(queue.online or ())),
        named_like_dlq=dead_letters.named_like_one(queue.name),
    )


@dataclass(frozen=True, slots=True)
class _Part:
    """What part a queue has in where letters go: whose it gets, whether they only wait in it, and what is wrong."""

    sources: Sources
    waits: bool = False
    faults: tuple[Fault, ...] = ()


_NOBODY = Sources((), 0)
_NONE = _Part(_NOBODY)


def _letters(
    declared: BrokerDefinitions, dying: Mapping[str, list[DeadLettering]], remarks: list[str], version: str
) -> dict[ObjectName, _Part] | None:
    """Return each queue's part, without those that have none; None where bindings or exchanges were not told."""
    if not declared.bindings_wanted:
        return {}
    if declared.bindings is None or declared.exchanges is None:
        return None
    exchanges = _by_vhost(declared.exchanges)
    bindings = _by_vhost(declared.bindings)
    policies = _by_vhost(declared.policies)
    parts: dict[ObjectName, _Part] = {}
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
        result = dead_letters.find(queues, router, budget, version)
        if not result.complete:
            remarks.append(
                f"The bindings of the vhost {vhost!r} are too many to be followed to their end: "
                "some of its dead-letter queues may not be marked as such."
            )
            budget = StepBudget()
        for name in result.dead_letter_queues.keys() | result.waiting | result.faults.keys():
            parts[ObjectName(vhost, name)] = _Part(
                result.dead_letter_queues.get(name, _NOBODY), name in result.waiting, result.faults.get(name, ())
            )
    return parts


def _remembered(queue: KnownObject | None) -> _Part:
    if queue is None:
        return _NONE
    try:
        detail = msgspec.json.decode(queue.detail, type=QueueDetail)
    except msgspec.MsgspecError:
        return _NONE
    sources = Sources(detail.dead_letters_of, detail.dead_letter_sources, detail.dead_letter_reasons)
    return _Part(sources, detail.waits, detail.letter_faults)


def _by_vhost(objects: Iterable[V] | None) -> dict[str, tuple[V, ...]]:
    grouped: dict[str, list[V]] = {}
    for entry in objects or ():
        grouped.setdefault(entry.vhost, []).append(entry)
    return {vhost: tuple(several) for vhost, several in grouped.items()}
