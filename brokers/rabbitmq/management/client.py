"""A read-only client for RabbitMQ's management API."""

from collections.abc import Iterator
from itertools import count

from brokers.rabbitmq.errors import ErrorKind, NotFoundError, NoVhostPermissionsError, ResponseError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.management.base_client import BaseManagement
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo, SessionInfo
from brokers.rabbitmq.management.cluster import AuthAttempts, DeprecatedFeature, HealthCheck, LimitsInfo, NodeDetail
from brokers.rabbitmq.management.decoding import decode_list, decode_object
from brokers.rabbitmq.management.links import FederationLinkInfo, ShovelInfo, ShovelParameter
from brokers.rabbitmq.management.streams import StreamConsumer, StreamPublisher
from brokers.rabbitmq.management.structs import (
    AUTO_SCAN_TAG,
    Binding,
    Consumer,
    Exchange,
    FeatureFlag,
    Node,
    Overview,
    Page,
    Policy,
    Queue,
    Whoami,
)
from brokers.rabbitmq.management.unique_objects import deduplicate_objects
from brokers.rabbitmq.management.urls import UNNAMEABLE
from brokers.rabbitmq.own_queues import is_tap_object

# The broker's maximum page size (see rabbit_mgmt_util in RabbitMQ's source).
PAGE_SIZE = 500
# Up to 4.0, an unknown path returns 406 if the request accepts only JSON.
NO_SUCH_ADDRESS = frozenset({404, 406})
# RabbitMQ caches its lists of queues, channels and connections for five times as long as they took. A list that waited
# for a frozen node is then served for minutes. Any sample range bypasses the cache, and this one adds no samples.
UNCACHED = {"node_stats_age": "5", "node_stats_incr": "5"}
# The queue columns that a poll needs. Selecting columns shrinks the response but doesn't reduce the broker's work.
QUEUE_COLUMNS = (
    "name,vhost,type,state,node,leader,members,online,durable,auto_delete,exclusive,arguments,policy,operator_policy,"
    "effective_policy_definition,messages,messages_ready,messages_unacknowledged,consumers,delivery_limit,"
    "message_stats.publish,message_stats.deliver_get,message_stats.ack,message_stats.redeliver,"
    "message_stats.deliver,message_stats.deliver_no_ack,message_stats.get,message_stats.get_no_ack"
)
_CONSUMER_COLUMNS = (
    "queue,consumer_tag,prefetch_count,ack_required,active,activity_status,consumer_timeout,"
    "channel_details.name,channel_details.connection_name,channel_details.user,channel_details.peer_host"
)
_CHANNEL_COLUMNS = (
    "name,number,vhost,user,confirm,transactional,messages_unconfirmed,prefetch_count,consumer_count,"
    "connection_details.name,message_stats.publish,message_stats.publish_details.rate,message_stats.confirm,"
    "message_stats.return_unroutable,message_stats.drop_unroutable,messages_unacknowledged,global_prefetch_count,"
    "message_stats.ack,message_stats.ack_details.rate,message_stats.get,message_stats.get_no_ack,message_stats.get_empty"
)

_CLIENT_COLUMNS = (
    "name,user_provided_name,vhost,user,node,state,protocol,ssl,ssl_protocol,peer_host,peer_port,connected_at,"
    "channels,channel_max"
)
_CLIENT_CHANNEL_COLUMNS = (
    "connection_details.name,prefetch_count,consumer_count,messages_unacknowledged,"
    "number,confirm,transactional,messages_unconfirmed,"
    "message_stats.deliver_get_details.rate,"
) + ",".join(
    f"message_stats.{name},message_stats.{name}_details.rate"
    for name in ("publish", "confirm", "return_unroutable", "drop_unroutable")
)


