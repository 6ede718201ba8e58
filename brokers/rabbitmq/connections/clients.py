"""Summarizes each of a broker's client connections by adding up the metrics of its channels."""

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo, get_current_rate

# The prefix of the protocols for which RabbitMQ counts messages per channel.
_COUNTED = "AMQP 0"
# A client with a channel limit this low is expected to use all of its channels.
_POOL_CHANNELS = 16


class ClientState(StrEnum):
    RUNNING = "running"
    FLOW = "flow"
    BLOCKED = "blocked"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConnection:
    """A client connection, with metrics summed over its channels.

    Rates are in messages per second, and unknown values are NaN.

    - `client` is the client-provided connection name, or the username if there is none.
    - `room` is the total prefetch limit of the connection's consumers. It is infinite if there is no limit, and 0 if
      there are no consumers.
    - `tls` is the TLS version, or empty if the connection is unencrypted.
    """

    name: str
    client: str
    vhost: str
    user: str = ""
    node: str = ""
    host: str = ""
    port: str = ""
    state: ClientState = ClientState.RUNNING
    protocol: str = ""
    tls: str = ""
    since_ms: int | None = None
    channels: float = math.nan
    # 0 if there is no limit, or if the limit is unknown.
    channel_max: int = 0
    published: float = math.nan
    delivered: float = math.nan
    unacked: float = math.nan
    room: float = math.nan

    @property
    def is_full(self) -> bool:
        """Whether the connection has reached its prefetch limit, so that deliveries to it are paused."""
        return 0 < self.room <= self.unacked

    @property
    def is_near_channel_limit(self) -> bool:
        return is_near_channel_limit(self.channels, self.channel_max)

    @property
    def is_idle(self) -> bool:
        return self.published == self.delivered == self.unacked == 0


def is_near_channel_limit(channels: float, channel_max: float, share: float = 0.9) -> bool:
    return channel_max > _POOL_CHANNELS and channels >= share * channel_max


def summarize_connections(
    connections: Iterable[ConnectionInfo], channels: Iterable[ChannelInfo]
) -> tuple[ClientConnection, ...]:
    by_connection: dict[str, list[ChannelInfo]] = defaultdict(list)
    for channel in channels:
        by_connection[channel.connection].append(channel)
    return tuple(
        _summarize_connection(connection, by_connection.get(connection.name, ())) for connection in connections
    )


def _summarize_connection(connection: ConnectionInfo, channels: Sequence[ChannelInfo]) -> ClientConnection:
    protocol = format_protocol(connection.protocol)
    sums = {}
    if protocol.startswith(_COUNTED):
        sums = {
            "channels": float(len(channels)),
            "published": _sum_ignoring_none(get_current_rate(channel.stats.publish_details) for channel in channels),
            "delivered": _sum_ignoring_none(channel.stats.deliver_rate for channel in channels),
            "unacked": _sum_ignoring_none(channel.messages_unacknowledged for channel in channels),
            "room": float(sum(map(_compute_prefetch_limit, channels))),
        }
    # RabbitMQ's internal connections, such as those of shovels, have no user.
    user = "(internal)" if connection.user in {None, "none"} else connection.user
    return ClientConnection(
        name=connection.name,
        client=connection.client_provided_name or user or connection.name,
        vhost=connection.vhost,
        user=connection.user or "",
        node=connection.node or "",
        host=connection.peer_host or "",
        port=str(connection.peer_port or ""),
        state=_parse_connection_state(connection.state),
        protocol=protocol,
        tls=_format_tls_version(connection),
        since_ms=connection.connected_at,
        channel_max=int(connection.channel_max or 0),
        **sums,
    )


def _sum_ignoring_none(values: Iterable[float | None]) -> float:
    """Sum the values, counting None as 0, because RabbitMQ reports None for an inactive channel."""
    return float(sum(value or 0 for value in values))


def _compute_prefetch_limit(channel: ChannelInfo) -> float:
    """Return how many unacked messages a channel may hold: its prefetch count times its consumer count."""
    if not channel.consumer_count:
        return 0
    return channel.consumer_count * channel.prefetch_count if channel.prefetch_count else math.inf


def _parse_connection_state(state: str | None) -> ClientState:
    # A `blocking` connection is only blocked once it publishes, so it counts as running.
    return {"blocked": ClientState.BLOCKED, "flow": ClientState.FLOW}.get(state or "", ClientState.RUNNING)


def format_protocol(protocol: object) -> str:
    """Return a protocol's display name, such as `AMQP 0-9-1`, `AMQP 1.0`, `MQTT 5.0` or `Stream`."""
    if isinstance(protocol, list):
        protocol = " ".join(map(str, protocol))
    text = str(protocol or "")
    return {"stream": "Stream", "AMQP 1-0": "AMQP 1.0", "AMQP 0-0": "AMQP 0-9-1"}.get(text, text)


def _format_tls_version(connection: ConnectionInfo) -> str:
    if not connection.ssl:
        return ""
    return (connection.ssl_protocol or "TLS").replace("tlsv", "TLS ")
