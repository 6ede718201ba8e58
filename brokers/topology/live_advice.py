"""Advice based on a broker's current activity. Unknown (NaN or missing) metrics never trigger advice."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from brokers.cluster.readiness.releases import is_out_of_support
from brokers.rabbitmq.dead_letters.problems import Code
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import QueueDetail
from brokers.registry.temporary_queues import is_temporary_queue
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.clients import Client
from brokers.topology.reading import Topology

_MANY_UNACKED: Final = 1_000
_UNREPLICATED_READY: Final = 1_000
_UNBOUNDED_READY: Final = 10_000
_BOUNDS: Final = ("max-length", "max-length-bytes", "message-ttl", "expires")
_QUORUM_NODES: Final = 3


@dataclass(frozen=True, slots=True)
class LiveMetrics:
    """The current broker metrics that are used to generate configuration advice.

    `ready` and `consumers` map queue names to counts. Broker-wide metrics, such as `publish_rate`, are filled in only
    if the user may see the whole broker.
    """

    clients: Sequence[Client] = ()
    ready: Mapping[str, float] = field(default_factory=dict)
    consumers: Mapping[str, float] = field(default_factory=dict)
    nodes: int = 0
    # Per-second medians over the last few minutes.
    connection_open_rate: float = math.nan
    publish_rate: float = math.nan
    # Users' corrections to dead-letter queue detection, by queue name.
    overrides: Mapping[str, bool] = field(default_factory=dict)


def get_advice_from_live_metrics(topology: Topology, evidence: LiveMetrics) -> tuple[AdviceItem, ...]:
    return (
        *_iter_client_advice(evidence),
        *_iter_queue_advice(topology, evidence),
        *_iter_broker_advice(topology, evidence),
    )


def _iter_client_advice(evidence: LiveMetrics) -> Iterator[AdviceItem]:
    for client in evidence.clients:
        if client.unlimited_unacked >= _MANY_UNACKED:
            yield AdviceItem(Advice.UNLIMITED_PREFETCH, (), client.name, figure=client.unlimited_unacked)


def _iter_queue_advice(topology: Topology, evidence: LiveMetrics) -> Iterator[AdviceItem]:
    routes, dead_letter_queues = topology.dead_letter_routes, topology.get_dead_letter_queues(evidence.overrides)
    for name, ready in sorted(evidence.ready.items()):
        queue = topology.queues.get(name)
        if queue is None or queue.type == "stream" or not ready > 0:
            continue
        policy = topology.get_effective_policy(queue)
        for fault in routes.faults.get(name, ()):
            if fault.code is Code.EVAPORATES and evidence.overrides.get(name, True):
                yield AdviceItem(Advice.EVAPORATES, (name,), fault=fault, figure=ready)
        bounded = any(
            get_effective_value(key, queue.declared_arguments, policy, queue.type) is not None for key in _BOUNDS
        )
        # Dead-letter and delay queues need no consumer, and a limit would lose messages.
        holds_messages = name in dead_letter_queues or name in routes.waiting
        if ready >= _UNBOUNDED_READY and evidence.consumers.get(name) == 0 and not bounded and not holds_messages:
            yield AdviceItem(Advice.UNBOUNDED, (name,), figure=ready)
        detail = QueueDetail(
            exclusive=queue.exclusive,
            auto_delete=queue.auto_delete,
            arguments=queue.declared_arguments,
            effective_policy=dict(policy),
        )
        lasting = queue.durable and not is_temporary_queue(name, detail)
        single = queue.type == "classic" and "ha-mode" not in policy
        if evidence.nodes >= _QUORUM_NODES and ready >= _UNREPLICATED_READY and lasting and single:
            yield AdviceItem(Advice.UNREPLICATED, (name,), figure=ready)


def _iter_broker_advice(topology: Topology, evidence: LiveMetrics) -> Iterator[AdviceItem]:
    open_rate = evidence.connection_open_rate
    if open_rate >= 1 and open_rate / 2 <= evidence.publish_rate <= open_rate * 2:
        yield AdviceItem(Advice.CONNECTION_CHURN, (), figure=open_rate)
    if evidence.nodes and is_out_of_support(topology.major_minor_version):
        yield AdviceItem(Advice.UNSUPPORTED, (), topology.version)
