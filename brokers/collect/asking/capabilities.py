"""Finds out what a broker can be asked, now and then: `capability_cache` decides when, and what is remembered."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from brokers.collect.answers.costs import CallMeasure
from brokers.collect.asking.capability_cache import (
    CachedCapabilities,
    abilities_of,
    decode,
    locate_due,
    look_due,
    tried_again,
)
from brokers.collect.asking.prometheus_discovery import LIMITS, locate_nodes
from brokers.collect.models import PollState
from brokers.collect.pacing.plan import Abilities
from brokers.rabbitmq.capabilities import capabilities, no_listener_reason
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management import Management, Measure
from brokers.rabbitmq.structs import Node
from brokers.registry.connections import TICK_LIMITS, Clients
from brokers.registry.models import Broker

# Two calls of the management API, and finding out who answers where.
LONGEST_S = 2 * TICK_LIMITS.total + 3 * LIMITS.total
Measured = Callable[[Measure], None]


@dataclass(frozen=True, slots=True)
class CapabilityCheck:
    """What is known of a broker; `measures` are the calls that told it just now, `looked`: its overview is among them.

    `looked_ms` is when its overview was asked for last, `before` what was known before.
    """

    capabilities: CachedCapabilities
    before: CachedCapabilities | None
    abilities: Abilities
    looked_ms: int
    looked: bool = False
    measures: tuple[CallMeasure, ...] = ()


def find(
    clients: Clients,
    broker: Broker,
    state: PollState,
    now_ms: int,
    asking: Callable[[], None] = lambda: None,
) -> CapabilityCheck:
    """Return what the broker can be asked. Raises BrokerError where it has to be asked and does not report.

    `asking` is called before anything is asked, which may take `LONGEST_S`.
    """
    taken: list[CallMeasure] = []

    def measured(cost: Measure) -> None:
        taken.append(CallMeasure(cost.what, "", cost.seconds, cost.bytes, cost.wire_bytes))

    # An edit makes another broker of it.
    before = decode(state.capabilities) if state.capabilities_revision == broker.revision else None
    if before is None or look_due(before, state.capabilities_ms, now_ms):
        asking()
        fresh = _looked(clients, before, measured)
        fresh = locate_nodes(clients, fresh, before, state.failures, now_ms, measured)
        return CapabilityCheck(fresh, before, abilities_of(fresh), now_ms, looked=True, measures=tuple(taken))
    cached = tried_again(before, now_ms)
    if locate_due(cached, state.failures, now_ms):
        asking()
        cached = locate_nodes(clients, cached, before, state.failures, now_ms, measured)
    return CapabilityCheck(cached, before, abilities_of(cached), state.capabilities_ms, measures=tuple(taken))


def _looked(clients: Clients, before: CachedCapabilities | None, measured: Measured) -> CachedCapabilities:
    """Return what the broker says of itself, and nothing yet of who answers where. Raises BrokerError."""
    management = Management(clients.endpoint, client=clients.management, measured=measured)
    overview = management.overview()
    abilities = capabilities(overview, clients.entered)
    if abilities.counters_exposed:
        abilities = capabilities(overview, clients.entered, _nodes(management))
    home = abilities.identity
    if clients.instead and before is not None:
        home = Identity(before.home, before.cluster)
    return CachedCapabilities(
        version=abilities.version,
        prometheus={},
        counters_exposed=abilities.counters_exposed,
        escapes_labels=abilities.escapes_labels,
        counts=abilities.counts and abilities.product == "RabbitMQ",
        statistics=abilities.statistics,
        # Elsewhere nobody knows whether a count that is not shown is zero or is not kept.
        counts_missing="" if abilities.product == "RabbitMQ" else f"{abilities.product} does not report this metric.",
        remarks=abilities.remarks,
        addresses=dict(abilities.addresses),
        upgrading=abilities.release >= (4, 0) and not abilities.counters_exposed,
        entered=clients.entered.management_url,
        home=home.node,
        cluster=home.cluster,
        managements=dict(abilities.managements),
        members=tuple(sorted(abilities.members)),
        prometheus_missing=" ".join(no_listener_reason(overview)),
        # An address that led elsewhere once may be right by now.
        unfit={},
        unexposed={} if before is None else before.unexposed,
    )


def _nodes(management: Management) -> list[Node] | None:
    """Return the nodes, None where they are not told."""
    try:
        return management.nodes()
    except UnreachableError:
        raise
    except BrokerError:
        return None
