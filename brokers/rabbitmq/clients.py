"""Who is connected to a broker: each connection with what its channels do together. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.channels import ChannelInfo, ConnectionInfo, rate_of

# Protocols whose messages RabbitMQ counts by channel.
_COUNTED = "AMQP 0"


class ClientState(StrEnum):
    """A connection's state."""

    RUNNING = "running"
    FLOW = "flow"
    BLOCKED = "blocked"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConnection:
    """One connection. Rates are messages a second; what is unknown is NaN.

    `client` is the name that the client gave it, else its user. `room` is how many messages it may hold unacknowledged:
    infinite without a limit, 0 without consumers. `tls` is empty where the connection isn't encrypted.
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
    published: float = math.nan
    delivered: float = math.nan
    unacked: float = math.nan
    room: float = math.nan

    @property
    def is_full(self) -> bool:
        """It holds all that it may: it gets nothing until it acknowledges."""
        return 0 < self.room <= self.unacked

    @property
    def is_idle(self) -> bool:
        """It neither publishes, nor gets or holds anything."""
        return self.published == self.delivered == self.unacked == 0


def clients(connections: Iterable[ConnectionInfo], channels: Iterable[ChannelInfo]) -> tuple[ClientConnection, ...]:
    """Return connections with the sums of their channels."""
    by_connection: dict[str, list[ChannelInfo]] = defaultdict(list)
    for channel in channels:
        by_connection[channel.connection].append(channel)
    return tuple(_client(connection, by_connection.get(connection.name, ())) for connection in connections)


def _client(connection: ConnectionInfo, channels: Sequence[ChannelInfo]) -> ClientConnection:
    protocol = _protocol(connection.protocol)
    sums = {}
    if protocol.startswith(_COUNTED):
        sums = {
            "channels": float(len(channels)),
            "published": _sum(rate_of(channel.stats.publish_details) for channel in channels),
            "delivered": _sum(channel.stats.deliver_rate for channel in channels),
            "unacked": _sum(channel.messages_unacknowledged for channel in channels),
            "room": float(sum(map(_room, channels))),
        }
    # RabbitMQ's own, such as a shovel's, have no user.
    user = "(internal)" if connection.user in {None, "none"} else connection.user
    return ClientConnection(
        name=connection.name,
        client=connection.given_name or user or connection.name,
        vhost=connection.vhost,
        user=connection.user or "",
        node=connection.node or "",
        host=connection.peer_host or "",
        port=str(connection.peer_port or ""),
        state=_state(connection.state),
        protocol=protocol,
        tls=_tls(connection),
        since_ms=connection.connected_at,
        **sums,
    )


def _sum(values: Iterable[float | None]) -> float:
    """Sum figures; a channel that did nothing yet has none."""
    return float(sum(value or 0 for value in values))


def _room(channel: ChannelInfo) -> float:
    """Return how many messages a channel may hold: its prefetch holds for each of its consumers."""
    if not channel.consumer_count:
        return 0
    return channel.consumer_count * channel.prefetch_count if channel.prefetch_count else math.inf


def _state(state: str | None) -> ClientState:
    # `blocking` is one that will be blocked as soon as it publishes.
    return {"blocked": ClientState.BLOCKED, "flow": ClientState.FLOW}.get(state or "", ClientState.RUNNING)


def _protocol(protocol: object) -> str:
    """Return a protocol's name: `AMQP 0-9-1`, `AMQP 1.0`, `MQTT 5.0`, `Stream`."""
    if isinstance(protocol, list):
        protocol = " ".join(map(str, protocol))
    text = str(protocol or "")
    return {"stream": "Stream", "AMQP 1-0": "AMQP 1.0", "AMQP 0-0": "AMQP 0-9-1"}.get(text, text)


def _tls(connection: ConnectionInfo) -> str:
    if not connection.ssl:
        return ""
    return (connection.ssl_protocol or "TLS").replace("tlsv", "TLS ")
