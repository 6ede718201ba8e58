"""Detects that the management API and the Prometheus endpoints no longer belong to the same cluster.

Every Prometheus response contains the cluster ID, so a changed Prometheus endpoint is noticed at once. The management
API reports no ID, so the verification is repeated every minute, and whenever a node's start time changes.
"""

import logging
from collections.abc import Iterable

from brokers.polling.fetching.capability_cache import CachedCapabilities
from brokers.polling.responses.types import NodeReport, Scrape
from brokers.polling.snapshot.events import UPTIME_AGE_MS, PolledBroker
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.prometheus.verification import PrometheusVerifier, Verdict
from brokers.registry.connections import BrokerClients

logger = logging.getLogger(__name__)

_RECHECK_MS = 60_000


def is_recheck_due(cached: CachedCapabilities, before: PolledBroker | None, scrape: Scrape, now_ms: int) -> bool:
    if not cached.cluster_id or not scrape.exposed or not scrape.nodes or cached.verified_ms == now_ms:
        return False
    return not 0 <= now_ms - cached.verified_ms < _RECHECK_MS or (
        before is not None and has_start_time_changed(before, scrape.nodes, scrape.at_ms)
    )


def has_start_time_changed(before: PolledBroker, nodes: Iterable[NodeReport], at_ms: int) -> bool:
    return any(
        abs(at_ms - node.uptime_s * 1000 - started_ms) > UPTIME_AGE_MS
        for node in nodes
        if node.name in before.nodes and (started_ms := before.nodes[node.name].started_ms) is not None
    )


def are_metrics_from_other_cluster(clients: BrokerClients, cached: CachedCapabilities, scrape: Scrape) -> bool:
    """Verify the endpoints that responded in this poll. If a request fails, the last verification stands."""
    verifier = PrometheusVerifier(clients.api, clients.prometheus, cached.home)
    urls = {node: cached.prometheus[node] for node in scrape.exposed or ()}
    try:
        return verifier.verify_cluster(cached.cluster_id, urls) is Verdict.OTHER_CLUSTER
    except BrokerError as error:
        logger.info("Could not verify the Prometheus endpoints again: %s", error.detail)
        return False
