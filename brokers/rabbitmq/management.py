"""RabbitMQ's management API, as far as Warren reads it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import count
from typing import TypeVar
from urllib.parse import quote, urlencode

from brokers.rabbitmq import refusals
from brokers.rabbitmq.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.cluster import AuthAttempts, DeprecatedFeature, HealthCheck, NodeDetail
from brokers.rabbitmq.decoding import MalformedError, decode_list, decode_one
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import AnswerError, ErrorKind, NoPermissionRowError
from brokers.rabbitmq.http import Answer, Client, Limits, Measure
from brokers.rabbitmq.links import FederationLinkInfo, ShovelInfo, ShovelParameter
from brokers.rabbitmq.streams import StreamConsumer, StreamPublisher
from brokers.rabbitmq.structs import (
    ApiStruct,
    Binding,
    Consumer,
    Exchange,
    FeatureFlag,
    Node,
    Overview,
    Page,
    Policy,
    Queue,
    Vhost,
    Whoami,
)
from brokers.rabbitmq.unique_objects import unique

S = TypeVar("S", bound=ApiStruct)

# The most that the broker gives on a page (RabbitMQ's source, rabbit_mgmt_util).
PAGE_SIZE = 500
# Statuses of failures that are often over at once, and how long to wait for that.
_MOMENTARY = frozenset({500, 502, 503})
_PAUSE_S = 0.3
# Up to 4.0 an unknown address gets 406 where JSON is asked for.
NO_SUCH_ADDRESS = frozenset({404, 406})
# Names that a path can't have as a segment.
UNNAMEABLE = frozenset({".", ".."})
# Of a queue list with statistics, what a tick wants; fewer columns spare bytes, not the broker's work.
QUEUE_COLUMNS = (
    "name,vhost,type,state,node,leader,members,online,durable,auto_delete,exclusive,arguments,policy,operator_policy,"
    "effective_policy_definition,messages,messages_ready,messages_unacknowledged,consumers,delivery_limit,"
    "message_stats.publish,message_stats.deliver_get,message_stats.ack,message_stats.redeliver,"
    "message_stats.deliver,message_stats.deliver_no_ack,message_stats.get,message_stats.get_no_ack"
)
_CONSUMER_COLUMNS = "queue,consumer_tag,prefetch_count,ack_required,active,activity_status,channel_details.name"
_CHANNEL_COLUMNS = (
    "name,number,vhost,user,confirm,transactional,messages_unconfirmed,prefetch_count,consumer_count,"
    "connection_details.name,message_stats.publish,message_stats.publish_details.rate,message_stats.confirm,"
    "message_stats.return_unroutable,message_stats.drop_unroutable,messages_unacknowledged,global_prefetch_count,"
    "message_stats.ack_details.rate"
)

_CLIENT_COLUMNS = (
    "name,user_provided_name,vhost,user,node,state,protocol,ssl,ssl_protocol,peer_host,peer_port,connected_at"
)
_CLIENT_CHANNEL_COLUMNS = (
    "connection_details.name,prefetch_count,consumer_count,messages_unacknowledged,"
    "number,confirm,transactional,messages_unconfirmed,"
    "message_stats.publish_details.rate,message_stats.deliver_get_details.rate"
)


class Management:
    """The management API of one broker. Every method raises BrokerError; lists hold what the user may see.

    `measured` is called after each answer, so that a caller can sum up what it asked of the broker. Safe to use from
    several threads.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        limits: Limits | None = None,
        *,
        client: Client | None = None,
        measured: Callable[[Measure], None] | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.client = client or Client(endpoint, limits)
        self._measured = measured

    def __repr__(self) -> str:
        return f"Management({self.endpoint!r})"

    def __enter__(self) -> Management:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the pooled connections."""
        self.client.close()

    # --- the broker as a whole

    def whoami(self) -> Whoami:
        """Return the signed-in user. Needs the tag management."""
        return self._object(["whoami"], Whoami, root=True)

    def overview(self) -> Overview:
        """Return version, listeners and totals. Listeners need the tag monitoring."""
        return self._object(["overview"], Overview, root=True)

    def nodes(self) -> list[Node]:
        """Return the cluster's nodes, stopped ones too. Needs the tag monitoring."""
        return unique(self._list(["nodes"], Node, tag="monitoring"))

    def feature_flags(self) -> list[FeatureFlag]:
        """Return the feature flags. Needs the tag monitoring [3.10: administrator]."""
        return self._list(["feature-flags"], FeatureFlag, tag="monitoring")

    def deprecated_features_in_use(self) -> list[DeprecatedFeature] | None:
        """Return those that the broker knows to be in use; None before 3.13."""
        try:
            return self._list(["deprecated-features", "used"], DeprecatedFeature, tag="administrator")
        except AnswerError as error:
            if error.status not in NO_SUCH_ADDRESS:
                raise
        return None

    def node(self, name: str) -> NodeDetail:
        """Return a node with its memory by kind, for which it walks through all of its processes."""
        return self._object(["nodes", name], NodeDetail, {"memory": "true"})

    def auth_attempts(self, node: str) -> list[AuthAttempts]:
        """Return a node's sign-ins by protocol."""
        return self._list(["auth", "attempts", node], AuthAttempts, tag="monitoring")

    def health_check(self, address: str) -> HealthCheck | None:
        """Run a check on the node that answers; None where its version has no such check."""
        answer = self.get(["health", "checks", *address.split("/")])
        if answer.status in NO_SUCH_ADDRESS:
            return None
        if answer.status not in {200, 503}:
            raise refusals.refusal(answer, self.endpoint, missing_tag="monitoring")
        with refusals.decoding(answer, self.endpoint):
            return decode_one(answer.body, HealthCheck)

    def vhosts(self) -> list[Vhost]:
        """Return the vhosts: all with the tag monitoring, those with a permission row without it."""
        # One that is being deleted is listed without its name.
        return unique([vhost for vhost in self._list(["vhosts"], Vhost) if vhost.name])

    # --- definitions

    def exchanges(self, vhost: str | None = None) -> list[Exchange]:
        """Return exchanges with their statistics, of one vhost or of all that the user has a row in."""
        return unique(self._list(["exchanges", *_one_or_all(vhost)], Exchange, vhost=vhost))

    def bindings(self, vhost: str | None = None) -> list[Binding]:
        """Return bindings, default ones (source "") included."""
        return self._list(["bindings", *_one_or_all(vhost)], Binding, vhost=vhost)

    def policies(self, vhost: str | None = None) -> list[Policy]:
        """Return policies."""
        return self._list(["policies", *_one_or_all(vhost)], Policy, vhost=vhost)

    def operator_policies(self, vhost: str | None = None) -> list[Policy]:
        """Return operator policies."""
        return self._list(["operator-policies", *_one_or_all(vhost)], Policy, vhost=vhost)

    # --- queues

    def queues(self, vhost: str | None = None, *, columns: str | None = QUEUE_COLUMNS) -> list[Queue]:
        """Return queues with statistics, the dear way. `columns` None asks for every field.

        All in one answer, as definitions are: with the counters of 10,000 queues alone that takes the broker 1.2 s of
        its CPU, and 3.9 s in twenty pages [measured on 3.10].
        """
        return self._queue_list(vhost, {"columns": columns} if columns else {})

    def queue_definitions(self, vhost: str | None = None) -> list[Queue]:
        """Return queues with definition, state and place, without statistics and totals: the cheap way.

        With totals of messages (`enable_queue_totals`) it would cost twice as much on 3.10, and tell less: of streams
        neither node nor members up to 4.3, and no `exclusive` but of classic queues [measured on 3.10, 4.0 and 4.3].

        All in one answer, since the broker goes through all of them for each page anew: 10,000 queues are 0.5 s of its
        CPU in one answer of 2.9 MB, and 8.5 s in twenty pages [measured on 4.3]. An answer that would be larger than
        the client accepts is asked for page by page.
        """
        return self._queue_list(vhost, {"disable_stats": "true"})

    def queue(self, vhost: str, name: str) -> Queue:
        """Return one queue with everything, its consumers included. Raises NotFoundError."""
        return self._object(["queues", vhost, name], Queue, vhost=vhost, what=f"queue {name!r}")

    def queue_bindings(self, vhost: str, name: str) -> list[Binding]:
        """Return the bindings that lead to a queue."""
        return self._list(["queues", vhost, name, "bindings"], Binding, vhost=vhost)

    def prefetches(self) -> list[Consumer]:
        """Return the consumers of all vhosts, with what each may hold and nothing of its channel but the name."""
        return self._list(["consumers"], Consumer, {"columns": _CONSUMER_COLUMNS})

    def channels(self) -> list[ChannelInfo]:
        """Return all channels with what they published. Needs the tag monitoring for those of other users."""
        return self._list(["channels"], ChannelInfo, {"columns": _CHANNEL_COLUMNS})

    def channel(self, name: str) -> ChannelInfo:
        """Return one channel by its name (`ADDRESS -> ADDRESS (NUMBER)`), with rates over the last minute too.

        Raises NotFoundError.
        """
        over = {"msg_rates_age": "60", "msg_rates_incr": "5"}
        return self._object(["channels", name], ChannelInfo, over, what=f"channel {name!r}")

    def connections(self) -> list[ConnectionInfo]:
        """Return who is connected. Needs the tag monitoring for connections of other users."""
        return self._list(["connections"], ConnectionInfo, {"columns": _CLIENT_COLUMNS})

    def client_channels(self) -> list[ChannelInfo]:
        """Return all channels with what their clients hold, publish and get."""
        return self._list(["channels"], ChannelInfo, {"columns": _CLIENT_CHANNEL_COLUMNS})

    def connection(self, name: str) -> ConnectionInfo:
        """Return one connection by its name (`ADDRESS -> ADDRESS`). Raises NotFoundError."""
        return self._object(["connections", name], ConnectionInfo, what=f"connection {name!r}")

    def stream_consumers(self) -> list[StreamConsumer]:
        """Return the consumers of all streams that read by the stream protocol.

        Raises AnswerError where the plugin rabbitmq_stream_management is not enabled.
        """
        return self._list(["stream", "consumers"], StreamConsumer)

    def stream_publishers(self, vhost: str, name: str) -> list[StreamPublisher]:
        """Return who publishes to a stream by the stream protocol. Needs the plugin rabbitmq_stream_management."""
        return self._list(["stream", "publishers", vhost, name], StreamPublisher)

    def shovels(self) -> list[ShovelInfo]:
        """Return the shovels that run or failed. Raises NotFoundError without the plugin rabbitmq_shovel_management."""
        return self._list(["shovels"], ShovelInfo, tag="monitoring")

    def declared_shovels(self) -> list[ShovelParameter]:
        """Return the shovels that were declared, with their URIs. Needs the tag policymaker."""
        return self._list(["parameters", "shovel"], ShovelParameter, tag="policymaker")

    def federation_links(self) -> list[FederationLinkInfo]:
        """Return the links. Raises NotFoundError without the plugin rabbitmq_federation_management."""
        return self._list(["federation-links"], FederationLinkInfo, tag="monitoring")

    def exchange(self, vhost: str, name: str) -> Exchange:
        """Return one exchange with its statistics; the default exchange is "". Raises NotFoundError."""
        # The API knows the default exchange by the name under which permissions know it.
        segments = ["exchanges", vhost, name or "amq.default"]
        return self._object(segments, Exchange, vhost=vhost, what=f"exchange {name!r}")

    # --- rights

    def looks_into(self, vhost: str) -> bool:
        """True where the user has a permission row in the vhost (or is an administrator). One small call."""
        try:
            self.policies(vhost)
        except NoPermissionRowError:
            return False
        return True

    def check_slashes(self, answer: Answer) -> None:
        """Raise AnswerError where a proxy is the reason that an address with %2F is refused. One small call.

        No broker knows the address that is asked for, unless its %2F is decoded on the way [measured on 3.10 to 4.3].
        """
        if answer.status not in {400, 403, 404}:
            return
        if self.client.get(f"{self.endpoint.management_url}/api%2Fwhoami").status == 200:
            raise refusals.slashes_changed(self.endpoint)
        if answer.status == 404 and answer.body.lstrip()[:1] == b"<":
            raise refusals.slashes_changed(self.endpoint, refused=True)

    # --- calls

    def get(
        self,
        segments: Iterable[str],
        query: dict[str, str] | None = None,
        limits: Limits | None = None,
        *,
        packed: bool = True,
    ) -> Answer:
        """GET `/api/` and the segments; any status is an answer.

        `packed`: see `Client.get`. A call that fails for a moment is made once more: RabbitMQ answers 500 while a vhost
        is being deleted, and a proxy 502 or 503 while a node restarts. The 503 of a health check is its result.

        Raises AnswerError: see `check_nameable`.
        """
        segments = list(segments)
        check_nameable(segments, self.endpoint)
        url = api_url(self.endpoint, segments, query)
        answer = self._measured_get(url, limits, packed=packed)
        if answer.status in _MOMENTARY and segments[0] != "health":
            time.sleep(_PAUSE_S)
            answer = self._measured_get(url, limits, packed=packed)
        return answer

    def _measured_get(self, url: str, limits: Limits | None, *, packed: bool = True) -> Answer:
        answer = self.client.get(url, limits=limits, packed=packed)
        if self._measured is not None:
            path = url.removeprefix(self.endpoint.management_url)
            self._measured(Measure(path, answer.seconds, answer.bytes, answer.wire_bytes))
        return answer

    def _checked(
        self,
        segments: list[str],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        tag: str = "management",
        root: bool = False,
        what: str = "",
    ) -> Answer:
        answer = self.get(segments, query)
        if answer.status == 200:
            return answer
        if "/" in "".join(segments):
            self.check_slashes(answer)
        if answer.status in {401, 404} and vhost is not None and not root:
            raise self._row_or(answer, vhost, what)
        raise refusals.refusal(answer, self.endpoint, missing_tag=tag, root=root)

    def _row_or(self, answer: Answer, vhost: str, what: str) -> AnswerError:
        """Tell a missing permission row from a missing object and from wrong credentials: one more call decides."""
        whoami = self.get(["whoami"])
        if whoami.status != 200:
            return refusals.refusal(whoami, self.endpoint, missing_tag="management", root=True)
        if what:
            inside = self.get(["policies", vhost])
            if inside.status == 200:
                return refusals.missing(what, vhost, self.endpoint)
        vhosts = {entry.name for entry in self.vhosts()}
        if vhost not in vhosts:
            return refusals.missing(f"vhost {vhost!r}", None, self.endpoint)
        try:
            user = decode_one(whoami.body, Whoami).name
        except MalformedError as error:
            return refusals.malformed(whoami, error, self.endpoint)
        return NoPermissionRowError(vhost, user, self.endpoint.address, status=answer.status)

    def _object(
        self,
        segments: list[str],
        shape: type[S],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        root: bool = False,
        what: str = "",
    ) -> S:
        answer = self._checked(segments, query, vhost=vhost, root=root, what=what)
        with refusals.decoding(answer, self.endpoint):
            return decode_one(answer.body, shape)

    def _list(
        self,
        segments: list[str],
        shape: type[S],
        query: dict[str, str] | None = None,
        *,
        vhost: str | None = None,
        tag: str = "management",
    ) -> list[S]:
        answer = self._checked(segments, query, vhost=vhost, tag=tag)
        with refusals.decoding(answer, self.endpoint):
            return decode_list(answer.body, shape)

    def _queue_list(self, vhost: str | None, query: dict[str, str]) -> list[Queue]:
        """Return queues from one answer, or from pages where that answer is larger than the client accepts."""
        segments = ["queues", *_one_or_all(vhost)]
        try:
            return unique(self._list(segments, Queue, query, vhost=vhost))
        except AnswerError as error:
            if error.kind is not ErrorKind.TOO_LARGE:
                raise
        return unique(list(self._paged(segments, query, vhost)))

    def _paged(self, segments: list[str], query: dict[str, str], vhost: str | None) -> Iterator[Queue]:
        """Yield the queues of all pages. Pages move while they are read, so that a queue can come twice."""
        for page in count(1):
            try:
                answer = self._checked(segments, {"page": str(page), "page_size": str(PAGE_SIZE), **query}, vhost=vhost)
            except AnswerError as error:
                if error.kind is ErrorKind.PAGE_OUT_OF_RANGE:
                    return  # the list grew shorter meanwhile, or is empty
                raise
            with refusals.decoding(answer, self.endpoint):
                queues, pages = _page(answer.body)
            yield from queues
            if page >= pages:
                return


