"""Works out the likely URLs of each cluster node from the listeners in `GET /api/overview`."""

import re
from collections.abc import Mapping
from ipaddress import ip_address
from urllib.parse import urlsplit

from brokers.rabbitmq.endpoint import Endpoint, bracket_ipv6
from brokers.rabbitmq.hosting import AMAZON_MQ, CLOUDAMQP, detect_hosting_provider
from brokers.rabbitmq.management.structs import Listener, Overview
from brokers.rabbitmq.prometheus.hosted_metrics import AMAZON_SINCE, list_amazon_urls, list_cloudamqp_urls
from brokers.rabbitmq.versions import parse_version_numbers

# The description of the management API in a node's list of web contexts.
_MANAGEMENT = "RabbitMQ Management"
_PROMETHEUS = {"http/prometheus": "http", "https/prometheus": "https"}


def get_prometheus_urls(overview: Overview, endpoint: Endpoint) -> dict[str, tuple[str, ...]]:
    """Return the possible Prometheus URLs of each node, most likely first, keyed by node name.

    If the endpoint has manually configured URLs, return those instead. They are listed under the key "", because it
    isn't known yet which nodes they belong to. The same goes for Amazon MQ's URLs.
    """
    if endpoint.prometheus_urls:
        return {"": endpoint.prometheus_urls}
    listeners = [
        listener for listener in overview.listeners or () if listener.protocol in _PROMETHEUS and listener.port
    ]
    provider = detect_hosting_provider(endpoint.host)
    nodes = {listener.node for listener in overview.listeners or ()}
    if provider == AMAZON_MQ:
        is_offered = parse_version_numbers(overview.rabbitmq_version or "") >= AMAZON_SINCE
        return {"": list_amazon_urls(endpoint, len(nodes))} if is_offered and nodes else {}
    several = len({listener.node for listener in listeners}) > 1
    by_node: dict[str, list[str]] = {}
    if provider == CLOUDAMQP:
        by_node = {listener.node: list_cloudamqp_urls(endpoint, listener.node, nodes) for listener in listeners}
    for listener in listeners:
        own = get_listener_hosts(listener, endpoint.host)
        # In a cluster, try the node's own name first, because the configured host is just one node or a load balancer.
        first = several and not is_loopback(endpoint.host)
        hosts = [*own[:1], endpoint.host, *own[1:]] if first else [endpoint.host, *own]
        by_node.setdefault(listener.node, []).extend(
            _build_listener_urls(_PROMETHEUS[listener.protocol], hosts, listener)
        )
    return _deduplicate_urls(by_node)


def get_management_urls(overview: Overview, endpoint: Endpoint) -> dict[str, tuple[str, ...]]:
    """Return each node's possible management API URLs, most likely first.

    Requests to these URLs carry the password. For safety, the URLs only use hosts that the node itself reports, and the
    same scheme as the configured management URL.
    """
    by_node: dict[str, list[str]] = {}
    for listener in overview.listeners or ():
        if listener.protocol != endpoint.scheme or not listener.port:
            continue
        path = _get_path_prefix(overview, listener.node)
        urls = _build_listener_urls(endpoint.scheme, get_listener_hosts(listener, endpoint.host), listener)
        by_node.setdefault(listener.node, []).extend(url + path for url in urls)
    return _deduplicate_urls(by_node)


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback address or localhost, without resolving it."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")


def get_listener_hosts(listener: Listener, entered: str) -> list[str]:
    """Return the hosts at which a listener may be reachable, based on its node name and bind address.

    Loopback hosts such as localhost are left out, unless `entered` (the host in the broker's configured URL) is a
    loopback host too.
    """
    own = [listener.node.partition("@")[2], listener.ip_address or ""]
    here = is_loopback(entered)
    return [
        host
        for host in own
        if _is_valid_host(host) and not _is_wildcard_address(host) and (here or not is_loopback(host))
    ]


def _get_path_prefix(overview: Overview, node: str) -> str:
    """Return the path prefix of a node's management API, or "". If the overview lacks the node, use another's."""
    served = [context for context in overview.contexts or () if context.description == _MANAGEMENT]
    served.sort(key=lambda context: context.node != node)
    path = (served[0].path or "").rstrip("/") if served else ""
    return path if re.fullmatch(r"(/[\w.~-]+)+", path) else ""


def _build_listener_urls(scheme: str, hosts: list[str], listener: Listener) -> list[str]:
    return [f"{scheme}://{bracket_ipv6(host)}:{listener.port}" for host in hosts]


def _deduplicate_urls(by_node: Mapping[str, list[str]]) -> dict[str, tuple[str, ...]]:
    return {node: tuple(dict.fromkeys(urls)) for node, urls in by_node.items()}


def _is_valid_host(text: str) -> bool:
    try:
        named = urlsplit(f"http://{bracket_ipv6(text)}:1").hostname is not None
    except ValueError:
        return False
    return named and not re.search(r"[\s/?#@%\\]", text)


def _is_wildcard_address(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return False
