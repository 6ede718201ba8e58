"""Structs for the management API responses that Warren reads. Missing or invalid fields are None."""

from typing import Annotated, Any

import msgspec

# RabbitMQ up to 3.x shows an empty object as an empty list in some places.
MaybeDict = dict[str, Any] | list[Any] | None
# Counts are never negative, so a negative value is treated as invalid and becomes None.
Count = Annotated[int, msgspec.Meta(ge=0)]
Amount = Annotated[float, msgspec.Meta(ge=0)]


class ApiStruct(msgspec.Struct, frozen=True, kw_only=True):
    """The base class for API structs. Unknown fields are ignored, and every field is optional."""


class Whoami(ApiStruct, frozen=True, kw_only=True):
    """The response of `GET /api/whoami`. `tags` is either a comma-separated string or a list."""

    name: str = ""
    tags: list[str] | str = ""

    @property
    def tag_set(self) -> frozenset[str]:
        return _parse_tags(self.tags)


class MessageStats(ApiStruct, frozen=True, kw_only=True):
    """Cumulative message counters since the broker began collecting the object's statistics."""

    publish: Count | None = None
    publish_in: Count | None = None
    publish_out: Count | None = None
    confirm: Count | None = None
    deliver: Count | None = None
    deliver_no_ack: Count | None = None
    deliver_get: Count | None = None
    get: Count | None = None
    get_no_ack: Count | None = None
    get_empty: Count | None = None
    ack: Count | None = None
    redeliver: Count | None = None
    return_unroutable: Count | None = None
    drop_unroutable: Count | None = None


class Rate(ApiStruct, frozen=True, kw_only=True):
    """A counter's recent increase per second."""

    rate: float | None = None


class QueueStats(MessageStats, frozen=True, kw_only=True):
    """A queue's counters, and the rates of its basic.get calls."""

    get_details: Rate = Rate()
    get_no_ack_details: Rate = Rate()
    get_empty_details: Rate = Rate()


MaybeStats = MessageStats | list[Any] | None


class Listener(ApiStruct, frozen=True, kw_only=True):
    """A node's network listener. `protocol` is a name such as amqp, http, http/prometheus or clustering."""

    node: str = ""
    protocol: str = ""
    ip_address: str | None = None
    port: int | None = None
    tls: bool | None = None


class WebContext(ApiStruct, frozen=True, kw_only=True):
    """A web application that a node serves, as listed in the overview. `path` is its URL prefix."""

    node: str = ""
    description: str | None = None
    path: str | None = None


class ObjectTotals(ApiStruct, frozen=True, kw_only=True):
    """Cluster-wide object counts."""

    connections: Count | None = None
    channels: Count | None = None
    exchanges: Count | None = None
    queues: Count | None = None
    consumers: Count | None = None


class QueueTotals(ApiStruct, frozen=True, kw_only=True):
    """Cluster-wide message counts. They are None before the first statistics update or if there are no queues."""

    messages: Count | None = None
    messages_ready: Count | None = None
    messages_unacknowledged: Count | None = None


class ChurnRates(ApiStruct, frozen=True, kw_only=True):
    """Cumulative counts of created and closed connections, channels and queues."""

    connection_created: Count | None = None
    connection_closed: Count | None = None
    channel_created: Count | None = None
    channel_closed: Count | None = None
    queue_created: Count | None = None
    queue_deleted: Count | None = None


class Overview(ApiStruct, frozen=True, kw_only=True):
    """The response of `GET /api/overview`."""

    rabbitmq_version: str | None = None
    management_version: str | None = None
    # Reported only by LavinMQ.
    lavinmq_version: str | None = None
    erlang_version: str | None = None
    cluster_name: str | None = None
    node: str | None = None
    rates_mode: str | None = None
    disable_stats: bool | None = None
    is_op_policy_updating_enabled: bool = True
    default_queue_type: str | None = None
    listeners: list[Listener] | None = None
    contexts: list[WebContext] | None = None
    object_totals: ObjectTotals | list[Any] | None = None
    queue_totals: QueueTotals | list[Any] | None = None
    churn_rates: ChurnRates | list[Any] | None = None
    message_stats: MaybeStats = None

    @property
    def totals(self) -> ObjectTotals:
        return self.object_totals if isinstance(self.object_totals, ObjectTotals) else ObjectTotals()

    @property
    def message_totals(self) -> QueueTotals:
        return self.queue_totals if isinstance(self.queue_totals, QueueTotals) else QueueTotals()

    @property
    def churn(self) -> ChurnRates:
        return self.churn_rates if isinstance(self.churn_rates, ChurnRates) else ChurnRates()

    @property
    def stats(self) -> MessageStats:
        return _normalize_stats(self.message_stats)


