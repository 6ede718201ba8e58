"""Fails over to another cluster node while the configured management URL is unreachable.

To protect the password, Warren connects only to the management listeners reported by the cluster's `/api/overview`, and
uses the scheme and TLS settings of the configured URL. Loopback addresses reported by a remote broker are skipped.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http import HTTPStatus
from ipaddress import ip_address
from itertools import compress

import msgspec

from brokers.polling.fetching.capability_cache import CachedCapabilities, decode_capabilities
from brokers.polling.snapshot.events import decode_polled_broker
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.deadline_sockets import resolve_host
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.identity import Identity, can_be_same_cluster
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import BrokerClients, get_http_clients
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, get_unreachable_status, save_unreachable_status

# How often to retry the other nodes if none responds, and the configured URL during a failover.
TRY_MS = 60_000
# The retry interval once the cluster reports that the configured URL's node is running again.
TRY_RUNNING_MS = 10_000
_LIMITS = Limits(connect=1.5, read=1.5, total=2.0)
_RESOLVING_S = 0.5
# Allows for a DNS lookup, one request to each candidate, and one authenticated request.
LONGEST_S = 3 * _LIMITS.total
# Maximum number of URLs to try. Clusters have only a few nodes.
_MOST = 16
_NOBODY_THERE = frozenset(
    {ErrorKind.DNS, ErrorKind.REFUSED, ErrorKind.NO_ROUTE, ErrorKind.CONNECT_TIMEOUT, ErrorKind.RESET}
)
# Statuses that a proxy returns when its backend is down.
_GATEWAY = frozenset({502, 503, 504})


def is_endpoint_down(error: BrokerError, *, before: bool) -> bool:
    """Return whether an error means that the endpoint is down.

    A busy endpoint can also time out, so a timeout counts only if the previous poll failed too (`before` is True).
    """
    slow = error.kind is ErrorKind.TOO_SLOW and before
    return slow or error.kind in _NOBODY_THERE or error.status in _GATEWAY


def try_switch_to_another_node(broker: Broker, error: BrokerError, hold: Callable[[int], None], now_ms: int) -> bool:
    """Try to fail over from an unreachable URL to another node, and return True on success.

    Finding a node can be slow, so the `hold` callback is first told how long it may take, in milliseconds.
    """
    before = get_unreachable_status(broker)
    if before is not None and not before.url and not _is_retry_due(before, now_ms, running=False):
        return False  # no node responded to the last attempt
    clients, cached = get_http_clients(broker), _load_cached_capabilities(broker)
    other = None
    if cached is not None and cached.managements:
        hold(int(LONGEST_S * 1000))
        other = _find_failover_node(cached, clients)
    instead, url = other or ("", "")
    home = cached.home if cached is not None else ""
    first = before or UnreachableAddress(now_ms, error.detail, home)
    save_unreachable_status(
        broker, UnreachableAddress(first.since_ms, first.detail, home or first.node, url, instead, now_ms)
    )
    return bool(url)


def try_switch_back_to_configured_url(broker: Broker, hold: Callable[[int], None], now_ms: int) -> None:
    """During a failover, periodically test the configured URL and switch back if it responds."""
    away = get_unreachable_status(broker)
    if away is None or not away.url:
        return
    polled = decode_polled_broker(broker.poll_state.facts)
    home = polled.nodes.get(away.node) if polled is not None else None
    if not _is_retry_due(away, now_ms, running=home is not None and home.running is True):
        return
    hold(int(_LIMITS.total * 1000))
    is_back = _can_authenticate(get_http_clients(broker).entered)
    save_unreachable_status(broker, None if is_back else msgspec.structs.replace(away, tried_ms=now_ms))


def mark_reachable(broker: Broker) -> None:
    """Clear the unreachable status after a successful request to the configured URL."""
    away = get_unreachable_status(broker)
    if away is not None and not away.url:
        save_unreachable_status(broker, None)


def _is_retry_due(away: UnreachableAddress, now_ms: int, *, running: bool) -> bool:
    """`running` is True if the cluster reports that the unreachable URL's node is up."""
    return not 0 <= now_ms - away.tried_ms < (TRY_RUNNING_MS if running else TRY_MS)


def _load_cached_capabilities(broker: Broker) -> CachedCapabilities | None:
    """Return the capabilities cached for the configured URL, or None if there are none."""
    cached = decode_capabilities(broker.poll_state.capabilities)
    return cached if cached is not None and cached.entered == broker.management_url else None


def _find_failover_node(cached: CachedCapabilities, clients: BrokerClients) -> tuple[str, str] | None:
    """Return the name and URL of another cluster node that accepts the credentials, or None."""
    current_url = clients.endpoint.management_url
    here = _is_loopback(clients.entered)
    candidates = [
        (node, url)
        for node, several in cached.managements.items()
        for url in several
        if node != cached.home and url not in {current_url, cached.entered}
    ][:_MOST]
    if not candidates:
        return None

    def is_listening(candidate: tuple[str, str]) -> bool:
        endpoint = replace(clients.entered, management_url=candidate[1])
        if not here and _is_loopback(endpoint):
            return False
        with Client(endpoint, _LIMITS, signed_in=False) as client:
            try:
                # Send no credentials until the server looks like a management API.
                return client.get(f"{candidate[1]}/api/cluster-name").status in {200, 401, 404}
            except BrokerError:
                return False

    with ThreadPoolExecutor(len(candidates), thread_name_prefix="failover") as pool:
        reachable = list(compress(candidates, pool.map(is_listening, candidates)))
    home = Identity(cached.home, cached.cluster)
    for node, url in reachable:
        if _can_authenticate(replace(clients.entered, management_url=url), home, node):
            return node, url
    return None


def _can_authenticate(endpoint: Endpoint, home: Identity | None = None, node: str = "") -> bool:
    """Return whether the management API accepts the credentials and, if `home` is given, belongs to its cluster."""
    with Client(endpoint, _LIMITS) as client:
        try:
            answer = Management(endpoint, client=client).get(["cluster-name"])
        except BrokerError:
            return False
    if answer.status == HTTPStatus.NOT_FOUND:  # another product, which responds but has no such endpoint
        return True
    if answer.status != HTTPStatus.OK:
        return False
    try:
        named = msgspec.json.decode(answer.body, type=_ClusterName).name
    except msgspec.MsgspecError:
        return False
    return home is None or can_be_same_cluster(home, Identity(node, named))


class _ClusterName(msgspec.Struct):
    name: str = ""


def _is_loopback(endpoint: Endpoint) -> bool:
    try:
        addresses = resolve_host(endpoint.host, endpoint.port, _RESOLVING_S)
    except OSError:
        return False
    return any(ip_address(str(address[0]).partition("%")[0]).is_loopback for _, address in addresses)
