"""One connection as its page shows it: its channels, what each reads and publishes to, and what the client tells."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.clients import ClientConnection
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.queries.tiles import Tile

# Each channel's details take a request of 2 ms [measured]. The channel list has the rest.
_MOST_CHANNELS = 25


@dataclass(frozen=True, slots=True)
class ChannelRow:
    """A channel with its queues and exchanges. A rate is empty if there is none; `limit` is the total prefetch."""

    number: int
    queues: tuple[str, ...]
    exchanges: tuple[str, ...]
    delivered: str
    published: str
    unacked: int
    limit: int
    confirms: bool


@dataclass(frozen=True, slots=True)
class ConnectionPage:
    """A connection's details. `problem` says why they could not be read; `gone` means that it has closed."""

    channels: tuple[ChannelRow, ...] = ()
    channel_count: int = 0
    facts: tuple[tuple[str, str], ...] = ()
    problem: str = ""
    gone: bool = False


def tiles_of(connection: ClientConnection) -> tuple[Tile, ...]:
    """Return the sums of a connection's channels, or nothing for a protocol without channel statistics."""
    if math.isnan(connection.channels):
        return ()
    limit = "No prefetch limit" if math.isinf(connection.room) else f"Prefetch limit {formats.count(connection.room)}"
    return (
        Tile("Channels", formats.count(connection.channels)),
        Tile("Publish rate", formats.rate(connection.published), "/s"),
        Tile("Delivery rate", formats.rate(connection.delivered), "/s"),
        Tile("Unacked", formats.count(connection.unacked), detail=limit if connection.room else "No consumers"),
    )


def read_connection(broker: Broker, connection: ClientConnection, *, sees_all_vhosts: bool) -> ConnectionPage:
    """Query the broker for a connection's details. Hosts require access to the whole broker."""
    try:
        calls = OperationCalls(http_clients(broker).management)
        response = calls.read("connections", connection.name)
        if response is None:
            return ConnectionPage(gone=True)
        listed = calls.read("connections", connection.name, "channels") or []
        channels = [calls.read("channels", channel["name"]) for channel in listed[:_MOST_CHANNELS]]
    except SealedError as error:
        return ConnectionPage(problem=str(error))
    except BrokerError as error:
        return ConnectionPage(problem=error.sentence if sees_all_vhosts else f"The request to {broker.name} failed.")
    rows = tuple(_channel(channel) for channel in channels if channel)
    hosts = (
        [("Client address", f"{connection.host}:{connection.port}"), ("Node", connection.node)]
        if sees_all_vhosts
        else []
    )
    return ConnectionPage(rows, len(listed), (*hosts, *_facts(response, connection)))


def _channel(channel: Mapping[str, Any]) -> ChannelRow:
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
        delivered=_rate(stats, "deliver_get"),
        published=_rate(stats, "publish"),
        unacked=unacked,
        limit=limit,
        confirms=bool(channel.get("confirm")),
    )


def _rate(stats: Any, name: str) -> str:
    details = stats.get(f"{name}_details") if isinstance(stats, dict) else None
    return formats.per_second(details.get("rate") or 0) if isinstance(details, dict) else ""


def _facts(response: Mapping[str, Any], connection: ClientConnection) -> list[tuple[str, str]]:
    client = response.get("client_properties") or {}
    client = client if isinstance(client, dict) else {}
    library = " ".join(str(client[name]) for name in ("product", "version") if client.get(name))
    received, sent = (formats.size(response[key]) if key in response else "" for key in ("recv_oct", "send_oct"))
    facts = [
        ("User", connection.user),
        ("Protocol", f"{connection.protocol}, {connection.tls or 'no TLS'}"),
        ("Connected", f"{formats.time_of_day(connection.since_ms)}"),
        ("Heartbeat", f"{response['timeout']} s" if response.get("timeout") else "disabled"),
        ("From client", received),
        ("To client", sent),
        ("Client library", library),
        ("Platform", str(client.get("platform") or "")),
    ]
    return [(label, value) for label, value in facts if value]