class Application(ApiStruct, frozen=True, kw_only=True):
    """An Erlang application running on a node. The `rabbit` application is RabbitMQ itself."""

    name: str = ""
    version: str | None = None


class Node(ApiStruct, frozen=True, kw_only=True):
    """Sizes are in bytes and `uptime` is in milliseconds. A node that is down has only `name` and `running`."""

    name: str = ""
    type: str | None = None
    running: bool | None = None
    being_drained: bool | None = None
    partitions: list[str] | None = None
    rabbitmq_version: str | None = None
    erlang_version: str | None = None
    mem_used: Count | None = None
    mem_limit: Count | Amount | None = None
    mem_alarm: bool | None = None
    disk_free: Count | Amount | None = None
    disk_free_limit: Count | Amount | None = None
    disk_free_alarm: bool | None = None
    fd_used: Count | None = None
    fd_total: Count | None = None
    proc_used: Count | None = None
    proc_total: Count | None = None
    uptime: Count | None = None
    run_queue: Count | None = None
    processors: Count | None = None
    rates_mode: str | None = None
    enabled_plugins: list[str] | None = None
    applications: list[Application] | None = None

    @property
    def version(self) -> str:
        """The node's RabbitMQ version, or an empty string if it is not reported."""
        versions = (app.version for app in self.applications or () if app.name == "rabbit")
        return self.rabbitmq_version or next(versions, None) or ""


class Vhost(ApiStruct, frozen=True, kw_only=True):
    """A vhost. `cluster_state` maps each node to the vhost's state there, such as "running" or "stopped"."""

    name: str = ""
    description: str | None = None
    tags: list[str] | str | None = None
    default_queue_type: str | None = None
    tracing: bool | None = None
    protected_from_deletion: bool | None = None
    cluster_state: dict[str, str] | list[Any] | None = None
    messages: Count | None = None
    messages_ready: Count | None = None
    messages_unacknowledged: Count | None = None
    message_stats: MaybeStats = None

    @property
    def tag_set(self) -> frozenset[str]:
        return _parse_tags(self.tags or "")

    @property
    def stats(self) -> MessageStats:
        return _normalize_stats(self.message_stats)


class ChannelDetails(ApiStruct, frozen=True, kw_only=True):
    name: str | None = None
    connection_name: str | None = None
    peer_host: str | None = None
    peer_port: int | str | None = None
    user: str | None = None
    node: str | None = None
    number: int | None = None


