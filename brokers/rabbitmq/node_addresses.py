"""Where the nodes of a cluster may be reached, by the listeners that its overview names. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_address
from urllib.parse import urlsplit

from brokers.rabbitmq.endpoint import Endpoint, bracketed
from brokers.rabbitmq.structs import Listener, Overview

# What a node calls its management API among the web applications that it serves.
_MANAGEMENT = "RabbitMQ Management"
_PROMETHEUS = {"http/prometheus": "http", "https/prometheus": "https"}


def prometheus_addresses(overview: Overview, endpoint: Endpoint) -> dict[str, tuple[str, ...]]:
    """Return by node the addresses at which its Prometheus endpoint may be, the likeliest first.

    Under "" stand those that a person entered, whose nodes are not known yet.
    """
    if endpoint.prometheus_urls:
        return {"": endpoint.prometheus_urls}
    listeners = [
        listener for listener in overview.listeners or () if listener.protocol in _PROMETHEUS and listener.port
    ]
    several = len({listener.node for listener in listeners}) > 1
    by_node: dict[str, list[str]] = {}
    for listener in listeners:
        own = own_hosts(listener, endpoint.host)
        # Of a cluster the node's own name comes first: the entered host is one node of several, or a balancer.
        first = several and not is_loopback(endpoint.host)
        hosts = [*own[:1], endpoint.host, *own[1:]] if first else [endpoint.host, *own]
        by_node.setdefault(listener.node, []).extend(_urls(_PROMETHEUS[listener.protocol], hosts, listener))
    return _distinct(by_node)


def management_addresses(overview: Overview, endpoint: Endpoint) -> dict[str, tuple[str, ...]]:
    """Return by node the addresses at which its management API may be, the likeliest first.

    The password goes there, so they are the node's own hosts and no other, and of the entered address's scheme.
    """
    by_node: dict[str, list[str]] = {}
    for listener in overview.listeners or ():
        if listener.protocol != endpoint.scheme or not listener.port:
            continue
        path = _path(overview, listener.node)
        urls = _urls(endpoint.scheme, own_hosts(listener, endpoint.host), listener)
        by_node.setdefault(listener.node, []).extend(url + path for url in urls)
    return _distinct(by_node)


def is_loopback(host: str) -> bool:
    """Tell whether a host, as it is written, is the machine that asks."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")


def own_hosts(listener: Listener, entered: str) -> list[str]:
    """Return the host in the node's name and the address that it listens on.

    Loopback names mean this machine only where the entered host is one.
    """
    own = [listener.node.partition("@")[2], listener.ip_address or ""]
    here = is_loopback(entered)
    return [host for host in own if _is_host(host) and not _is_wildcard(host) and (here or not is_loopback(host))]


def _path(overview: Overview, node: str) -> str:
    """Return the prefix under which a node serves its management API, empty where it has none.

    A node that tells none has the one that the others have.
    """
    served = [context for context in overview.contexts or () if context.description == _MANAGEMENT]
    served.sort(key=lambda context: context.node != node)
    path = (served[0].path or "").rstrip("/") if served else ""
    return path if re.fullmatch(r"(/[\w.~-]+)+", path) else ""


def _urls(scheme: str, hosts: list[str], listener: Listener) -> list[str]:
    return [f"{scheme}://{bracketed(host)}:{listener.port}" for host in hosts]


def _distinct(by_node: Mapping[str, list[str]]) -> dict[str, tuple[str, ...]]:
    return {node: tuple(dict.fromkeys(urls)) for node, urls in by_node.items()}


def _is_host(text: str) -> bool:
    try:
        named = urlsplit(f"http://{bracketed(text)}:1").hostname is not None
    except ValueError:
        return False
    return named and not re.search(r"[\s/?#@%\\]", text)


def _is_wildcard(host: str) -> bool:
    try:
        return ip_address(host).is_unspecified
    except ValueError:
        return False
