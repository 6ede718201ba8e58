"""Whom to ask while the management address that a person entered does not answer: another node of its cluster.

The cluster's overview names the nodes and where their management APIs listen. The password goes to one of those alone,
over the scheme and with the TLS settings of the entered address, and to no loopback address of another machine.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http import HTTPStatus
from ipaddress import ip_address

import msgspec

from brokers.collect.asking.capability_cache import CachedCapabilities, decode
from brokers.collect.frame.events import seen_of
from brokers.rabbitmq.deadline_sockets import resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.identity import Identity, may_be_one_cluster
from brokers.rabbitmq.management import Management
from brokers.registry.connections import Clients, http_clients
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import UnreachableAddress, note, unreachable_address_of

# Where nobody can be asked, the others are tried this often, and so is the entered address while another is asked.
TRY_MS = 60_000
# The same once the cluster says that the node of the entered address runs again.
TRY_RUNNING_MS = 10_000
_LIMITS = Limits(connect=1.5, read=1.5, total=2.0)
_RESOLVING_S = 0.5
# Resolving a name, one call to each candidate, and one with the sign-in.
LONGEST_S = 3 * _LIMITS.total
# So many addresses are tried at most: a cluster has a handful of nodes.
_MOST = 16
_NOBODY_THERE = frozenset(
    {ErrorKind.DNS, ErrorKind.REFUSED, ErrorKind.NO_ROUTE, ErrorKind.CONNECT_TIMEOUT, ErrorKind.RESET}
)
# What a proxy says whose node behind it is away.
_GATEWAY = frozenset({502, 503, 504})


def is_away(error: BrokerError, *, before: bool) -> bool:
    """Tell whether a call's error means that nobody answers at an address.

    One that is too slow may be busy: it counts as away from the second time in a row on (`before`: the poll before
    this one got no answer either).
    """
    slow = error.kind is ErrorKind.TOO_SLOW and before
    return slow or error.kind in _NOBODY_THERE or error.status in _GATEWAY


def moved(broker: Broker, error: BrokerError, hold: Callable[[int], None], now_ms: int) -> bool:
    """Note that the address that was asked is away; tell whether another node is to be asked now.

    `hold` is called with the milliseconds that finding one may take.
    """
    before = unreachable_address_of(broker)
    if before is not None and not before.url and not _due(before, now_ms, running=False):
        return False  # nobody was there a moment ago
    clients, cached = http_clients(broker), _remembered(broker)
    other = None
    if cached is not None and cached.managements:
        hold(int(LONGEST_S * 1000))
        other = _other(cached, clients)
    instead, url = other or ("", "")
    home = cached.home if cached is not None else ""
    first = before or UnreachableAddress(now_ms, error.sentence, home)
    note(broker, UnreachableAddress(first.since_ms, first.sentence, home or first.node, url, instead, now_ms))
    return bool(url)


def go_back(broker: Broker, hold: Callable[[int], None], now_ms: int) -> None:
    """Ask at the entered address again where that answers; it is tried now and then while another node is asked."""
    away = unreachable_address_of(broker)
    if away is None or not away.url:
        return
    polled = seen_of(broker.poll_state.facts)
    home = polled.nodes.get(away.node) if polled is not None else None
    if not _due(away, now_ms, running=home is not None and home.running is True):
        return
    hold(int(_LIMITS.total * 1000))
    is_back = _signs_in(http_clients(broker).entered)
    note(broker, None if is_back else msgspec.structs.replace(away, tried_ms=now_ms))


def answered(broker: Broker) -> None:
    """Note that the address that is asked answers: where that is the entered one, it is not away any more."""
    away = unreachable_address_of(broker)
    if away is not None and not away.url:
        note(broker, None)


def _due(away: UnreachableAddress, now_ms: int, *, running: bool) -> bool:
    """Tell whether to try again; `running`: the cluster says that the node of the entered address runs."""
    return not 0 <= now_ms - away.tried_ms < (TRY_RUNNING_MS if running else TRY_MS)


def _remembered(broker: Broker) -> CachedCapabilities | None:
    """Return what the cluster at the entered address last told of itself; None where it never did."""
    cached = decode(broker.poll_state.capabilities)
    return cached if cached is not None and cached.entered == broker.management_url else None


def _other(cached: CachedCapabilities, clients: Clients) -> tuple[str, str] | None:
    """Return a node and its address where the same cluster lets us in; None where there is none."""
    current_url = clients.endpoint.management_url
    here = _is_here(clients.entered)
    candidates = [
        (node, url)
        for node, several in cached.managements.items()
        for url in several
        if node != cached.home and url not in {current_url, cached.entered}
    ][:_MOST]
    if not candidates:
        return None

    def listens(candidate: tuple[str, str]) -> bool:
        endpoint = replace(clients.entered, management_url=candidate[1])
        if not here and _is_here(endpoint):
            return False
        with Client(endpoint, _LIMITS, signed_in=False) as client:
            try:
                # Without a sign-in: who is no management API needs not see any.
                return client.get(f"{candidate[1]}/api/cluster-name").status in {200, 401, 404}
            except BrokerError:
                return False

    with ThreadPoolExecutor(len(candidates), thread_name_prefix="failover") as pool:
        reachable = [
            candidate
            for candidate, listening in zip(candidates, pool.map(listens, candidates), strict=True)
            if listening
        ]
    home = Identity(cached.home, cached.cluster)
    return next(
        (
            candidate
            for candidate in reachable
            if _signs_in(replace(clients.entered, management_url=candidate[1]), home, candidate[0])
        ),
        None,
    )


def _signs_in(endpoint: Endpoint, home: Identity | None = None, node: str = "") -> bool:
    """Tell whether the management API at an address lets us in, and may be that of a `node` of the `home`'s cluster."""
    with Client(endpoint, _LIMITS) as client:
        try:
            answer = Management(endpoint, client=client).get(["cluster-name"])
        except BrokerError:
            return False
    if answer.status == HTTPStatus.NOT_FOUND:  # a server of another make: it answers, and has no such name
        return True
    if answer.status != HTTPStatus.OK:
        return False
    try:
        named = msgspec.json.decode(answer.body, type=_ClusterName).name
    except msgspec.MsgspecError:
        return False
    return home is None or may_be_one_cluster(home, Identity(node, named))


class _ClusterName(msgspec.Struct):
    name: str = ""


def _is_here(endpoint: Endpoint) -> bool:
    """Tell whether an address leads to this machine."""
    try:
        addresses = resolve(endpoint.host, endpoint.port, _RESOLVING_S)
    except OSError:
        return False
    return any(ip_address(str(address[0]).partition("%")[0]).is_loopback for _, address in addresses)
