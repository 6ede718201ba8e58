"""Advice that rests on what a broker does now. A figure that is unknown (NaN, or missing) proves nothing. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from brokers.rabbitmq.dead_letter_problems import Code
from brokers.rabbitmq.policy import in_effect
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.clients import Client
from brokers.topology.reading import Topology

_MANY_UNACKED: Final = 1_000
_UNREPLICATED_READY: Final = 1_000
_UNBOUNDED_READY: Final = 10_000
_BOUNDS: Final = ("max-length", "max-length-bytes", "message-ttl", "expires")
_QUORUM_NODES: Final = 3
# Older series have no community support (endoflife.date/rabbitmq).
OLDEST_SUPPORTED: Final = (4, 2)


@dataclass(frozen=True, slots=True)
class Evidence:
    """`ready` and `consumers` are by queue. The rest is of the whole broker, for people who see all of it."""

    clients: Sequence[Client] = ()
    ready: Mapping[str, float] = field(default_factory=dict)
    consumers: Mapping[str, float] = field(default_factory=dict)
    nodes: int = 0
    # Medians of the last minutes, a second.
    connection_open_rate: float = math.nan
    publish_rate: float = math.nan


def advise_live(topology: Topology, evidence: Evidence) -> tuple[AdviceItem, ...]:
    """Return the advice that the evidence proves."""
    return (*_of_clients(evidence), *_of_queues(topology, evidence), *_of_broker(topology, evidence))


def _of_clients(evidence: Evidence) -> Iterator[AdviceItem]:
    for client in evidence.clients:
        if client.dropped:
            yield AdviceItem(Advice.DROPPED, (), client.name, figure=client.dropped)
        if client.unlimited_unacked >= _MANY_UNACKED:
            yield AdviceItem(Advice.UNLIMITED_PREFETCH, (), client.name, figure=client.unlimited_unacked)


def _of_queues(topology: Topology, evidence: Evidence) -> Iterator[AdviceItem]:
    routes = topology.letter_routes
    for name, ready in sorted(evidence.ready.items()):
        queue = topology.queues.get(name)
        if queue is None or queue.type == "stream" or not ready > 0:
            continue
        policy = topology.in_force(queue)
        for fault in routes.faults.get(name, ()):
            if fault.code is Code.EVAPORATES:
                yield AdviceItem(Advice.EVAPORATES, (name,), fault=fault, figure=ready)
        bounded = any(in_effect(key, queue.declared, policy, queue.type) is not None for key in _BOUNDS)
        # These need no consumer, and a limit would lose dead letters.
        holds_letters = name in routes.dead_letter_queues or name in routes.waiting
        if ready >= _UNBOUNDED_READY and evidence.consumers.get(name) == 0 and not bounded and not holds_letters:
            yield AdviceItem(Advice.UNBOUNDED, (name,), figure=ready)
        lasting = queue.durable and not queue.exclusive and not queue.auto_delete
        single = queue.type == "classic" and "ha-mode" not in policy
        if evidence.nodes >= _QUORUM_NODES and ready >= _UNREPLICATED_READY and lasting and single:
            yield AdviceItem(Advice.UNREPLICATED, (name,), figure=ready)


def _of_broker(topology: Topology, evidence: Evidence) -> Iterator[AdviceItem]:
    open_rate = evidence.connection_open_rate
    if open_rate >= 1 and open_rate / 2 <= evidence.publish_rate <= open_rate * 2:
        yield AdviceItem(Advice.CONNECTION_CHURN, (), figure=open_rate)
    if evidence.nodes and (3,) <= topology.release < OLDEST_SUPPORTED:
        yield AdviceItem(Advice.UNSUPPORTED, (), topology.version)
