"""Fetches a broker's connections while a user is viewing them, and caches them to limit the broker's load.

The request isn't paginated, because RabbitMQ takes almost as long to return one page as the full list.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from brokers.core import clock
from brokers.rabbitmq.connections.clients import ClientConnection, summarize_connections
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.registry.models import Broker
from dashboard.common.on_demand import FetchResult, OnDemandReader, compute_cache_ttl_seconds
from dashboard.connections.queries.handles import hash_connection_name


@dataclass(frozen=True, kw_only=True)
class FetchedConnections(FetchResult):
    """A broker's connections at one time, with the raw API responses needed to list their channels."""

    connections: tuple[ClientConnection, ...] = ()
    connection_infos: Sequence[ConnectionInfo] = ()
    channel_infos: Sequence[ChannelInfo] = ()

    @cached_property
    def connections_by_name_hash(self) -> dict[str, ClientConnection]:
        """The connections, keyed by the opaque handles that identify them in URLs and forms."""
        return {hash_connection_name(connection.name)[:20]: connection for connection in self.connections}

    @cached_property
    def channels(self) -> list[tuple[str, ClientConnection, ChannelInfo]]:
        """A (handle, connection, channel) tuple for each channel. The connection has only that channel's statistics."""
        handles = {connection.name: handle for handle, connection in self.connections_by_name_hash.items()}
        infos = {info.name: info for info in self.connection_infos}
        channels = [
            (handles[info.name], summarize_connections([info], [channel])[0], channel)
            for channel in self.channel_infos
            # A connection may have opened between the two requests.
            if (info := infos.get(channel.connection)) is not None
        ]
        return sorted(channels, key=lambda one: (one[1].client.casefold(), one[0], one[2].number or 0))


def _fetch_connections(api: Management, broker: Broker) -> FetchedConnections:
    connections, channels = api.list_connections(), api.list_client_channels()
    lasts = compute_cache_ttl_seconds(len(connections) + len(channels), broker.budget_percent)
    return FetchedConnections(
        at_ms=clock.now_ms(),
        connections=summarize_connections(connections, channels),
        connection_infos=connections,
        channel_infos=channels,
        kept_s=lasts,
    )


CONNECTED = OnDemandReader(FetchedConnections, _fetch_connections)
