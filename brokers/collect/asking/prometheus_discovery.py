"""Finds out which node's Prometheus answers where, and which nodes' figures only the management API has."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from brokers.collect.asking.capability_cache import PATIENCE, CachedCapabilities, plugin_off, with_remedy
from brokers.rabbitmq.capabilities import Answers, of_one_broker, reach_nodes
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.identity import Identity
from brokers.rabbitmq.management import Measure
from brokers.rabbitmq.prometheus import load_balancer_error, locate
from brokers.registry.connections import Clients

# What a Prometheus endpoint says that is there and can't cope. It is not absent.
_STRUGGLING = frozenset(
    {ErrorKind.TOO_SLOW, ErrorKind.CONNECT_TIMEOUT, ErrorKind.RESET, ErrorKind.TRUNCATED, ErrorKind.SERVER_ERROR}
)
# Seconds; part of a tick goes to finding out who answers where.
LIMITS = Limits(connect=1.5, read=1.5, total=2.0)
# An address that may lead to several nodes is asked so many times more, each time on a new connection.
_AGAIN = 2


def locate_nodes(
    clients: Clients,
    cached: CachedCapabilities,
    before: CachedCapabilities | None,
    failures: int,
    now_ms: int,
    measured: Callable[[Measure], None],
) -> CachedCapabilities:
    """Return what is known with who answers where.

    Raises BrokerError where its Prometheus is too slow to say who it is.
    """
    addresses = {
        node: tuple(address for address in several if address not in cached.unfit)
        for node, several in cached.addresses.items()
    }
    candidates = [address for several in addresses.values() for address in several]
    answers: Answers = locate(clients.prometheus, candidates, LIMITS, measured)
    if len(cached.members) > 1:
        answers = {**answers, **_by_turns(clients, _shared(addresses), answers, measured)}
    unfit = cached.unfit | {
        address: with_remedy(error)
        for address, error in answers.items()
        if isinstance(error, BrokerError) and error.kind is ErrorKind.WRONG_NODE
    }
    answers = of_one_broker(answers, Identity(cached.home, cached.cluster), cached.members)
    reached, failed = reach_nodes(addresses, answers)
    confirmed = {answer.node for answer in answers.values() if isinstance(answer, Identity)}
    misses = 0
    if not reached:
        misses = before.misses if before is not None else failures
        previous = before.prometheus if before is not None else None
        reached = _believed(addresses, failed, previous, min(failures, misses))
        misses += 1
    unexposed = _unexposed(cached, reached, failed, confirmed) if reached else {}
    exposed = {node: address for node, address in reached.items() if node not in unexposed}
    return msgspec.structs.replace(
        cached,
        prometheus=exposed,
        prometheus_missing="" if exposed else _why_missing(cached, failed, unfit, unexposed),
        whole=not failed and not unexposed,
        misses=misses,
        located_ms=now_ms,
        unfit=unfit,
        unexposed=unexposed,
        silent={},
    )


def _shared(addresses: Mapping[str, tuple[str, ...]]) -> list[str]:
    """Return the addresses that may lead to several nodes: a balancer's, or one node's own."""
    everywhere = [address for several in addresses.values() for address in set(several)]
    return [
        address
        for address in dict.fromkeys(everywhere)
        if everywhere.count(address) > 1 or address in addresses.get("", ())
    ]


def _by_turns(
    clients: Clients, shared: list[str], answers: Answers, measured: Callable[[Measure], None]
) -> dict[str, BrokerError]:
    """Return an error for each address that led to another node when it was asked again."""
    first = {address: answer.node for address in shared if isinstance(answer := answers.get(address), Identity)}
    errors: dict[str, BrokerError] = {}
    for _ in range(_AGAIN if first else 0):
        # A balancer may keep a connection with its node.
        with Client(clients.prometheus.endpoint, LIMITS) as client:
            again = locate(client, first.keys() - errors.keys(), LIMITS, measured)
        errors |= {
            address: load_balancer_error(address)
            for address, answer in again.items()
            if isinstance(answer, Identity) and answer.node != first[address]
        }
    return errors


def _unexposed(
    cached: CachedCapabilities, reached: Mapping[str, str], failed: Mapping[str, BrokerError], confirmed: set[str]
) -> dict[str, str]:
    """Return the nodes whose Prometheus is not there for us, with the reason.

    One that did not answer for a while stays among them until it does.
    """
    reasons = {node: why for node, why in cached.unexposed.items() if node in cached.members and node not in confirmed}
    for node in cached.members:
        if node in reached or node in reasons:
            continue
        if node in failed:
            reasons[node] = with_remedy(failed[node])
        elif "" in cached.addresses:
            reasons[node] = f"No Prometheus URL is configured for {node}. Add one in the settings."
        else:
            reasons[node] = plugin_off(node)
    return reasons


def _believed(
    addresses: Mapping[str, tuple[str, ...]],
    failed: Mapping[str, BrokerError],
    previous: Mapping[str, str] | None,
    failures: int,
) -> dict[str, str]:
    """Return the nodes' addresses where none answered: those of before, or the likeliest, where one only struggles.

    A broker that has no time to answer the cheap question must not be asked the dear one for that. Where it had no
    Prometheus before, or brought nothing for `PATIENCE` ticks, there is none: {}. Raises BrokerError where an address
    that a person entered may be any node's. `previous` are those of before, None: nothing is known of before.
    """
    struggling = [error for error in failed.values() if error.kind in _STRUGGLING]
    # A port that a firewall closes looks as one that is too busy to take a connection.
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


def _why_missing(
    cached: CachedCapabilities,
    failed: Mapping[str, BrokerError],
    unfit: Mapping[str, str],
    unexposed: Mapping[str, str],
) -> str:
    """Say why no node's Prometheus can be asked, and what to do."""
    reasons = [*unfit.values(), *map(with_remedy, failed.values()), *unexposed.values()]
    return next(iter(reasons), cached.prometheus_missing)