class Management(BaseManagement):
    """A thread-safe client for one broker's management API.

    Every method can raise BrokerError. Methods that return lists include only the objects that the user is allowed to
    see. They omit the objects of Warren's live taps, unless the request names one.

    To track the load on the broker, pass a `measured` callback, which is called with each request's duration and size.
    """

    def __repr__(self) -> str:
        return f"Management({self.endpoint!r})"

    # --- cluster

    def whoami(self) -> Whoami:
        """Return the signed-in user. Requires the management tag."""
        return self._fetch_object(["whoami"], Whoami, root=True)

    def fetch_overview(self) -> Overview:
        """Return the broker's version and totals and, if the user has the monitoring tag, its listeners."""
        return self._fetch_object(["overview"], Overview, root=True)

    def list_nodes(self) -> list[Node]:
        """Return the cluster's nodes, including stopped ones. Requires the monitoring tag."""
        return deduplicate_objects(self._fetch_list(["nodes"], Node, tag="monitoring"))

    def list_feature_flags(self) -> list[FeatureFlag]:
        """Return the feature flags. Requires the monitoring tag, or the administrator tag on 3.10."""
        return self._fetch_list(["feature-flags"], FeatureFlag, tag="monitoring")

    def list_deprecated_features_in_use(self) -> list[DeprecatedFeature] | None:
        """Return the deprecated features that are in use, or None before RabbitMQ 3.13."""
        try:
            return self._fetch_list(["deprecated-features", "used"], DeprecatedFeature, tag="administrator")
        except ResponseError as error:
            if error.status not in NO_SUCH_ADDRESS:
                raise
        return None

    def fetch_node(self, name: str) -> NodeDetail:
        """Return a node's details and memory breakdown. This is expensive: the node scans all Erlang processes."""
        return self._fetch_object(["nodes", name], NodeDetail, {"memory": "true"})

    def list_auth_attempts(self, node: str) -> list[AuthAttempts]:
        """Return a node's authentication attempts for each protocol."""
        return self._fetch_list(["auth", "attempts", node], AuthAttempts, tag="monitoring")

    def run_health_check(self, address: str) -> HealthCheck | None:
        """Run a health check on whichever node answers. Return None if its version doesn't support the check."""
        answer = self.get(["health", "checks", *address.split("/")])
        if answer.status in NO_SUCH_ADDRESS:
            return None
        if answer.status not in {200, 503}:
            raise response_errors.build_status_error(answer, self.endpoint, missing_tag="monitoring")
        with response_errors.translate_decode_errors(answer, self.endpoint):
            return decode_object(answer.body, HealthCheck)

    def list_vhost_limits(self) -> list[LimitsInfo]:
        return self._fetch_list(["vhost-limits"], LimitsInfo)

    def list_user_limits(self, user: str | None = None) -> list[LimitsInfo]:
        """Return the limits of one user, or of all. For all, RabbitMQ 4.3 requires the administrator tag.

        Raises NotFoundError for a user who isn't in the internal database.
        """
        return self._fetch_list(["user-limits", *([user] if user else [])], LimitsInfo, tag="administrator")

    # --- definitions

    def list_exchanges(self, vhost: str | None = None) -> list[Exchange]:
        """Return the exchanges and their statistics, for one vhost or for all accessible vhosts."""
        exchanges = self._fetch_list(["exchanges", *_get_vhost_segments(vhost)], Exchange, vhost=vhost)
        return deduplicate_objects([exchange for exchange in exchanges if not is_tap_object(exchange.name)])

    def list_exchange_names(self) -> list[Exchange]:
        """Return only the vhost and name of every exchange, including those of taps."""
        return self._fetch_list(["exchanges"], Exchange, {"disable_stats": "true", "columns": "vhost,name"})

    def list_bindings(self, vhost: str | None = None) -> list[Binding]:
        """Return the bindings, including those of the default exchange."""
        return _omit_tap_bindings(self._fetch_list(["bindings", *_get_vhost_segments(vhost)], Binding, vhost=vhost))

    def list_exchange_bindings(self, vhost: str, name: str) -> list[Binding]:
        """Return the bindings from an exchange to queues and other exchanges."""
        bindings = self._fetch_list(["exchanges", vhost, name, "bindings", "source"], Binding, vhost=vhost)
        return _omit_tap_bindings(bindings)

    def list_policies(self, vhost: str | None = None) -> list[Policy]:
        return self._fetch_list(["policies", *_get_vhost_segments(vhost)], Policy, vhost=vhost)

    def list_operator_policies(self, vhost: str | None = None) -> list[Policy]:
        return self._fetch_list(["operator-policies", *_get_vhost_segments(vhost)], Policy, vhost=vhost)

    # --- queues

    def list_queues(self, vhost: str | None = None, *, columns: str | None = QUEUE_COLUMNS) -> list[Queue]:
        """Return the queues with their statistics, which is expensive. Pass `columns=None` to get all fields.

        One request is used if possible, because pagination costs the broker more CPU time. See "Cost to the broker" in
        benchmarks/README.md.
        """
        return self._fetch_queue_list(vhost, UNCACHED | ({"columns": columns} if columns else {}))

    def list_queue_definitions(self, vhost: str | None = None) -> list[Queue]:
        """Return the queues without their statistics. This request is cheap for the broker.

        Message counts aren't requested either, because on RabbitMQ 3.10 the `enable_queue_totals` option doubles the
        cost and removes some fields from the response.

        The queues are fetched in one request if possible, because the broker scans all queues for every page.
        """
        return self._fetch_queue_list(vhost, {"disable_stats": "true"})

    def fetch_queue(self, vhost: str, name: str) -> Queue:
        """Return a queue's full details, including its consumers. Raises NotFoundError."""
        return self._fetch_object(["queues", vhost, name], Queue, vhost=vhost, what=f"queue {name!r}")

    def fetch_applied_policy(self, vhost: str, name: str) -> Queue:
        """Return a quorum queue with the `policy` that applies now, which its statistics show only seconds later.

        From RabbitMQ 4.2.5 on, the result also has the operator policy, the effective definition and the delivery
        limit. Raises NotFoundError.
        """
        what = f"queue {name!r}"
        if name not in UNNAMEABLE:
            query = {"disable_stats": "true", "enable_queue_totals": "true"}
            queue = self._fetch_object(["queues", vhost, name], Queue, query, vhost=vhost, what=what)
            if queue.messages is not None:
                return queue
        # Before 3.13, RabbitMQ ignores the request for totals, and only the list has the policy.
        for queue in self.search_queues(name, vhost):
            if queue.name == name:
                return queue
        raise response_errors.build_missing_object_error(what, vhost, self.endpoint)

    def search_queues(self, text: str, vhost: str | None = None) -> Iterator[Queue]:
        """Yield the queues whose names contain `text`, without statistics."""
        query = {"disable_stats": "true", "name": text}
        return self._iter_paginated_queues(["queues", *_get_vhost_segments(vhost)], query, vhost)

    def list_queue_bindings(self, vhost: str, name: str) -> list[Binding]:
        return self._fetch_list(["queues", vhost, name, "bindings"], Binding, vhost=vhost)

    def list_consumers_with_prefetch(self) -> list[Consumer]:
        """Return the consumers of all vhosts except automatic scans, with prefetch counts and channel details."""
        consumers = self._fetch_list(["consumers"], Consumer, {"columns": _CONSUMER_COLUMNS})
        return [consumer for consumer in consumers if consumer.consumer_tag != AUTO_SCAN_TAG]

    def list_consumers_with_connections(self) -> list[Consumer]:
        """Return the consumers in all vhosts, fetching only the queue, connection name and user of each."""
        columns = "queue,channel_details.connection_name,channel_details.user"
        return self._fetch_list(["consumers"], Consumer, {"columns": columns})

    def list_channels(self) -> list[ChannelInfo]:
        """Return the channels with their publish statistics. Other users' channels require the monitoring tag."""
        return self._fetch_list(["channels"], ChannelInfo, UNCACHED | {"columns": _CHANNEL_COLUMNS})

    def list_channel_activity(self, vhost: str) -> list[ChannelInfo]:
        """Return a vhost's channels with their average message rates over the last 45 seconds."""
        counters = ("publish", "deliver_get", "drop_unroutable", "return_unroutable")
        stats = ",".join(f"message_stats.{name},message_stats.{name}_details.avg_rate" for name in counters)
        columns = f"user,consumer_count,connection_details.name,{stats}"
        query = {"columns": columns, "msg_rates_age": "45", "msg_rates_incr": "5"}
        return self._fetch_list(["vhosts", vhost, "channels"], ChannelInfo, query, vhost=vhost)

    def fetch_channel(self, name: str) -> ChannelInfo:
        """Return a channel, including its average message rates over the last minute. Raises NotFoundError.

        `name` is RabbitMQ's channel name, such as `10.0.0.5:51234 -> 10.0.0.1:5672 (1)`.
        """
        over = {"msg_rates_age": "60", "msg_rates_incr": "5"}
        return self._fetch_object(["channels", name], ChannelInfo, over, what=f"channel {name!r}")

    def list_connections(self) -> list[ConnectionInfo]:
        """Return the client connections. The monitoring tag is required to see other users' connections."""
        return self._fetch_list(["connections"], ConnectionInfo, {"columns": _CLIENT_COLUMNS})

    def list_connections_with_properties(self) -> list[ConnectionInfo]:
        """Return all connections, with only their names, start times and client properties."""
        return self._fetch_list(
            ["connections"], ConnectionInfo, {"columns": "name,user_provided_name,client_properties,connected_at"}
        )

    def list_vhost_connections(self, vhost: str) -> list[ConnectionInfo]:
        """Return a vhost's connections, with only their client properties."""
        query = {"columns": "client_properties"}
        return self._fetch_list(["vhosts", vhost, "connections"], ConnectionInfo, query, vhost=vhost)

    def list_connection_summaries(self) -> list[ConnectionInfo]:
        """Return all connections with only their user, client, host, state and start time."""
        columns = (
            "name,vhost,user,state,protocol,peer_host,connected_at,user_provided_name,client_properties.client_id,"
            "client_properties.connection_name,client_properties.product,client_properties.client_api"
        )
        return self._fetch_list(["connections"], ConnectionInfo, UNCACHED | {"columns": columns})

    def list_user_connections(self, user: str) -> list[ConnectionInfo]:
        """Return the names and vhosts of a user's connections, including those that the statistics don't list yet."""
        try:
            return self._fetch_list(["connections", "username", user], ConnectionInfo, tag="administrator")
        except NotFoundError:
            return []

    def list_sessions(self, connection: str) -> list[SessionInfo]:
        """Return an AMQP 1.0 connection's sessions. There are none if it has closed, or before RabbitMQ 4.1."""
        try:
            return self._fetch_list(["connections", connection, "sessions"], SessionInfo)
        except NotFoundError:
            return []

    def list_client_channels(self) -> list[ChannelInfo]:
        """Return all channels with their prefetch counts, unacked messages, and publish and delivery rates."""
        return self._fetch_list(["channels"], ChannelInfo, {"columns": _CLIENT_CHANNEL_COLUMNS})

    def fetch_connection(self, name: str) -> ConnectionInfo:
        """Return a connection by its name, such as `10.0.0.5:51234 -> 10.0.0.1:5672`. Raises NotFoundError."""
        return self._fetch_object(["connections", name], ConnectionInfo, what=f"connection {name!r}")

    def list_stream_consumers(self) -> list[StreamConsumer]:
        """Return the stream protocol's consumers. Raises ResponseError without rabbitmq_stream_management."""
        return self._fetch_list(["stream", "consumers"], StreamConsumer)

    def list_stream_publishers(self, vhost: str, name: str) -> list[StreamPublisher]:
        """Return a stream's publishers that use the stream protocol. Requires rabbitmq_stream_management."""
        return self._fetch_list(["stream", "publishers", vhost, name], StreamPublisher)

    def list_all_stream_publishers(self) -> list[StreamPublisher]:
        return self._fetch_list(["stream", "publishers"], StreamPublisher)

    def list_shovels(self) -> list[ShovelInfo]:
        """Return the running and failed shovels. Raises NotFoundError without rabbitmq_shovel_management."""
        return self._fetch_list(["shovels"], ShovelInfo, tag="monitoring")

    def list_declared_shovels(self) -> list[ShovelParameter]:
        """Return the declared shovels, including their URIs. Requires the policymaker tag."""
        return self._fetch_list(["parameters", "shovel"], ShovelParameter, tag="policymaker")

    def list_federation_links(self) -> list[FederationLinkInfo]:
        """Raises NotFoundError if the rabbitmq_federation_management plugin is not enabled."""
        return self._fetch_list(["federation-links"], FederationLinkInfo, tag="monitoring")

    def fetch_exchange(self, vhost: str, name: str) -> Exchange:
        """Return an exchange with its statistics. Use "" for the default exchange. Raises NotFoundError."""
        # The API calls the default exchange amq.default, as permissions do.
        segments = ["exchanges", vhost, name or "amq.default"]
        return self._fetch_object(segments, Exchange, vhost=vhost, what=f"exchange {name!r}")

    # --- permissions

    def can_access_vhost(self, vhost: str) -> bool:
        """Return whether the user can access a vhost, either through permissions or as an administrator.

        A vhost that was just deleted hides nothing, so it counts as accessible.
        """
        try:
            self.list_policies(vhost)
        except NoVhostPermissionsError:
            return False
        except NotFoundError:
            return True
        return True

    # --- pagination

    def _fetch_queue_list(self, vhost: str | None, query: dict[str, str]) -> list[Queue]:
        """Fetch the queues in one request, falling back to pagination if the response is too large."""
        segments = ["queues", *_get_vhost_segments(vhost)]
        try:
            queues = self._fetch_list(segments, Queue, query, vhost=vhost)
        except ResponseError as error:
            if error.kind is not ErrorKind.TOO_LARGE:
                raise
            queues = list(self._iter_paginated_queues(segments, query, vhost))
        return deduplicate_objects([queue for queue in queues if not is_tap_object(queue.name)])

    def _iter_paginated_queues(self, segments: list[str], query: dict[str, str], vhost: str | None) -> Iterator[Queue]:
        """Yield the queues from all pages. Pages can shift between requests, so a queue may appear twice."""
        for page in count(1):
            try:
                answer = self._fetch_or_raise(
                    segments, {"page": str(page), "page_size": str(PAGE_SIZE), **query}, vhost=vhost
                )
            except ResponseError as error:
                if error.kind is ErrorKind.PAGE_OUT_OF_RANGE:
                    return  # the list is empty or has shrunk
                raise
            with response_errors.translate_decode_errors(answer, self.endpoint):
                queues, pages = _decode_queue_page(answer.body)
            yield from queues
            if page >= pages:
                return


def _omit_tap_bindings(bindings: list[Binding]) -> list[Binding]:
    return [binding for binding in bindings if not is_tap_object(binding.destination)]


def _get_vhost_segments(vhost: str | None) -> list[str]:
    return [] if vhost is None else [vhost]


def _decode_queue_page(body: bytes) -> tuple[list[Queue], int]:
    """Return one page's queues and the number of pages, which is 1 if the server ignores pagination."""
    if body.lstrip()[:1] == b"[":
        return decode_list(body, Queue), 1
    head = decode_object(body, Page)
    return decode_list(head.items, Queue), head.page_count