class QueueRef(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    vhost: str = ""


# An automatic scan's connection is too short-lived for RabbitMQ to list it, so only this tag identifies its consumer.
AUTO_SCAN_TAG = "warren-automatic-scan"
# An AMQP 1.0 consumer's tag is its link's handle. Applications count from 0, and Warren uses the two highest.
OWN_HANDLE = 254
AUTO_SCAN_HANDLE = 255
_TAGS_BY_HANDLE = {str(OWN_HANDLE): "warren-amqp-1.0", str(AUTO_SCAN_HANDLE): AUTO_SCAN_TAG}


class Consumer(ApiStruct, frozen=True, kw_only=True):
    """A queue consumer. A `prefetch_count` of 0 means unlimited."""

    consumer_tag: str = ""
    queue: QueueRef = QueueRef()
    channel_details: ChannelDetails | list[Any] | None = None
    ack_required: bool | None = None
    active: bool | None = None
    activity_status: str | None = None
    # In milliseconds, or text if disabled. RabbitMQ 3.10 doesn't report it.
    consumer_timeout: int | str | None = None
    exclusive: bool | None = None
    prefetch_count: int | None = None
    arguments: MaybeDict = None

    def __post_init__(self) -> None:
        if self.consumer_tag in _TAGS_BY_HANDLE and not self.channel.name:
            msgspec.structs.force_setattr(self, "consumer_tag", _TAGS_BY_HANDLE[self.consumer_tag])

    @property
    def is_warrens(self) -> bool:
        return self.consumer_tag.startswith("warren-")

    @property
    def uses_amqp10(self) -> bool:
        """Such a consumer has no channel, and its tag is its link's handle (RabbitMQ 4)."""
        return self.consumer_tag.isdigit() and not self.channel.name

    @property
    def channel(self) -> ChannelDetails:
        return self.channel_details if isinstance(self.channel_details, ChannelDetails) else ChannelDetails()


class Queue(ApiStruct, frozen=True, kw_only=True):
    """Which fields are set depends on the request, the queue type and whether RabbitMQ has statistics yet."""

    name: str = ""
    vhost: str = ""
    type: str | None = None
    durable: bool | None = None
    auto_delete: bool | None = None
    exclusive: bool | None = None
    arguments: MaybeDict = None
    state: str | None = None
    node: str | None = None
    leader: str | None = None
    members: list[str] | None = None
    online: list[str] | None = None
    # Before RabbitMQ 4, and only with statistics.
    mirrors: list[str] | None = msgspec.field(default=None, name="slave_nodes")
    synchronized_mirrors: list[str] | None = msgspec.field(default=None, name="synchronised_slave_nodes")
    policy: str | None = None
    operator_policy: str | None = None
    effective_policy_definition: MaybeDict = None
    messages: Count | None = None
    messages_ready: Count | None = None
    messages_unacknowledged: Count | None = None
    message_bytes: Count | None = None
    message_bytes_ready: Count | None = None
    memory: Count | None = None
    consumers: Count | None = None
    consumer_capacity: Amount | None = None
    idle_since: str | None = None
    # A number or "unlimited". If it is absent on a 4.x quorum queue, the default of 20 applies.
    delivery_limit: int | str | None = None
    # The connection that owns an exclusive queue.
    owner_pid_details: MaybeDict = None
    consumer_details: list[Consumer] | None = None
    message_stats: QueueStats | list[Any] | None = None

    @property
    def is_polled(self) -> bool:
        """Whether a client has called basic.get within the last seconds."""
        stats = self.message_stats
        if not isinstance(stats, QueueStats):
            return False
        return any(one.rate for one in (stats.get_details, stats.get_no_ack_details, stats.get_empty_details))

    @property
    def stats(self) -> MessageStats:
        return _normalize_stats(self.message_stats)

    @property
    def declared_arguments(self) -> dict[str, Any]:
        return self.arguments if isinstance(self.arguments, dict) else {}

    @property
    def effective_policy(self) -> dict[str, Any] | None:
        """The effective policy definition, or None if the broker doesn't report it."""
        definition = self.effective_policy_definition
        if isinstance(definition, dict):
            return definition
        return {} if definition == [] else None


class Exchange(ApiStruct, frozen=True, kw_only=True):
    """The default exchange has an empty name. `auto_delete` is None if an imported definitions file omitted it."""

    name: str = ""
    vhost: str = ""
    type: str = ""
    durable: bool | None = None
    auto_delete: bool | None = None
    internal: bool | None = None
    arguments: MaybeDict = None
    policy: str | None = None
    message_stats: MaybeStats = None
    # Only for delayed-message exchanges. It counts only the messages on the node that responded.
    messages_delayed: int | None = None

    @property
    def stats(self) -> MessageStats:
        return _normalize_stats(self.message_stats)

    @property
    def declared_arguments(self) -> dict[str, Any]:
        return self.arguments if isinstance(self.arguments, dict) else {}


class Binding(ApiStruct, frozen=True, kw_only=True):
    """A binding. `destination_type` is "queue" or "exchange"."""

    source: str = ""
    vhost: str = ""
    destination: str = ""
    destination_type: str = "queue"
    routing_key: str = ""
    arguments: MaybeDict = None

    @property
    def declared_arguments(self) -> dict[str, Any]:
        return self.arguments if isinstance(self.arguments, dict) else {}


class Policy(ApiStruct, frozen=True, kw_only=True):
    """A policy or operator policy. `apply_to` is all, queues, exchanges, classic_queues, quorum_queues or streams."""

    vhost: str = ""
    name: str = ""
    pattern: str = ""
    apply_to: str = msgspec.field(name="apply-to", default="all")
    definition: MaybeDict = None
    priority: int = 0

    @property
    def keys(self) -> dict[str, Any]:
        """The policy definition as a dict, which is empty if the definition is unknown."""
        return self.definition if isinstance(self.definition, dict) else {}


class FeatureFlag(ApiStruct, frozen=True, kw_only=True):
    """A feature flag. `state` is enabled, disabled or unavailable."""

    name: str = ""
    state: str | None = None
    stability: str | None = None
    desc: str = ""


class Page(ApiStruct, frozen=True, kw_only=True):
    """One page of a paginated response. `items` holds raw JSON, which the caller decodes."""

    items: msgspec.Raw = msgspec.Raw(b"[]")
    page_count: int = 1


class ErrorBody(ApiStruct, frozen=True, kw_only=True):
    error: str | None = None
    reason: Any = None


def _normalize_stats(stats: MaybeStats) -> MessageStats:
    return stats if isinstance(stats, MessageStats) else MessageStats()


def _parse_tags(tags: list[str] | str) -> frozenset[str]:
    parts = tags.split(",") if isinstance(tags, str) else tags
    return frozenset(tag.strip() for tag in parts if tag.strip())
