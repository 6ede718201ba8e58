"""Builds the page for one connection, with its channels and client properties."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from brokers.core.text import formats
from brokers.rabbitmq.connections.clients import ClientConnection
from brokers.rabbitmq.connections.publish_outcomes import infer_nacked_count
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.channels import ChannelInfo
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from dashboard.core.tiles import Tile

# Each channel's details need one request, measured at 2 ms. The remaining channels are in the channel list.
_MOST_CHANNELS = 25


@dataclass(frozen=True, slots=True)
class ChannelRow:
    """A row of the channel table. `limit` is the total prefetch count. An unknown rate is an empty string."""

    number: int
    queues: tuple[str, ...]
    exchanges: tuple[str, ...]
    delivered: str
    published: str
    unacked: int
    limit: int
    confirms: bool
    # The published messages that failed or are waiting for a confirm, such as `90 returned`.
    failures: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ConnectionPage:
    """A connection's page. `problem` is the error message of a failed request. `gone` is true once it has closed."""

    channels: tuple[ChannelRow, ...] = ()
    channel_count: int = 0
    facts: tuple[tuple[str, str], ...] = ()
    problem: str = ""
    gone: bool = False


def build_connection_tiles(connection: ClientConnection) -> tuple[Tile, ...]:
    """Return stat tiles with the totals of a connection's channels, if its protocol reports them."""
    if math.isnan(connection.channels):
        return ()
    limit = "No prefetch limit"
    if not math.isinf(connection.room):
        limit = f"Prefetch limit {formats.format_count(connection.room)}"
    return (
        Tile(
            "Channels",
            formats.format_count(connection.channels),
            f"of {connection.channel_max:,}" if connection.channel_max else "",
            "Near the channel limit" if connection.is_near_channel_limit else "",
        ),
        Tile("Publish rate", formats.format_rate(connection.published), "/s"),
        Tile("Delivery rate", formats.format_rate(connection.delivered), "/s"),
        Tile("Unacked", formats.format_count(connection.unacked), detail=limit if connection.room else "No consumers"),
    )


def fetch_connection_page(broker: Broker, connection: ClientConnection, *, sees_all_vhosts: bool) -> ConnectionPage:
    """Fetch a connection's details. The client's address and the node require access to all vhosts."""
    try:
        calls = OperationCalls(get_http_clients(broker).management)
        response = calls.fetch_json("connections", connection.name)
        if response is None:
            return ConnectionPage(gone=True)
        listed = calls.fetch_json("connections", connection.name, "channels") or []
        channels = [calls.fetch_json("channels", channel["name"]) for channel in listed[:_MOST_CHANNELS]]
    except DecryptionError as error:
        return ConnectionPage(problem=str(error))
    except BrokerError as error:
        return ConnectionPage(problem=error.detail if sees_all_vhosts else f"The request to {broker.name} failed.")
    rows = tuple(_build_channel_row(channel) for channel in channels if channel)
    hosts: list[tuple[str, str]] = []
    if sees_all_vhosts:
        hosts = [("Client address", f"{connection.host}:{connection.port}"), ("Node", connection.node)]
    return ConnectionPage(rows, len(listed), (*hosts, *_list_connection_details(response, connection)))


def _build_channel_row(channel: Mapping[str, Any]) -> ChannelRow:
    consumers = channel.get("consumer_details") or []
    stats = channel.get("message_stats") or {}
    unacked = channel.get("messages_unacknowledged") or 0
    limit = (channel.get("prefetch_count") or 0) * len(consumers)
    return ChannelRow(
        number=channel.get("number") or 0,
        queues=tuple(sorted({consumer["queue"]["name"] for consumer in consumers if consumer.get("queue")})),
        exchanges=tuple(
            sorted({target["exchange"]["name"] for target in channel.get("publishes") or [] if target.get("exchange")})
        ),
        delivered=_format_stats_rate(stats, "deliver_get"),
        published=_format_stats_rate(stats, "publish"),
        unacked=unacked,
        limit=limit,
        confirms=bool(channel.get("confirm")),
        failures=_list_publish_failures(msgspec.convert(channel, ChannelInfo)),
    )


def _list_publish_failures(channel: ChannelInfo) -> tuple[str, ...]:
    counts = {
        "nacked (inferred)": infer_nacked_count(channel),
        "returned": channel.stats.return_unroutable or 0,
        "dropped": channel.stats.drop_unroutable or 0,
        "unconfirmed": channel.messages_unconfirmed or 0,
    }
    return tuple(f"{formats.format_count(count)} {label}" for label, count in counts.items() if count > 0)


def _format_stats_rate(stats: Any, name: str) -> str:
    details = stats.get(f"{name}_details") if isinstance(stats, dict) else None
    return formats.format_per_second(details.get("rate") or 0) if isinstance(details, dict) else ""


def _list_connection_details(response: Mapping[str, Any], connection: ClientConnection) -> list[tuple[str, str]]:
    client = response.get("client_properties") or {}
    client = client if isinstance(client, dict) else {}
    library = " ".join(str(client[name]) for name in ("product", "version") if client.get(name))
    received, sent = (formats.format_size(response[key]) if key in response else "" for key in ("recv_oct", "send_oct"))
    facts = [
        ("User", connection.user),
        ("Protocol", f"{connection.protocol}, {connection.tls or 'no TLS'}"),
        ("Connected", f"{formats.format_time_of_day(connection.since_ms)}"),
        ("Heartbeat", f"{response['timeout']} s" if response.get("timeout") else "disabled"),
        ("From client", received),
        ("To client", sent),
        ("Client library", library),
        ("Platform", str(client.get("platform") or "")),
    ]
    return [(label, value) for label, value in facts if value]
