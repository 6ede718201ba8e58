"""The Prometheus endpoint of one node (plugin rabbitmq_prometheus): typed errors around the text format.

Every answer says which node gave it. It is checked, since what stands before a cluster may lead anywhere in it, and
figures of one node must not be taken for another's.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from brokers.rabbitmq import exposition
from brokers.rabbitmq.endpoint import Endpoint, address_of
from brokers.rabbitmq.errors import AnswerError, BrokerError, ErrorKind, clipped, quoted
from brokers.rabbitmq.exposition import Samples
from brokers.rabbitmq.http import Answer, Client, Limits, Measure
from brokers.rabbitmq.identity import NOBODY, Identity, may_be_one_cluster
from brokers.rabbitmq.incremental_parser import ParsersByUrl
from brokers.rabbitmq.refusals import described

_IDENTITY = "rabbitmq_identity_info"
# A family that no version has: the answer is the node's identity alone, 1.2 kB in a millisecond [measured].
_NO_FAMILY = "identity"
# A cluster of eighty nodes, each with its own name, the entered host and an address; a server may tell of any number.
_MOST = 240
_PLUGIN = "Enable the plugin: rabbitmq-plugins enable rabbitmq_prometheus"


class Prometheus:
    """One node's Prometheus endpoint at `address` (with or without `/metrics`). Every method raises BrokerError.

    With `node`, answers of any other node are refused, and with `home` those of another cluster. `measured` is called
    after each answer. `packed` lets answers be compressed: 4 MB of depths take the broker 87 ms so and 52 ms as they
    are [measured on 4.3], but 0.18 MB of line. With `bodies`, which is to be kept from tick to tick, an answer is read
    by the one before it.
    """

    def __init__(
        self,
        client: Client,
        address: str,
        *,
        node: str = "",
        home: Identity = NOBODY,
        limits: Limits | None = None,
        measured: Callable[[Measure], None] | None = None,
        packed: bool = True,
        bodies: ParsersByUrl | None = None,
    ) -> None:
        self._packed = packed
        self._bodies = bodies
        self.url = metrics_url(address)
        self.node = node
        self._home = home
        self._client = client
        self._limits = limits
        self._measured = measured

    def __repr__(self) -> str:
        return f"Prometheus({self.url!r}, node={self.node!r})"

    def identity(self) -> Identity:
        """Return which node answers, by the cheapest call there is."""
        return self._get("/detailed", [_NO_FAMILY], ())[0]

    def plain(self, names: Collection[str]) -> dict[str, Samples]:
        """Return the wanted metrics of `/metrics`: figures of the node and global counters."""
        return self._get("", (), names)[1]

    def detailed(self, families: Iterable[str], names: Collection[str]) -> dict[str, Samples]:
        """Return the wanted metrics of `/metrics/detailed`, a sample an object, of the given families only."""
        return self._get("/detailed", families, names)[1]

    def _get(self, path: str, families: Iterable[str], names: Collection[str]) -> tuple[Identity, dict[str, Samples]]:
        query = urlencode([("family", family) for family in families])
        url = f"{self.url}{path}{'?' if query else ''}{query}"
        answer = self._client.get(url, accept="text/plain", limits=self._limits, packed=self._packed)
        if self._measured is not None:
            what = url.removeprefix(self.url.removesuffix("/metrics"))
            self._measured(Measure(what, answer.seconds, answer.bytes, answer.wire_bytes))
        read = self._bodies.of(url).samples if self._bodies is not None else exposition.samples
        metrics = _read(answer, {*names, _IDENTITY}, self._client.endpoint, read)
        identity = _identity(answer, metrics.pop(_IDENTITY, None))
        if self.node and identity.node != self.node:
            raise AnswerError(
                ErrorKind.WRONG_NODE,
                f"{address_of(url)} returned metrics for node {quoted(identity.node)} instead of {quoted(self.node)}.",
                "Enter each node's own Prometheus URL, not a load balancer's.",
                status=answer.status,
            )
        if not may_be_one_cluster(self._home, identity):
            raise other_broker_error(url, identity)
        return identity, metrics


def other_broker_error(address: str, identity: Identity) -> AnswerError:
    """Return the error of an address where the Prometheus endpoint of another broker answers."""
    who = f"node {quoted(identity.node)}" + (f", cluster {quoted(identity.cluster)}" if identity.cluster else "")
    return AnswerError(
        ErrorKind.WRONG_CLUSTER,
        f"{address_of(address)} is the Prometheus endpoint of another broker ({who}).",
        "Give each broker on the machine its own port (prometheus.tcp.port), or enter this broker's Prometheus URL.",
    )


def load_balancer_error(address: str) -> AnswerError:
    """Return the error of a Prometheus address behind which several nodes answer."""
    return AnswerError(
        ErrorKind.WRONG_NODE,
        f"Different nodes respond at the Prometheus URL {address_of(address)}. It may be a load balancer.",
        "Enter each node's own Prometheus URL.",
    )


def metrics_url(address: str) -> str:
    """Return the whole URL of `/metrics` from what a person or a listener gave; an address with a path is one."""
    address = address.rstrip("/")
    return address if urlsplit(address).path else f"{address}/metrics"


def _places(address: str) -> tuple[str, ...]:
    """Return where the endpoint may be: a path may be a proxy's prefix, or RabbitMQ's setting `prometheus.path`."""
    url = metrics_url(address)
    return (url,) if url.endswith("/metrics") else (f"{url}/metrics", url)


def locate(
    client: Client, addresses: Iterable[str], limits: Limits, measured: Callable[[Measure], None] | None = None
) -> dict[str, Identity | BrokerError]:
    """Ask who answers at each address, all side by side; within the limits' total time. Of `_MOST` addresses at most.

    `measured` is called after each answer, from the thread that got it.
    """
    distinct = list(dict.fromkeys(addresses))[:_MOST]
    if not distinct:
        return {}

    def ask(address: str) -> Identity | BrokerError:
        answer: Identity | BrokerError = NOBODY
        for url in _places(address):
            try:
                answer = Prometheus(client, url, limits=limits, measured=measured).identity()
            except BrokerError as error:
                answer = error
                if isinstance(error, AnswerError):
                    continue  # something answers there, and it may do so at the other place
            else:
                answer = answer if url == metrics_url(address) else replace(answer, url=url)
            break
        return answer

    with ThreadPoolExecutor(len(distinct), thread_name_prefix="locate") as pool:
        return dict(zip(distinct, pool.map(ask, distinct), strict=True))


def _read(
    answer: Answer,
    names: Collection[str],
    endpoint: Endpoint,
    read: Callable[[bytes, Collection[str]], dict[str, Samples]],
) -> dict[str, Samples]:
    where = address_of(answer.url)
    if answer.status == HTTPStatus.NOT_FOUND:
        raise AnswerError(
            ErrorKind.PLUGIN_OFF,
            f"{where} is reachable, but there is no Prometheus endpoint at {answer.url.partition('?')[0]} (404).",
            f"{_PLUGIN}. If prometheus.path or a proxy changes the path, enter the full URL.",
            status=answer.status,
        )
    if answer.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        raise AnswerError(
            ErrorKind.FORBIDDEN,
            f"{where} denied access to its Prometheus endpoint {_who(endpoint)} (HTTP {answer.status}).",
            "Enter the Prometheus username and password in the broker settings. Warren never sends management "
            "API credentials to Prometheus endpoints.",
            status=answer.status,
        )
    if answer.status != HTTPStatus.OK:
        raise AnswerError(
            ErrorKind.SERVER_ERROR if answer.status >= 500 else ErrorKind.REFUSED_REQUEST,
            f"The Prometheus endpoint at {where} returned HTTP {answer.status}.",
            "Check the node's log.",
            status=answer.status,
        )
    if answer.body.lstrip()[:1] in {b"<", b"{", b""} or "html" in answer.content_type:
        raise _not_rabbitmq(answer, described(answer, endpoint))
    try:
        return read(answer.body, names)
    except exposition.TruncatedExpositionError:
        raise AnswerError(
            ErrorKind.TRUNCATED,
            f"The Prometheus response from {where} was cut off after {answer.bytes:,} bytes.",
            "Check whether a proxy is truncating responses or the node is restarting.",
            status=answer.status,
        ) from None


def _who(endpoint: Endpoint) -> str:
    user = endpoint.prometheus_username
    return f"for user {quoted(user)} with the saved password" if user else "without credentials"


def _identity(answer: Answer, samples: Samples | None) -> Identity:
    if samples is None:
        raise _not_rabbitmq(answer, "with metrics that name no RabbitMQ node")
    names = exposition.labels(samples[0][0])
    return Identity(
        names.get("rabbitmq_node", ""),
        names.get("rabbitmq_cluster", ""),
        names.get("rabbitmq_cluster_permanent_id", ""),
    )


def _not_rabbitmq(answer: Answer, how: str) -> AnswerError:
    return AnswerError(
        ErrorKind.NOT_RABBITMQ,
        f"{address_of(answer.url)} is not a RabbitMQ Prometheus endpoint. It responded {clipped(how)}.",
        f"Check the port (15692 by default). {_PLUGIN}",
        status=answer.status,
    )
