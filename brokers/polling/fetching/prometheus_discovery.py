"""Locates each node's Prometheus endpoint and identifies nodes that have none."""

from collections.abc import Callable, Mapping

import msgspec

from brokers.polling.fetching.capability_cache import (
    PATIENCE,
    CachedCapabilities,
    describe_disabled_plugin,
    format_error_with_remedy,
)
from brokers.rabbitmq.capabilities import Answers, choose_prometheus_urls, reject_responses_from_other_brokers
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.client import RequestStats
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.prometheus.client import build_load_balancer_error, identify_nodes
from brokers.rabbitmq.prometheus.hosted_metrics import create_prometheus_client
from brokers.rabbitmq.prometheus.verification import PrometheusVerifier
from brokers.registry.connections import BrokerClients

# Errors that indicate an overloaded endpoint rather than a missing one.
_STRUGGLING = frozenset(
    {ErrorKind.TOO_SLOW, ErrorKind.CONNECT_TIMEOUT, ErrorKind.RESET, ErrorKind.TRUNCATED, ErrorKind.SERVER_ERROR}
)
# In seconds. Discovery uses part of the poll's time.
LIMITS = Limits(connect=1.5, read=1.5, total=2.0)
# Number of extra requests, each on a new connection, to a URL that may be a load balancer.
_AGAIN = 2


def locate_prometheus_endpoints(
    clients: BrokerClients,
    cached: CachedCapabilities,
    before: CachedCapabilities | None,
    failures: int,
    now_ms: int,
    measured: Callable[[RequestStats], None],
) -> CachedCapabilities:
    """Find each node's Prometheus URL, and return the updated capabilities.

    Raises BrokerError if the broker seems too overloaded to identify or verify the endpoints.
    """
    addresses = {
        node: tuple(address for address in several if address not in cached.unfit)
        for node, several in cached.addresses.items()
    }
    candidates = [address for several in addresses.values() for address in several]
    answers: Answers = identify_nodes(clients.prometheus, candidates, LIMITS, measured)
    if len(cached.members) > 1:
        shared = _find_possible_load_balancer_urls(addresses)
        answers = {**answers, **_detect_load_balancers(clients, shared, answers, measured)}
    unfit = cached.unfit | {
        address: format_error_with_remedy(error)
        for address, error in answers.items()
        if isinstance(error, BrokerError) and error.kind is ErrorKind.WRONG_NODE
    }
    answers = reject_responses_from_other_brokers(answers, Identity(cached.home, cached.cluster), cached.members)
    management = Management(clients.endpoint, client=clients.management, measured=measured)
    verified = PrometheusVerifier(management, clients.prometheus, cached.home).verify_endpoints(
        answers, before.cluster_id if before is not None else ""
    )
    unverified = [
        error
        for url, error in verified.answers.items()
        if isinstance(answers[url], Identity) and isinstance(error, BrokerError) and error.kind in _STRUGGLING
    ]
    answers = verified.answers
    reached, failed = choose_prometheus_urls(addresses, answers)
    confirmed = {answer.node for answer in answers.values() if isinstance(answer, Identity)}
    misses = 0
    if not reached:
        misses = before.misses if before is not None else failures
        previous = before.prometheus if before is not None else None
        if not unverified:
            reached = _guess_prometheus_urls(addresses, failed, previous, min(failures, misses))
        elif previous != {} and failures < PATIENCE:
            # Falling back at once would add load to a management API that is already failing.
            raise unverified[0]
        misses += 1
    unexposed = _find_nodes_without_prometheus(cached, reached, failed, confirmed) if reached else {}
    exposed = {node: address for node, address in reached.items() if node not in unexposed}
    return msgspec.structs.replace(
        cached,
        prometheus=exposed,
        prometheus_missing="" if exposed else _explain_missing_prometheus(cached, failed, unfit, unexposed),
        whole=not failed and not unexposed,
        misses=misses,
        located_ms=now_ms,
        cluster_id=verified.cluster_id,
        verified_ms=now_ms,
        unfit=unfit,
        unexposed=unexposed,
        silent={},
    )


def _find_possible_load_balancer_urls(addresses: Mapping[str, tuple[str, ...]]) -> list[str]:
    """Return the URLs that are not tied to a single node and could belong to a load balancer."""
    everywhere = [address for several in addresses.values() for address in set(several)]
    return [
        address
        for address in dict.fromkeys(everywhere)
        if everywhere.count(address) > 1 or address in addresses.get("", ())
    ]


def _detect_load_balancers(
    clients: BrokerClients, shared: list[str], answers: Answers, measured: Callable[[RequestStats], None]
) -> dict[str, BrokerError]:
    """Request each URL again, and return an error for those at which a different node responds."""
    first = {address: answer.node for address in shared if isinstance(answer := answers.get(address), Identity)}
    errors: dict[str, BrokerError] = {}
    for _ in range(_AGAIN if first else 0):
        # Use a new connection, because a load balancer may pin a connection to one node.
        with create_prometheus_client(clients.entered, LIMITS) as client:
            again = identify_nodes(client, first.keys() - errors.keys(), LIMITS, measured)
        errors |= {
            address: build_load_balancer_error(address)
            for address, answer in again.items()
            if isinstance(answer, Identity) and answer.node != first[address]
        }
    return errors


def _find_nodes_without_prometheus(
    cached: CachedCapabilities, reached: Mapping[str, str], failed: Mapping[str, BrokerError], confirmed: set[str]
) -> dict[str, str]:
    """Return the reason for each node without a usable endpoint. A node stays listed until its endpoint responds."""
    reasons = {node: why for node, why in cached.unexposed.items() if node in cached.members and node not in confirmed}
    for node in cached.members:
        if node in reached or node in reasons:
            continue
        if node in failed:
            reasons[node] = format_error_with_remedy(failed[node])
        elif "" in cached.addresses:
            reasons[node] = f"No Prometheus URL reaches {node}. If the node has another URL, add it in the settings."
        else:
            reasons[node] = describe_disabled_plugin(node, cached.entered)
    return reasons


def _guess_prometheus_urls(
    addresses: Mapping[str, tuple[str, ...]],
    failed: Mapping[str, BrokerError],
    previous: Mapping[str, str] | None,
    failures: int,
) -> dict[str, str]:
    """Guess each node's Prometheus URL when the endpoints seem too overloaded to respond.

    Without a guess, polling would fall back to the management API and add even more load. URLs that worked before
    (`previous`) are reused if there are any.

    Return an empty dict if overload is unlikely or `PATIENCE` polls have already failed. Raises BrokerError if a
    configured URL can't be matched to a node.
    """
    struggling = [error for error in failed.values() if error.kind in _STRUGGLING]
    # A port blocked by a firewall looks the same as one that is too busy to accept connections.
    if previous is None:
        struggling = [error for error in struggling if error.kind is not ErrorKind.CONNECT_TIMEOUT]
    if not struggling or failures >= PATIENCE or previous == {}:
        return {}
    if previous:
        return dict(previous)
    likeliest = {node: several[0] for node, several in addresses.items() if node and several}
    if not likeliest:
        raise struggling[0]
    return likeliest


def _explain_missing_prometheus(
    cached: CachedCapabilities,
    failed: Mapping[str, BrokerError],
    unfit: Mapping[str, str],
    unexposed: Mapping[str, str],
) -> str:
    reasons = [*unfit.values(), *map(format_error_with_remedy, failed.values()), *unexposed.values()]
    return next(iter(reasons), cached.prometheus_missing)
