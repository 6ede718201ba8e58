"""Caches a broker's capabilities and decides when to detect them again.

Detection uses `/api/overview`, which is slow on a large broker, so routine detection is infrequent. It also runs after
a failed poll, a node restart, a plugin change or an upgrade. Cheap checks, such as locating Prometheus endpoints, run
more often.
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from urllib.parse import urlsplit

import msgspec

from brokers.core.decoders import decode_stored_json
from brokers.polling.pacing.plan import PollingCapabilities
from brokers.polling.responses.costs import RequestCost
from brokers.polling.responses.types import NodeReport
from brokers.polling.snapshot.events import UPTIME_AGE_MS
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.hosting import describe_how_to_enable_prometheus, detect_hosting_provider
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.prometheus.client import build_load_balancer_error

# How often the overview is fetched. The shorter interval applies if node restarts can't be detected or the cluster is
# partly upgraded.
LOOK_MS, LOOK_BLIND_MS = 1_800_000, 300_000
# The interval when the cache appears stale. It is rate-limited because the signs of a change may persist.
LOOK_DOUBTED_MS = 60_000
# How often to look for unreachable Prometheus endpoints, and how often to retry refused requests.
LOCATE_MS = 60_000
REFUSED_MS = 300_000
# Consecutive failed polls before falling back to the management API, which is more expensive.
PATIENCE = 3
# Errors that would recur in the next poll, because the user lacks permission or the server lacks the endpoint.
_FOR_GOOD = frozenset(
    {ErrorKind.FORBIDDEN, ErrorKind.NOT_FOUND, ErrorKind.PLUGIN_OFF, ErrorKind.REFUSED_REQUEST, ErrorKind.NOT_RABBITMQ}
)


class CachedCapabilities(msgspec.Struct, frozen=True):
    version: str
    prometheus: dict[str, str]
    prometheus_missing: str = ""
    counters_exposed: bool = False
    escapes_labels: bool = False
    counts: bool = True
    statistics: bool = True
    whole: bool = True
    # The reason why a missing counter can't be treated as zero.
    counts_missing: str = ""
    remarks: tuple[str, ...] = ()
    # Error messages of refused requests by path, and the time of the first refusal.
    refused: dict[str, str] = {}
    refused_ms: int = 0
    # Number of consecutive attempts in which no Prometheus endpoint identified itself.
    misses: int = 0
    # Candidate Prometheus URLs for each node, and when they were last tried.
    addresses: dict[str, tuple[str, ...]] = {}
    located_ms: int = 0
    # Each node's version, rates mode and plugins at detection time. Empty for a stopped node.
    nodes: dict[str, str] = {}
    # True if there are signs that the broker has changed.
    doubted: bool = False
    # True if this node runs 4.0 or later but some other nodes don't.
    upgrading: bool = False
    # The configured management URL, the node that responds there, and the cluster name.
    entered: str = ""
    home: str = ""
    cluster: str = ""
    # The cluster ID that every Prometheus response must have, and when it was last compared with the management API.
    cluster_id: str = ""
    verified_ms: int = 0
    # Candidate management URLs for each node, used for failover.
    managements: dict[str, tuple[str, ...]] = {}
    # The cluster's nodes, if reported.
    members: tuple[str, ...] = ()
    # Prometheus URLs that respond but are unusable, with the reason. For example, they alternate between nodes or point
    # to another broker.
    unfit: dict[str, str] = {}
    # Running nodes without a usable Prometheus endpoint, with the reason. Their queues come from the management API.
    unexposed: dict[str, str] = {}
    # Number of consecutive polls in which a running node's Prometheus endpoint did not respond.
    silent: dict[str, int] = {}


def decode_capabilities(stored: bytes | memoryview) -> CachedCapabilities | None:
    return decode_stored_json(stored, CachedCapabilities)


def is_overview_refresh_due(cached: CachedCapabilities, looked_ms: int, now_ms: int) -> bool:
    every_ms = LOOK_MS
    if cached.doubted:
        every_ms = LOOK_DOUBTED_MS
    elif cached.upgrading or not cached.nodes:
        every_ms = LOOK_BLIND_MS
    # If the clock was set back, the age of the cache is unknown.
    return not 0 <= now_ms - looked_ms < every_ms


def is_prometheus_discovery_due(cached: CachedCapabilities, failures: int, now_ms: int) -> bool:
    """`failures` is the number of consecutive failed polls."""
    return bool(failures) or (not cached.whole and not 0 <= now_ms - cached.located_ms < LOCATE_MS)


def clear_refused_requests_if_expired(cached: CachedCapabilities, now_ms: int) -> CachedCapabilities:
    if not cached.refused or 0 <= now_ms - cached.refused_ms < REFUSED_MS:
        return cached
    return msgspec.structs.replace(cached, refused={}, refused_ms=0)


def update_capabilities_after_poll(
    cached: CachedCapabilities,
    looked_ms: int,
    at_ms: int,
    nodes: Iterable[NodeReport] | None,
    silent: Mapping[str, str],
    untold: Mapping[str, BrokerError],
    unfit: Mapping[str, str] = MappingProxyType({}),
) -> CachedCapabilities:
    """Also mark the cache as stale if the cluster's nodes have changed.

    - `looked_ms`: when `/api/overview` was last fetched.
    - `at_ms`: when the poll started.
    - `silent`: errors from unresponsive Prometheus endpoints, by node.
    - `untold`: errors from the management API, by path.
    - `unfit`: errors from unusable Prometheus URLs, by URL.
    """
    refused = {path: error.detail for path, error in untold.items() if error.kind in _FOR_GOOD}
    if not refused.keys() <= cached.refused.keys():
        cached = msgspec.structs.replace(
            cached, refused=refused | cached.refused, refused_ms=cached.refused_ms or at_ms
        )
    if silent and cached.whole:
        cached = msgspec.structs.replace(cached, whole=False)
    by_name = {node.name: node for node in nodes or ()}
    cached = _track_unresponsive_nodes(cached, by_name, silent)
    if unfit:
        cached = _remove_unusable_urls(cached, unfit)
    if nodes is None:
        return cached
    if not cached.nodes:
        runs = {name: node.runs if node.running is not False else "" for name, node in by_name.items()}
        return msgspec.structs.replace(cached, nodes=runs)
    changed = by_name.keys() != cached.nodes.keys() or any(
        node.runs != cached.nodes[name] or at_ms - node.uptime_s * 1000 > looked_ms + UPTIME_AGE_MS
        for name, node in by_name.items()
        if node.running is not False
    )
    return msgspec.structs.replace(cached, doubted=True) if changed and not cached.doubted else cached


def find_urls_that_reach_wrong_node(cached: CachedCapabilities, calls: Iterable[RequestCost]) -> dict[str, str]:
    """Return the Prometheus URLs that reached the wrong node or cluster, each with the reason."""
    reasons: dict[str, str] = {}
    for call in calls:
        address = cached.prometheus.get(call.node, "")
        if address and call.kind == ErrorKind.WRONG_NODE:
            reasons[address] = format_error_with_remedy(build_load_balancer_error(address))
        elif address and call.kind == ErrorKind.WRONG_CLUSTER:
            reasons[address] = call.error
    return reasons


def _remove_unusable_urls(cached: CachedCapabilities, unfit: Mapping[str, str]) -> CachedCapabilities:
    """Return the capabilities without the given Prometheus URLs, recording why each was removed."""
    kept = {node: address for node, address in cached.prometheus.items() if address not in unfit}
    dropped = {node: unfit[address] for node, address in cached.prometheus.items() if address in unfit}
    return msgspec.structs.replace(
        cached,
        unfit={**cached.unfit, **unfit},
        prometheus=kept,
        prometheus_missing="" if kept else next(iter(unfit.values())),
        unexposed=cached.unexposed | dropped if kept else cached.unexposed,
    )


def _track_unresponsive_nodes(
    cached: CachedCapabilities, nodes: Mapping[str, NodeReport], silent: Mapping[str, str]
) -> CachedCapabilities:
    """Fall back to the management API for nodes whose Prometheus endpoint keeps failing to respond.

    A node may just be busy, so the fallback happens only after `PATIENCE` missed responses. If the node lacks the
    Prometheus plugin, it happens immediately.
    """
    times = {node: cached.silent.get(node, 0) + 1 for node in silent}
    gone = {
        node: describe_disabled_plugin(node, cached.entered)
        if node in nodes and nodes[node].lacks_prometheus_plugin
        else why
        for node, why in silent.items()
        if times[node] >= PATIENCE or (node in nodes and nodes[node].lacks_prometheus_plugin)
    }
    if times == cached.silent and not gone:
        return cached
    kept = {node: address for node, address in cached.prometheus.items() if node not in gone}
    if not kept:  # if no node responds, discovery runs again for the whole broker
        return msgspec.structs.replace(cached, silent=times)
    return msgspec.structs.replace(
        cached,
        silent={node: count for node, count in times.items() if node not in gone},
        prometheus=kept,
        unexposed=cached.unexposed | gone,
    )


def format_error_with_remedy(error: BrokerError) -> str:
    return f"{error.detail} {error.remedy}"


def describe_disabled_plugin(node: str, management_url: str) -> str:
    provider = detect_hosting_provider(urlsplit(management_url).hostname or "")
    return f"The Prometheus plugin is disabled on {node}. {describe_how_to_enable_prometheus(provider)}"


def update_capabilities_after_failed_poll(
    cached: CachedCapabilities, calls: Iterable[RequestCost] = ()
) -> CachedCapabilities:
    """Remove the Prometheus URLs with server errors. If none, mark the cache stale: the broker may have changed."""
    calls = tuple(calls)
    broken = _find_failing_urls(cached, calls)
    if broken:
        # Use the management API until the overview is fetched again.
        return _remove_unusable_urls(cached, broken)
    unfit = find_urls_that_reach_wrong_node(cached, calls)
    return msgspec.structs.replace(_remove_unusable_urls(cached, unfit) if unfit else cached, doubted=True)


def _find_failing_urls(cached: CachedCapabilities, calls: Iterable[RequestCost]) -> dict[str, str]:
    """Return the Prometheus URLs that fail while the management API works, each with the reason."""
    if not any(call.what.startswith("/api/nodes") and not call.error for call in calls):
        return {}
    failed = {call.node: call.error for call in calls if call.kind == ErrorKind.SERVER_ERROR}
    # A node may have several URLs.
    return {
        address: failed[node]
        for node, current in cached.prometheus.items()
        for address in (current, *cached.addresses.get(node, ()))
        if failed.get(node)
    }


def describe_prometheus_problems(cached: CachedCapabilities) -> str:
    """Explain why some nodes can't be scraped and how to fix that. Return "" if all can, or Prometheus isn't needed."""
    if cached.prometheus:
        return " ".join(f"{why.rstrip('.')}." for why in cached.unexposed.values())
    broken = bool(cached.unfit or cached.unexposed or cached.addresses) or not cached.statistics
    return cached.prometheus_missing if broken else ""


def extract_polling_capabilities(cached: CachedCapabilities) -> PollingCapabilities:
    return PollingCapabilities(
        version=cached.version,
        prometheus=cached.prometheus,
        prometheus_missing=cached.prometheus_missing,
        counters_exposed=cached.counters_exposed,
        counts=cached.counts,
        statistics=cached.statistics,
        counts_missing=cached.counts_missing,
        remarks=cached.remarks,
        refused=cached.refused,
        unexposed=cached.unexposed,
        home=Identity(cached.home, cached.cluster, cached.cluster_id),
    )
