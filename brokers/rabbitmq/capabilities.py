"""Derives a broker's capabilities from its version, listeners and settings."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnreachableError
from brokers.rabbitmq.hosting import describe_how_to_enable_prometheus
from brokers.rabbitmq.identity import NOBODY, Identity, can_be_same_cluster
from brokers.rabbitmq.management.structs import Node, Overview
from brokers.rabbitmq.node_addresses import get_management_urls, get_prometheus_urls
from brokers.rabbitmq.prometheus.client import build_other_broker_error
from brokers.rabbitmq.versions import parse_major_minor_version, parse_version_numbers

OLDEST, NEWEST = (3, 10), (4, 3)
ENTER_NODE_URLS = "If the nodes are reachable at other URLs, enter each node's Prometheus URL in the broker settings."


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The features that a broker supports, and the URLs of its nodes.

    - `addresses` maps each node name to its possible Prometheus URLs, most likely first. URLs of an unknown node are
      listed under "".
    - `managements` maps each node name to its management API URLs.
    - `identity` identifies the node that answered Warren's request.
    - `members` holds the names of the nodes that have a listener. It is empty if they are unknown.
    """

    product: str
    version: str
    release: tuple[int, ...]
    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    managements: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    identity: Identity = NOBODY
    members: frozenset[str] = frozenset()
    # Whether Prometheus has per-queue and per-exchange counters. This requires 4.0 or later on every node.
    counters_exposed: bool = False
    # Whether Prometheus label values are escaped correctly. Older versions write names unescaped (measured on 3.10).
    escapes_labels: bool = True
    # False if the management rates mode is `none`, which also disables the Prometheus message counters.
    counts: bool = True
    # False if management statistics are disabled. Prometheus counters still work (measured on 4.0).
    statistics: bool = True
    remarks: tuple[str, ...] = ()
    # Whether the user entered the Prometheus URLs.
    has_entered_urls: bool = False


def detect_capabilities(overview: Overview, endpoint: Endpoint, nodes: Iterable[Node] | None = None) -> Capabilities:
    """Derive a broker's capabilities from its `/api/overview` response and its nodes, if known."""
    product, version = _get_product_and_version(overview)
    release = parse_major_minor_version(version) if product == "RabbitMQ" else ()
    members = frozenset(listener.node for listener in overview.listeners or () if listener.node)
    # During a rolling upgrade, some nodes are older. Feature flags don't reveal this, because they stay disabled until
    # someone enables them.
    upgraded = all(parse_major_minor_version(node.version) >= (4, 0) for node in nodes or () if node.version)
    return Capabilities(
        product=product,
        version=version,
        release=release,
        addresses=get_prometheus_urls(overview, endpoint),
        managements=get_management_urls(overview, endpoint),
        identity=Identity(overview.node or "", overview.cluster_name or ""),
        members=members,
        counters_exposed=release >= (4, 0) and upgraded,
        escapes_labels=_has_prometheus_label_escaping(version) if release else False,
        counts=overview.rates_mode != "none",
        statistics=not overview.disable_stats,
        remarks=tuple(_list_compatibility_warnings(product, version, release, overview)),
        has_entered_urls=bool(endpoint.prometheus_urls),
    )


def _has_prometheus_label_escaping(version: str) -> bool:
    """Escaping was added in RabbitMQ 3.11.28 and 3.12.11."""
    numbers = parse_version_numbers(version)
    if len(numbers) == 2:
        return numbers >= (3, 11)
    return (3, 11, 28) <= numbers < (3, 12) or numbers >= (3, 12, 11)


def explain_missing_prometheus_listener(overview: Overview, provider: str = "") -> tuple[str, str]:
    """Return the reason that no Prometheus listener is known, and a suggested fix."""
    enter = "Enter each node's Prometheus URL in the broker settings."
    if overview.disable_stats:
        return "The broker has statistics disabled, so it does not report its Prometheus port.", enter
    if overview.listeners is None:
        return (
            "Only users with the monitoring tag can list the broker's listeners.",
            "Add the tag or enter the Prometheus URLs. Shared hosting plans offer neither.",
        )
    return (
        "The broker has no Prometheus endpoint.",
        describe_how_to_enable_prometheus(provider),
    )


# Errors that may be temporary, because the node was unreachable or overloaded.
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


def reject_responses_from_other_brokers(
    answers: Answers, home: Identity, members: Collection[str]
) -> dict[str, Identity | BrokerError]:
    """Return a copy of `answers` in which responses from the wrong broker are replaced by errors.

    A Prometheus URL can reach the wrong broker if two brokers on one machine are configured with the same port.
    """
    checked = dict(answers)
    for address, answer in answers.items():
        if isinstance(answer, Identity) and _is_other_broker(answer, home, members):
            checked[address] = build_other_broker_error(address, answer)
    return checked


def _is_other_broker(identity: Identity, home: Identity, members: Collection[str]) -> bool:
    return not can_be_same_cluster(home, identity) or bool(members and identity.node not in members)


def choose_prometheus_urls(
    addresses: Mapping[str, tuple[str, ...]], answers: Answers
) -> tuple[dict[str, str], dict[str, BrokerError]]:
    """Choose a Prometheus URL for each node, and return (URLs by node name, errors by node name).

    A node that is temporarily unreachable still gets its most likely URL, because it may soon be back. However, if all
    nodes are unreachable, no URLs are returned.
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
            # An error response is more informative than no response.
            failed[node] = next((error for error in errors if error.kind not in _FOR_A_WHILE), errors[0])
            if node and failed[node].kind is ErrorKind.DNS:
                # The host comes from the node's name, so there is no spelling to check.
                failed[node] = UnreachableError(ErrorKind.DNS, failed[node].detail, ENTER_NODE_URLS)
    if reached:
        reached |= {node: addresses[node][0] for node, error in failed.items() if node and error.kind in _FOR_A_WHILE}
    return reached, failed


def _get_product_and_version(overview: Overview) -> tuple[str, str]:
    if overview.lavinmq_version:
        return "LavinMQ", overview.lavinmq_version
    return "RabbitMQ", overview.rabbitmq_version or ""


def _list_compatibility_warnings(
    product: str, version: str, release: tuple[int, ...], overview: Overview
) -> Iterable[str]:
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
