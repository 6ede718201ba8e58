"""A client for one node's Prometheus endpoint (the rabbitmq_prometheus plugin).

The client checks that each response comes from the expected node. Otherwise, a URL that points to a load balancer could
mix up the metrics of different nodes.
"""

import math
import secrets
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import KW_ONLY, dataclass, replace
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from brokers.rabbitmq.endpoint import format_host_port
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError, quote_name, truncate_as_single_line
from brokers.rabbitmq.hosting import describe_how_to_enable_prometheus, detect_hosting_provider
from brokers.rabbitmq.http.client import BrokerResponse, Client, RequestStats
from brokers.rabbitmq.http.response_errors import describe_unexpected_response
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.identity import NOBODY, Identity, can_be_same_cluster
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.exposition import Samples
from brokers.rabbitmq.prometheus.incremental_parser import ParsersByUrl

_IDENTITY = "rabbitmq_identity_info"
# A metric family that no version has, so the response holds only the node's identity (1.2 kB in 1 ms, measured).
_NO_FAMILY = "identity"
# The maximum number of URLs to try: enough for 80 nodes with three candidates each. A server could report any number.
_MOST = 240
_AUTH_ATTEMPTS = "rabbitmq_detailed_auth_attempts_total"
ENTER_OWN_URL = (
    "Enter this broker's Prometheus URL, or give each broker on the machine its own port (prometheus.tcp.port)."
)


@dataclass(eq=False, repr=False)
class Prometheus:
    """A client for one node's Prometheus endpoint. Every method can raise BrokerError.

    - `address` is the endpoint's URL, with or without `/metrics`.
    - `node` is the expected node name. If it is set, a response from another node raises an error.
    - `home` identifies the expected cluster, and is checked in the same way.
    - `measured` is called with the duration and size of each request.
    - `packed` enables gzip, which shrinks a 4 MB response to 0.18 MB but adds about 35 ms on RabbitMQ 4.3.
    - `bodies` caches previous responses to speed up parsing. Pass the same object for every poll.
    """

    client: Client
    address: str
    _: KW_ONLY
    node: str = ""
    home: Identity = NOBODY
    limits: Limits | None = None
    measured: Callable[[RequestStats], None] | None = None
    packed: bool = True
    bodies: ParsersByUrl | None = None

    def __post_init__(self) -> None:
        self.url = build_metrics_url(self.address)

    def __repr__(self) -> str:
        return f"Prometheus({self.url!r}, node={self.node!r})"

    def fetch_identity(self) -> Identity:
        """Return the node name and cluster of the node at this URL, without fetching other metrics."""
        return self._scrape("/detailed", [_NO_FAMILY], ())[0]

    def fetch_http_auth_attempts(self) -> int:
        """Return the number of HTTP requests that the node has authenticated or refused so far."""
        metrics = self._scrape("/detailed", ["auth_attempt_metrics"], [_AUTH_ATTEMPTS], uncached=True)[1]
        samples = zip(*metrics.get(_AUTH_ATTEMPTS, ((), ())), strict=True)
        return sum(int(count) for labels, count in samples if b'protocol="http"' in labels and math.isfinite(count))

    def fetch_metrics(self, names: Collection[str]) -> dict[str, Samples]:
        """Fetch `/metrics`, which has node-level metrics and global counters, and return the requested ones."""
        return self._scrape("", (), names)[1]

    def fetch_detailed_metrics(self, families: Iterable[str], names: Collection[str]) -> dict[str, Samples]:
        """Return the named per-object metrics from `/metrics/detailed`. `families` are RabbitMQ's metric groups."""
        return self._scrape("/detailed", families, names)[1]

    def _scrape(
        self, path: str, families: Iterable[str], names: Collection[str], *, uncached: bool = False
    ) -> tuple[Identity, dict[str, Samples]]:
        query = urlencode([("family", family) for family in families])
        url = f"{self.url}{path}{'?' if query else ''}{query}"
        # RabbitMQ ignores the parameter, which bypasses a caching proxy.
        nonce = f"&nonce={secrets.token_hex(8)}" if uncached else ""
        answer = self.client.get(url + nonce, accept="text/plain", limits=self.limits, packed=self.packed)
        if self.measured is not None:
            what = url.removeprefix(self.url.removesuffix("/metrics"))
            self.measured(RequestStats(what, answer.seconds, answer.body_size, answer.wire_bytes))
        read = self.bodies.get_parser(url).parse_samples if self.bodies is not None else exposition.parse_samples
        metrics = _parse_response(answer, {*names, _IDENTITY}, self.client, read)
        identity = _parse_identity(answer, metrics.pop(_IDENTITY, None))
        if self.node and identity.node != self.node:
            raise ResponseError(
                ErrorKind.WRONG_NODE,
                f"{format_host_port(url)} returned metrics for node {quote_name(identity.node)} instead of "
                f"{quote_name(self.node)}.",
                "Enter each node's own Prometheus URL, not a load balancer's.",
                status=answer.status,
            )
        if not can_be_same_cluster(self.home, identity):
            raise build_other_broker_error(url, identity)
        return identity, metrics


def build_other_broker_error(address: str, identity: Identity) -> ResponseError:
    who = f"node {quote_name(identity.node)}" + (
        f", cluster {quote_name(identity.cluster)}" if identity.cluster else ""
    )
    return ResponseError(
        ErrorKind.WRONG_CLUSTER,
        f"{format_host_port(address)} is the Prometheus endpoint of another broker ({who}).",
        ENTER_OWN_URL,
    )