def api_url(endpoint: Endpoint, segments: Iterable[str], query: Mapping[str, str] | None = None) -> str:
    """Return the URL of `/api/` and the segments, each percent-encoded wholly."""
    url = f"{endpoint.management_url}/api/{'/'.join(map(segment, segments))}"
    return f"{url}?{urlencode(query)}" if query else url


def check_nameable(segments: Iterable[str], endpoint: Endpoint) -> None:
    """Raise AnswerError for a name of one dot or two.

    RabbitMQ's web server takes it for a step in the path, encoded or not, and would answer for another place
    [measured on 3.10, 4.0 and 4.3].
    """
    for name in segments:
        if name in UNNAMEABLE:
            raise refusals.unnameable(name, endpoint)


def segment(name: str) -> str:
    """Return a name as one segment of a path, every reserved character encoded."""
    return quote(name, safe="")


def _one_or_all(vhost: str | None) -> list[str]:
    return [] if vhost is None else [vhost]


def _page(body: bytes) -> tuple[list[Queue], int]:
    """Return (queues, number of pages). A server that ignores paging sends the plain list: one page."""
    if body.lstrip()[:1] == b"[":
        return decode_list(body, Queue), 1
    head = decode_one(body, Page)
    return decode_list(head.items, Queue), head.page_count


__all__ = ["UNNAMEABLE", "Management", "Measure", "api_url", "check_nameable", "segment"]
