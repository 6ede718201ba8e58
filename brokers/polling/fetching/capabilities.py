"""Detects a broker's capabilities. `capability_cache` decides when to repeat the detection."""

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from brokers.polling.fetching.capability_cache import (
    CachedCapabilities,
    clear_refused_requests_if_expired,
    decode_capabilities,
    extract_polling_capabilities,
    is_overview_refresh_due,
    is_prometheus_discovery_due,
)
from brokers.polling.fetching.prometheus_discovery import LIMITS, locate_prometheus_endpoints
from brokers.polling.models import PollState
from brokers.polling.pacing.plan import PollingCapabilities
from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.capabilities import detect_capabilities, explain_missing_prometheus_listener
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.rabbitmq.hosting import detect_hosting_provider
from brokers.rabbitmq.http.client import RequestStats
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Node
from brokers.rabbitmq.prometheus import verification
from brokers.rabbitmq.prometheus.hosted_metrics import INTERVAL_ADVICE, get_shortest_scrape_interval_s
from brokers.registry.connections import POLL_LIMITS, BrokerClients
from brokers.registry.models import Broker

# Allows for two management API requests plus Prometheus endpoint discovery and verification.
LONGEST_S = 2 * POLL_LIMITS.total + 3 * LIMITS.total + verification.TOTAL_S
Measured = Callable[[RequestStats], None]


@dataclass(frozen=True, slots=True)
class CapabilityCheck:
    """The result of checking which features a broker supports.

    - `before`: the previously cached capabilities.
    - `measures`: the costs of the requests that the check made.
    - `looked`: whether the check fetched `/api/overview`.
    - `looked_ms`: when `/api/overview` was last fetched.
    """

    capabilities: CachedCapabilities
    before: CachedCapabilities | None
    abilities: PollingCapabilities
    looked_ms: int
    looked: bool = False
    measures: tuple[RequestCost, ...] = ()


def get_or_detect_capabilities(
    clients: BrokerClients,
    broker: Broker,
    state: PollState,
    now_ms: int,
    asking: Callable[[], None] = lambda: None,
) -> CapabilityCheck:
    """Return the features that the broker supports, detecting them again if the cache is out of date.

    Detection can be slow, so the `asking` callback is called before it starts. Raises BrokerError if a required request
    fails.
    """
    taken: list[RequestCost] = []

    def record_request_stats(cost: RequestStats) -> None:
        taken.append(RequestCost(cost.what, "", cost.seconds, cost.bytes, cost.wire_bytes))

    # Editing the broker invalidates the cache.
    before = decode_capabilities(state.capabilities) if state.capabilities_revision == broker.revision else None
    if before is None or is_overview_refresh_due(before, state.capabilities_ms, now_ms):
        asking()
        fresh = _fetch_capabilities(clients, before, record_request_stats)
        if fresh.addresses and broker.cadence_s < get_shortest_scrape_interval_s(clients.entered):
            fresh = msgspec.structs.replace(fresh, addresses={}, prometheus_missing=INTERVAL_ADVICE)
        fresh = locate_prometheus_endpoints(clients, fresh, before, state.failures, now_ms, record_request_stats)
        return CapabilityCheck(
            fresh, before, extract_polling_capabilities(fresh), now_ms, looked=True, measures=tuple(taken)
        )
    cached = clear_refused_requests_if_expired(before, now_ms)
    if is_prometheus_discovery_due(cached, state.failures, now_ms):
        asking()
        cached = locate_prometheus_endpoints(clients, cached, before, state.failures, now_ms, record_request_stats)
    return CapabilityCheck(
        cached, before, extract_polling_capabilities(cached), state.capabilities_ms, measures=tuple(taken)
    )


def _fetch_capabilities(
    clients: BrokerClients, before: CachedCapabilities | None, measured: Measured
) -> CachedCapabilities:
    """Detect the capabilities from `/api/overview`, still without Prometheus URLs. Raises BrokerError."""
    management = Management(clients.endpoint, client=clients.management, measured=measured)
    overview = management.fetch_overview()
    abilities = detect_capabilities(overview, clients.entered)
    if abilities.counters_exposed:
        abilities = detect_capabilities(overview, clients.entered, _fetch_nodes(management))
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
        # With other products, a missing counter could be either zero or unsupported.
        counts_missing="" if abilities.product == "RabbitMQ" else f"{abilities.product} does not report this metric.",
        remarks=abilities.remarks,
        addresses=dict(abilities.addresses),
        upgrading=abilities.release >= (4, 0) and not abilities.counters_exposed,
        entered=clients.entered.management_url,
        home=home.node,
        cluster=home.cluster,
        managements=dict(abilities.managements),
        members=tuple(sorted(abilities.members)),
        prometheus_missing=" ".join(
            explain_missing_prometheus_listener(overview, detect_hosting_provider(clients.entered.host))
        ),
        # A URL that once pointed to the wrong node may have been fixed.
        unfit={},
        unexposed={} if before is None else before.unexposed,
    )


def _fetch_nodes(management: Management) -> list[Node] | None:
    try:
        return management.list_nodes()
    except UnreachableError:
        raise
    except BrokerError:
        return None