def build_load_balancer_error(address: str) -> ResponseError:
    return ResponseError(
        ErrorKind.WRONG_NODE,
        f"Different nodes respond at the Prometheus URL {format_host_port(address)}. It may be a load balancer.",
        "Enter each node's own Prometheus URL.",
    )


def build_metrics_url(address: str) -> str:
    """Append `/metrics` to a Prometheus URL, unless the URL already has a path."""
    address = address.rstrip("/")
    return address if urlsplit(address).path else f"{address}/metrics"


def _list_candidate_urls(address: str) -> tuple[str, ...]:
    """Return the metrics URLs to try for a configured Prometheus URL.

    A path such as `/rabbit` is ambiguous. It could be a proxy's prefix, so `/rabbit/metrics` is tried first. It could
    also be a custom `prometheus.path`, so `/rabbit` is tried next.
    """
    url = build_metrics_url(address)
    return (url,) if url.endswith("/metrics") else (f"{url}/metrics", url)


def identify_nodes(
    client: Client, addresses: Iterable[str], limits: Limits, measured: Callable[[RequestStats], None] | None = None
) -> dict[str, Identity | BrokerError]:
    """Query each Prometheus URL, and return the identity of its node or the error that occurred.

    The URLs are queried in parallel, so the `measured` callback is called from worker threads. `limits` applies to each
    request. Only the first 240 URLs are queried.
    """
    distinct = list(dict.fromkeys(addresses))[:_MOST]
    if not distinct:
        return {}

    def identify_node(address: str) -> Identity | BrokerError:
        answer: Identity | BrokerError = NOBODY
        for url in _list_candidate_urls(address):
            try:
                answer = Prometheus(client, url, limits=limits, measured=measured).fetch_identity()
            except BrokerError as error:
                answer = error
                if isinstance(error, ResponseError):
                    continue  # the server responded, so try the other candidate URL
            else:
                answer = answer if url == build_metrics_url(address) else replace(answer, url=url)
            break
        return answer

    with ThreadPoolExecutor(len(distinct), thread_name_prefix="locate") as pool:
        return dict(zip(distinct, pool.map(identify_node, distinct), strict=True))


def _parse_response(
    answer: BrokerResponse,
    names: Collection[str],
    client: Client,
    read: Callable[[bytes, Collection[str]], dict[str, Samples]],
) -> dict[str, Samples]:
    where, endpoint = format_host_port(answer.url), client.endpoint
    if answer.status == HTTPStatus.NOT_FOUND:
        raise ResponseError(
            ErrorKind.PLUGIN_OFF,
            f"{where} is reachable, but there is no Prometheus endpoint at {answer.url.partition('?')[0]} (404).",
            f"If prometheus.path or a proxy changes the path, enter the full URL. {_describe_plugin_remedy(answer)}",
            status=answer.status,
        )
    if answer.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        raise ResponseError(
            ErrorKind.FORBIDDEN,
            f"{where} denied access to its Prometheus endpoint {_describe_credentials(client, answer.url)} (HTTP "
            f"{answer.status}).",
            "Enter the Prometheus username and password in the broker settings. Warren sends the monitoring user's "
            "credentials only to the endpoints of Amazon MQ and CloudAMQP.",
            status=answer.status,
        )
    if answer.status != HTTPStatus.OK:
        raise ResponseError(
            ErrorKind.SERVER_ERROR if answer.status >= 500 else ErrorKind.REFUSED_REQUEST,
            f"The Prometheus endpoint at {where} returned HTTP {answer.status}.",
            "Check the node's log.",
            status=answer.status,
        )
    if answer.body.lstrip()[:1] in {b"<", b"{", b""} or "html" in answer.content_type:
        raise _build_wrong_endpoint_error(answer, describe_unexpected_response(answer, endpoint))
    try:
        return read(answer.body, names)
    except exposition.TruncatedExpositionError:
        raise ResponseError(
            ErrorKind.TRUNCATED,
            f"The Prometheus response from {where} was cut off after {answer.body_size:,} bytes.",
            "Check whether a proxy is truncating responses or the node is restarting.",
            status=answer.status,
        ) from None


def _describe_plugin_remedy(answer: BrokerResponse) -> str:
    provider = detect_hosting_provider(urlsplit(answer.url).hostname or "")
    return f"The plugin may be disabled. {describe_how_to_enable_prometheus(provider)}"


def _describe_credentials(client: Client, url: str) -> str:
    if not client.sends_credentials_to(url):
        return "without credentials"
    if client.endpoint.uses_token:
        return "with the monitoring user's token"
    user = client.endpoint.username
    return f"for user {quote_name(user)} with the saved password" if user else "without credentials"


def _parse_identity(answer: BrokerResponse, samples: Samples | None) -> Identity:
    if samples is None:
        raise _build_wrong_endpoint_error(answer, "with metrics that name no RabbitMQ node")
    names = exposition.parse_labels(samples[0][0])
    return Identity(
        names.get("rabbitmq_node", ""),
        names.get("rabbitmq_cluster", ""),
        names.get("rabbitmq_cluster_permanent_id", ""),
    )


def _build_wrong_endpoint_error(answer: BrokerResponse, how: str) -> ResponseError:
    return ResponseError(
        ErrorKind.NOT_RABBITMQ,
        f"{format_host_port(answer.url)} is not a RabbitMQ Prometheus endpoint. "
        f"It responded {truncate_as_single_line(how)}.",
        f"Check the port (15692 by default). {_describe_plugin_remedy(answer)}",
        status=answer.status,
    )
