"""The Prometheus endpoints of hosting providers, which are behind a proxy that the broker doesn't report.

They are modeled on these pages:

- https://docs.aws.amazon.com/amazon-mq/latest/developer-guide/rabbitmq-prometheus-metrics.html
- https://www.cloudamqp.com/blog/scraping-prometheus-metrics.html
"""

import re
from collections.abc import Collection
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from brokers.rabbitmq.endpoint import Endpoint, get_url_port
from brokers.rabbitmq.hosting import AMAZON_MQ, CLOUDAMQP, detect_hosting_provider
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.session import Limits

_AMAZON_PORTS: Final = (16001, 16002, 16003)
AMAZON_SINCE: Final = (4, 2)
_AMAZON_INTERVAL_S: Final = 60
INTERVAL_ADVICE: Final = (
    f"Amazon MQ recommends at least {_AMAZON_INTERVAL_S} seconds between Prometheus scrapes. With a shorter polling "
    "interval, Warren uses the management API instead."
)
# The nodes of the CloudAMQP cluster NAME.rmq.cloudamqp.com are NAME-01.rmq.cloudamqp.com, NAME-02… and so on.
_NODE_NUMBER: Final = re.compile(r"^([^.]+)-[0-9]{2}\.")


def list_amazon_urls(endpoint: Endpoint, node_count: int) -> tuple[str, ...]:
    """Return one URL per node. Only the response shows which node a port belongs to."""
    # A cluster has three nodes, even if one is down and reports no listeners.
    ports = _AMAZON_PORTS if node_count > 1 else _AMAZON_PORTS[:1]
    return tuple(f"https://{endpoint.host}:{port}" for port in ports)


def list_cloudamqp_urls(endpoint: Endpoint, node: str, nodes: Collection[str]) -> list[str]:
    """Return a node's URL, or nothing if the node's name doesn't belong to the configured cluster."""
    if len(nodes) == 1:
        return [f"https://{endpoint.host}"]
    label = node.partition("@")[2].partition(".")[0]
    host = f"{label}.{endpoint.host.partition('.')[2]}"
    return [f"https://{host}"] if _is_same_cloudamqp_cluster(host, endpoint.host) else []


def get_shortest_scrape_interval_s(endpoint: Endpoint) -> int:
    """Return the shortest polling interval at which Warren may use Prometheus. Entered URLs have no minimum."""
    is_limited = detect_hosting_provider(endpoint.host) == AMAZON_MQ and not endpoint.prometheus_urls
    return _AMAZON_INTERVAL_S if is_limited else 0


def is_provider_endpoint(endpoint: Endpoint, url: str) -> bool:
    """Return whether a URL is a documented HTTPS endpoint on the hosted broker's own host."""
    parts, provider = urlsplit(url), detect_hosting_provider(endpoint.host)
    if parts.scheme != "https":
        return False
    host, port = parts.hostname or "", get_url_port(parts)
    if provider == AMAZON_MQ:
        return host == endpoint.host and port in _AMAZON_PORTS
    return provider == CLOUDAMQP and _is_same_cloudamqp_cluster(host, endpoint.host) and port == 443


def create_prometheus_client(endpoint: Endpoint, limits: Limits | None = None) -> Client:
    """Return the HTTP client for a broker's Prometheus endpoints.

    Unless Prometheus has its own credentials or CA certificate, the client signs in to a provider's endpoints as the
    monitoring user. Other URLs never receive that user's credentials.
    """
    if endpoint.prometheus_username or endpoint.prometheus_password or endpoint.prometheus_ca_pem:
        return Client(endpoint.with_prometheus_credentials(), limits)
    return Client(endpoint, limits, signed_in=partial(is_provider_endpoint, endpoint))


def _is_same_cloudamqp_cluster(host: str, other: str) -> bool:
    return _NODE_NUMBER.sub(r"\1.", host) == _NODE_NUMBER.sub(r"\1.", other)
