"""Groups a vhost's publishers and consumers by client name.

The exchanges that a client publishes to are known only if the broker has `management.rates_mode = detailed` (RabbitMQ
3.10 to 4.3).
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from brokers.rabbitmq.connections.clients import summarize_connections
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo, get_current_rate
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME

# Fetching a channel's exchanges takes one request, so only this many of the busiest channels are fetched.
_DETAILED_CHANNELS = 30


@dataclass(slots=True)
class Client:
    """The combined activity of all connections with the same client name in one vhost."""

    vhost: str
    name: str
    connections: int = 0
    channels: int = 0
    # Messages per second by exchange. The key is None if the broker doesn't report the exchange.
    publishes: dict[str | None, float] = field(default_factory=dict)
    queues: set[str] = field(default_factory=set)
    # The highest unacked count among the channels that have a consumer without a prefetch limit.
    unlimited_unacked: int = 0


def fetch_clients(api: Management) -> tuple[Client, ...]:
    """Fetch the clients of all vhosts from a broker. Raises BrokerError."""
    channels = {channel.name: channel for channel in api.list_channels()}
    if api.fetch_overview().rates_mode == "detailed":
        publishing = [channel for channel in channels.values() if channel.stats.publish]
        publishing.sort(key=lambda channel: -(get_current_rate(channel.stats.publish_details) or 0))
        for channel in publishing[:_DETAILED_CHANNELS]:
            try:
                channels[channel.name] = api.fetch_channel(channel.name)
            except NotFoundError:
                del channels[channel.name]
    connections = [one for one in api.list_connections() if one.client_provided_name != TAP_CONNECTION_NAME]
    return group_connections_into_clients(connections, channels.values(), api.list_consumers_with_prefetch())


def group_connections_into_clients(
    connections: Iterable[ConnectionInfo], channels: Iterable[ChannelInfo], consumers: Iterable[Consumer]
) -> tuple[Client, ...]:
    """Combine connections, channels and consumers into one Client per vhost and client name."""
    named: dict[tuple[str, str], Client] = {}
    by_connection: dict[str, Client] = {}
    for connection in summarize_connections(connections, ()):
        key = (connection.vhost, connection.client)
        by_connection[connection.name] = named.setdefault(key, Client(*key))
        named[key].connections += 1
    # The lists were fetched at different times, so one may have entries that another lacks.
    listed = {channel.name: channel for channel in channels if channel.connection in by_connection}
    for channel in listed.values():
        _add_channel_stats_to_client(by_connection[channel.connection], channel)
    for consumer in consumers:
        client = by_connection.get(consumer.channel.connection_name or "")
        if client is None:
            continue
        client.queues.add(consumer.queue.name)
        # Only AMQP 0-9-1 consumers, and STOMP consumers before RabbitMQ 4.4, have a channel.
        own = listed.get(consumer.channel.name or "")
        if own and consumer.ack_required and consumer.prefetch_count == 0 and not own.global_prefetch_count:
            client.unlimited_unacked = max(client.unlimited_unacked, own.messages_unacknowledged or 0)
    return tuple(named[key] for key in sorted(named))


def _add_channel_stats_to_client(client: Client, channel: ChannelInfo) -> None:
    client.channels += 1
    by_exchange = [(entry.exchange.name, entry.stats) for entry in channel.publishes or ()]
    for exchange, stats in by_exchange or ((None, channel.stats),):
        if stats.publish:
            rate = get_current_rate(stats.publish_details) or 0
            client.publishes[exchange] = client.publishes.get(exchange, 0) + rate
