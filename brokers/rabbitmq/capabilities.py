"""From versions, listeners and settings to what a broker can be asked, and what can't and why. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.identity import NOBODY, Identity, may_be_one_cluster
from brokers.rabbitmq.node_addresses import management_addresses, prometheus_addresses
from brokers.rabbitmq.prometheus import other_broker_error
from brokers.rabbitmq.structs import Node, Overview

OLDEST, NEWEST = (3, 10), (4, 3)


@dataclass(frozen=True, slots=True)
class Capabilities:
    """What a broker can be asked.

    `addresses` has, for each node with a Prometheus listener, the addresses at which it may be reached, the likeliest
    first; under "" those that a person entered, whose nodes are not known yet. `managements` has the addresses of each
    node's management API. `identity` is that of the node that answered, `members` are the cluster's nodes that listen
    anywhere; empty: not told.
    """

    product: str
    version: str
    release: tuple[int, ...]
    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    managements: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    identity: Identity = NOBODY
    members: frozenset[str] = frozenset()
    # Prometheus counts per queue and exchange: since 4.0, and only once the whole cluster is that new.
    counters_exposed: bool = False
    # Label values are escaped as the format wants it: since 3.11 [3.10 writes names as they are, measured].
    escapes_labels: bool = True
    # False: the broker was set to count no messages (management's rates mode none), and Prometheus counts none either.
    counts: bool = True
    # False: it was set to keep no statistics for the management API. Prometheus counts all the same [measured on 4.0].
    statistics: bool = True
    remarks: tuple[str, ...] = ()


def capabilities(overview: Overview, endpoint: Endpoint, nodes: Iterable[Node] | None = None) -> Capabilities:
    """Return what a broker can be asked, from what it says of itself. `nodes` None: they are not known."""
    product, version = _product(overview)
    release = release_of(version) if product == "RabbitMQ" else ()
    members = frozenset(listener.node for listener in overview.listeners or () if listener.node)
    # While a cluster is upgraded, some nodes are older. Feature flags don't tell: they stay off until somebody enables
    # them.
    upgraded = all(release_of(node.version) >= (4, 0) for node in nodes or () if node.version)
    return Capabilities(
        product=product,
        version=version,
        release=release,
        addresses=prometheus_addresses(overview, endpoint),
        managements=management_addresses(overview, endpoint),
        identity=Identity(overview.node or "", overview.cluster_name or ""),
        members=members,
        counters_exposed=release >= (4, 0) and upgraded,
        escapes_labels=_escapes(version) if release else False,
        counts=overview.rates_mode != "none",
        statistics=not overview.disable_stats,
        remarks=tuple(_remarks(product, version, release, overview)),
    )


def _escapes(version: str) -> bool:
    """Tell whether names are escaped in labels: since 3.11.28 and 3.12.11."""
    match = re.match(r"(\d{1,4})\.(\d{1,4})(?:\.(\d{1,4}))?", version)
    numbers = tuple(int(part or 9999) for part in match.groups()) if match else ()
    return (3, 11, 28) <= numbers < (3, 12) or numbers >= (3, 12, 11)


def no_listener_reason(overview: Overview) -> tuple[str, str]:
    """Return why no Prometheus listener is known, and what to do."""
    enter = "Enter each node's Prometheus URL in the broker settings."
    if overview.disable_stats:
        return "The broker has statistics disabled, so it does not report its Prometheus port.", enter
    if overview.listeners is None:
        return (
            "Only users with the monitoring tag can list the broker's listeners.",
            f"Give the user that tag. {enter}",
        )
    return (
        "The broker has no Prometheus endpoint.",
        "Enable the plugin on every node: rabbitmq-plugins enable rabbitmq_prometheus",
    )


# Nobody was there, or had the time to answer: that may be so for a while.
_FOR_A_WHILE = frozenset(
    {
        ErrorKind.DNS,
        ErrorKind.REFUSED,
        ErrorKind.NO_ROUTE,
        ErrorKind.CONNECT_TIMEOUT,
        ErrorKind.RESET,
        ErrorKind.TOO_SLOW,
        ErrorKind.TRUNCATED,
        ErrorKind.SERVER_ERROR,
    }
)
Answers = Mapping[str, Identity | BrokerError]


def of_one_broker(answers: Answers, home: Identity, members: Collection[str]) -> dict[str, Identity | BrokerError]:
    """Return the answers with an error where the Prometheus endpoint of another broker answered.

    Two brokers on one machine may both be set to the same port: the first one has it.
    """
    checked = dict(answers)
    for address, answer in answers.items():
        if isinstance(answer, Identity) and _is_stranger(answer, home, members):
            checked[address] = other_broker_error(address, answer)
    return checked


def _is_stranger(identity: Identity, home: Identity, members: Collection[str]) -> bool:
    return not may_be_one_cluster(home, identity) or bool(members and identity.node not in members)


def reach_nodes(
    addresses: Mapping[str, tuple[str, ...]], answers: Answers
) -> tuple[dict[str, str], dict[str, BrokerError]]:
    """Return each node's Prometheus address, and why a node can't be reached by any; `addresses` as in Capabilities.

    A node where nobody answers now keeps its likeliest address as long as another node is reached: it is down, and will
    be back. Where none is, the broker's Prometheus is out of reach from here.
    """
    reached: dict[str, str] = {}
    for address in (url for urls in addresses.values() for url in urls):
        answer = answers.get(address)
        if isinstance(answer, Identity) and answer.node:
            reached.setdefault(answer.node, answer.url or address)
    failed: dict[str, BrokerError] = {}
    for node, urls in addresses.items():
        if node in reached or (not node and any(isinstance(answers.get(url), Identity) for url in urls)):
            continue
        errors = [answer for answer in (answers.get(address) for address in urls) if isinstance(answer, BrokerError)]
        if errors:
            # Who answered tells more than who did not.
            failed[node] = next((error for error in errors if error.kind not in _FOR_A_WHILE), errors[0])
    if reached:
        reached |= {node: addresses[node][0] for node, error in failed.items() if node and error.kind in _FOR_A_WHILE}
    return reached, failed


@lru_cache(maxsize=256)
def release_of(version: str) -> tuple[int, ...]:
    """Return (4, 3) of "4.3.6", "4.3.0-rc.1" and the like; () where that is no version."""
    match = re.match(r"(\d{1,4})\.(\d{1,4})", version)
    return (int(match[1]), int(match[2])) if match else ()


def _product(overview: Overview) -> tuple[str, str]:
    if overview.lavinmq_version:
        return "LavinMQ", overview.lavinmq_version
    return "RabbitMQ", overview.rabbitmq_version or ""


def _remarks(product: str, version: str, release: tuple[int, ...], overview: Overview) -> Iterable[str]:
    if product != "RabbitMQ":
        yield (
            f"{product} implements only part of the RabbitMQ API. Metrics that it does not report are shown as unknown."
        )
    elif not release:
        yield "The broker does not report its version, so version-specific features are disabled."
    elif release < OLDEST:
        yield f"RabbitMQ {version} is older than 3.10, the oldest version that Warren is tested with."
    elif release > NEWEST:
        yield f"RabbitMQ {version} is newer than 4.3, the newest version that Warren is tested with."
    if overview.rates_mode == "none":
        yield "Message rates are disabled in the management API (management.rates_mode = none)."
    if overview.disable_stats:
        yield (
            "Management API statistics are disabled (management_agent.disable_metrics_collector = true). "
            "Metrics that depend on them are unknown."
        )
