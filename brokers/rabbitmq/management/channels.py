"""Structs for channels and connections in the management API. Missing fields are None."""

from collections.abc import Mapping
from typing import Any

from brokers.rabbitmq.management.structs import ApiStruct, Count, Exchange, MaybeDict


class ConnectionRef(ApiStruct, frozen=True, kw_only=True):
    """A reference to a connection. Its name consists of the addresses and ports of both ends."""

    name: str | None = None


class Rate(ApiStruct, frozen=True, kw_only=True):
    """A counter's increase per second: `rate` is current, and `avg_rate` averages the period requested from the API."""

    rate: float | None = None
    avg_rate: float | None = None


def get_current_rate(details: Rate | list[Any] | None) -> float | None:
    """Return the current per-second rate, or None if the broker doesn't report it."""
    return details.rate if isinstance(details, Rate) else None


def get_average_rate(*details: Rate | list[Any] | None) -> float:
    """Return the sum of the average rates. RabbitMQ reports no rate for an inactive channel, which counts as 0."""
    return sum(max(0, one.avg_rate or 0) for one in details if isinstance(one, Rate))


class ChannelStats(ApiStruct, frozen=True, kw_only=True):
    publish: Count | None = None
    deliver_get: Count | None = None
    publish_details: Rate | list[Any] | None = None
    confirm: Count | None = None
    confirm_details: Rate | list[Any] | None = None
    get: Count | None = None
    get_no_ack: Count | None = None
    get_empty: Count | None = None
    return_unroutable: Count | None = None
    drop_unroutable: Count | None = None
    return_unroutable_details: Rate | list[Any] | None = None
    drop_unroutable_details: Rate | list[Any] | None = None
    ack: Count | None = None
    ack_details: Rate | list[Any] | None = None
    deliver_get_details: Rate | list[Any] | None = None

    @property
    def ack_rate(self) -> float | None:
        """The current number of acks per second."""
        return self.ack_details.rate if isinstance(self.ack_details, Rate) else None

    @property
    def average_ack_rate(self) -> float | None:
        """Acks per second over the last minute, or None if the broker reports no average."""
        return self.ack_details.avg_rate if isinstance(self.ack_details, Rate) else None

    @property
    def deliver_rate(self) -> float | None:
        """The current number of deliveries per second, including auto-ack deliveries."""
        return self.deliver_get_details.rate if isinstance(self.deliver_get_details, Rate) else None


class ExchangePublishes(ApiStruct, frozen=True, kw_only=True):
    """A channel's publish statistics for one exchange. RabbitMQ reports them only if `rates_mode` is `detailed`."""

    exchange: Exchange = Exchange()
    stats: ChannelStats = ChannelStats()


class ChannelInfo(ApiStruct, frozen=True, kw_only=True):
    """A `prefetch_count` of 0 means unlimited. Statistics are missing until the channel first emits them."""

    name: str = ""
    number: int | None = None
    vhost: str = ""
    user: str | None = None
    confirm: bool | None = None
    transactional: bool | None = None
    messages_unconfirmed: Count | None = None
    messages_unacknowledged: Count | None = None
    prefetch_count: int | None = None
    global_prefetch_count: int | None = None
    publishes: list[ExchangePublishes] | None = None
    consumer_count: Count | None = None
    connection_details: ConnectionRef | list[Any] | None = None
    message_stats: ChannelStats | list[Any] | None = None

    @property
    def connection(self) -> str:
        """The connection's name, or an empty string if unknown."""
        details = self.connection_details
        return (details.name or "") if isinstance(details, ConnectionRef) else ""

    @property
    def stats(self) -> ChannelStats:
        return self.message_stats if isinstance(self.message_stats, ChannelStats) else ChannelStats()

    @property
    def uses_confirms(self) -> bool | None:
        """Whether the channel has publisher confirms enabled, or None if unknown."""
        # A new channel's counters are current, but its `confirm` flag is false until it next emits statistics.
        return True if self.stats.confirm else self.confirm


class OutgoingLink(ApiStruct, frozen=True, kw_only=True):
    queue_name: str = ""


class SessionInfo(ApiStruct, frozen=True, kw_only=True):
    """An AMQP 1.0 session. Each outgoing link is a consumer."""

    outgoing_links: tuple[OutgoingLink, ...] = ()


class ConnectionInfo(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    vhost: str = ""
    user_provided_name: str | None = None
    client_properties: MaybeDict = None
    user: str | None = None
    node: str | None = None
    # running, blocking, blocked, flow, closing, …
    state: str | None = None
    protocol: Any = None
    ssl: bool | None = None
    ssl_protocol: str | None = None
    peer_host: str | None = None
    peer_port: int | str | None = None
    # Unix milliseconds.
    connected_at: int | None = None
    channels: Count | None = None
    # The negotiated channel limit. 0 means unlimited.
    channel_max: Count | None = None
    # The heartbeat interval in seconds.
    timeout: int | None = None
    recv_oct: Count | None = None
    send_oct: Count | None = None
    recv_oct_details: Rate | list[Any] | None = None
    send_oct_details: Rate | list[Any] | None = None

    @property
    def label(self) -> str:
        """The connection's name, after the name that the client provided, if any."""
        return f"{self.client_provided_name} ({self.name})" if self.client_provided_name else self.name

    @property
    def client_provided_name(self) -> str:
        name = self.client_properties.get("connection_name") if isinstance(self.client_properties, dict) else None
        return self.user_provided_name or (name if isinstance(name, str) else "")

    @property
    def client_library(self) -> str:
        return get_client_library(self.client_properties) if isinstance(self.client_properties, dict) else ""

    @property
    def client_product_and_version(self) -> tuple[str, str]:
        """The application's name and version if the client reports them, otherwise those of its AMQP library."""
        properties = self.client_properties if isinstance(self.client_properties, dict) else {}

        def get_first_property(*keys: str) -> str:
            values = (properties.get(key) for key in keys)
            return next((str(value)[:80] for value in values if value and isinstance(value, str | int | float)), "")

        if version := get_first_property("app_version", "application_version", "service.version"):
            return get_first_property("app", "application", "service.name"), version
        return get_first_property("product"), get_first_property("version")


def get_client_library(properties: Mapping[str, object]) -> str:
    """Return the library that a connection's client properties name. NServiceBus names itself in `client_api`."""
    return str(properties.get("client_api") or properties.get("product") or "")[:80]
