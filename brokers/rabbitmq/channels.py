"""What the management API tells of channels and connections, as far as Warren reads it. What is missing is None."""

from __future__ import annotations

from typing import Any

from brokers.rabbitmq.structs import ApiStruct, Count, Exchange, MaybeDict


class ConnectionRef(ApiStruct, frozen=True, kw_only=True):
    """Name of a connection inside another object: addresses and ports of both ends."""

    name: str | None = None


class Rate(ApiStruct, frozen=True, kw_only=True):
    """How fast a counter grows, a second: over the last samples, and over the span that was asked for."""

    rate: float | None = None
    avg_rate: float | None = None


def rate_of(details: Rate | list[Any] | None) -> float | None:
    """Return a rate over the broker's last samples, None where it tells none."""
    return details.rate if isinstance(details, Rate) else None


class ChannelStats(ApiStruct, frozen=True, kw_only=True):
    """What was published and delivered on a channel, in messages."""

    publish: Count | None = None
    publish_details: Rate | list[Any] | None = None
    confirm: Count | None = None
    return_unroutable: Count | None = None
    drop_unroutable: Count | None = None
    ack_details: Rate | list[Any] | None = None
    deliver_get_details: Rate | list[Any] | None = None

    @property
    def ack_rate(self) -> float | None:
        """Acknowledgements a second over the broker's last samples."""
        return self.ack_details.rate if isinstance(self.ack_details, Rate) else None

    @property
    def ack_rate_lately(self) -> float | None:
        """Acknowledgements a second over the last minute, None where only the last samples are told."""
        return self.ack_details.avg_rate if isinstance(self.ack_details, Rate) else None

    @property
    def deliver_rate(self) -> float | None:
        """Deliveries a second over the broker's last samples, of automatic acknowledgement too."""
        return self.deliver_get_details.rate if isinstance(self.deliver_get_details, Rate) else None


class ExchangePublishes(ApiStruct, frozen=True, kw_only=True):
    """What a channel published to one exchange. Only the rates mode `detailed` has it."""

    exchange: Exchange = Exchange()
    stats: ChannelStats = ChannelStats()


class ChannelInfo(ApiStruct, frozen=True, kw_only=True):
    """One channel. `prefetch_count` 0 means no limit; statistics are missing until the channel's first tick."""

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
        """The connection's name, empty where unknown."""
        details = self.connection_details
        return (details.name or "") if isinstance(details, ConnectionRef) else ""

    @property
    def stats(self) -> ChannelStats:
        """`message_stats`, all unknown where the broker shows none."""
        return self.message_stats if isinstance(self.message_stats, ChannelStats) else ChannelStats()


class ConnectionInfo(ApiStruct, frozen=True, kw_only=True):
    """One client's connection."""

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
    # Seconds between two heartbeats.
    timeout: int | None = None
    recv_oct: Count | None = None
    send_oct: Count | None = None
    recv_oct_details: Rate | list[Any] | None = None
    send_oct_details: Rate | list[Any] | None = None

    @property
    def given_name(self) -> str:
        """The name that the client gave its connection, empty where it gave none."""
        name = self.client_properties.get("connection_name") if isinstance(self.client_properties, dict) else None
        return self.user_provided_name or (name if isinstance(name, str) else "")
