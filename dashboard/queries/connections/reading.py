"""The connections of a broker, asked for while someone looks at them.

The management API computes every connection and channel for any page of them: a page of 50 of 1,200 channels takes it
half as long as all [measured on 4.3]. So all are read at once, and kept for so long that it costs the broker no more
than the budget of polling.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from brokers import leases
from brokers.rabbitmq.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.clients import ClientConnection, clients
from brokers.rabbitmq.management import Management
from brokers.registry.models import Broker
from dashboard.queries.connections.handles import handle_of
from dashboard.queries.while_watched import Reading, WhileWatched, kept_s


@dataclass(frozen=True, kw_only=True)
class ConnectionReading(Reading):
    """A broker's connections, and the responses from which its channels are listed on demand."""

    connections: tuple[ClientConnection, ...] = ()
    connection_infos: Sequence[ConnectionInfo] = ()
    channel_infos: Sequence[ChannelInfo] = ()

    @cached_property
    def by_handle(self) -> dict[str, ClientConnection]:
        """The connections by what stands for them in URLs and forms, where no host may be."""
        return {handle_of(connection.name)[:20]: connection for connection in self.connections}

    @cached_property
    def channels(self) -> list[tuple[str, ClientConnection, ChannelInfo]]:
        """Each channel after its connection's handle and the connection, whose sums count only that channel."""
        handles = {connection.name: handle for handle, connection in self.by_handle.items()}
        infos = {info.name: info for info in self.connection_infos}
        channels = [
            (handles[info.name], clients([info], [channel])[0], channel)
            for channel in self.channel_infos
            # A connection may have opened between the two requests.
            if (info := infos.get(channel.connection)) is not None
        ]
        return sorted(channels, key=lambda one: (one[1].client.casefold(), one[0], one[2].number or 0))


def _read(api: Management, broker: Broker) -> ConnectionReading:
    connections, channels = api.connections(), api.client_channels()
    lasts = kept_s(len(connections) + len(channels), broker.budget_percent)
    return ConnectionReading(
        at_ms=leases.now_ms(),
        connections=clients(connections, channels),
        connection_infos=connections,
        channel_infos=channels,
        kept_s=lasts,
    )


CONNECTED = WhileWatched(ConnectionReading, _read)
