"""One connection as its page shows it: its channels, what each reads and publishes to, and what the client tells."""

from __future__ import annotations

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

# So many channels are asked what they do, 2 ms each [measured].
_MOST_CHANNELS = 25


@dataclass(frozen=True, slots=True)
class ChannelRow:
    """One channel: the queues that it reads, the exchanges that it publishes to, and what it holds of what it may."""

    number: int
    reads: tuple[str, ...]
    publishes: tuple[str, ...]
    delivered: str
    published: str
    unacked: int
    room: int
    confirms: bool

    @property
    def does(self) -> str:
        """Say how fast it publishes and gets messages."""
        publishes = f"publishes {self.published}/s{' with confirms' if self.confirms else ''}" if self.published else ""
        gets = f"gets {self.delivered}/s" if self.delivered else ""
        return ", ".join(filter(None, (publishes, gets))) or "nothing yet"


@dataclass(frozen=True, slots=True)
class ConnectionPage:
    """What the broker told of a connection. `problem` is a sentence where it did not."""

    channels: tuple[ChannelRow, ...] = ()
    more: int = 0
    facts: tuple[tuple[str, str], ...] = ()
    problem: str = ""


def ask(broker: Broker, connection: ClientConnection, *, sees_all_vhosts: bool) -> ConnectionPage:
    """Ask a broker what a connection does. People who see only some vhosts get no host names."""
    try:
        calls = OperationCalls(http_clients(broker).management)
        response = calls.read("connections", connection.name)
        if response is None:
            return ConnectionPage(problem="This connection has ended.")
        listed = calls.read("connections", connection.name, "channels") or []
        channels = [calls.read("channels", channel["name"]) for channel in listed[:_MOST_CHANNELS]]
    except SealedError as error:
        return ConnectionPage(problem=str(error))
    except BrokerError as error:
        return ConnectionPage(
            problem=error.sentence if sees_all_vhosts else f"{broker.name} does not report it at the moment."
        )
    rows = tuple(_channel(channel) for channel in channels if channel)
    hosts = [("From, to", f"{connection.host}:{connection.port} to {connection.node}")] if sees_all_vhosts else []
    return ConnectionPage(rows, max(0, len(listed) - _MOST_CHANNELS), (*hosts, *_facts(response, connection)))


def _channel(channel: Mapping[str, Any]) -> ChannelRow:
    consumers = channel.get("consumer_details") or []
    stats = channel.get("message_stats") or {}
    unacked = channel.get("messages_unacknowledged") or 0
    room = (channel.get("prefetch_count") or 0) * len(consumers)
    return ChannelRow(
        number=channel.get("number") or 0,
        reads=tuple(sorted({consumer["queue"]["name"] for consumer in consumers if consumer.get("queue")})),
        publishes=tuple(
            sorted({target["exchange"]["name"] for target in channel.get("publishes") or [] if target.get("exchange")})
        ),
        delivered=_rate(stats, "deliver_get"),
        published=_rate(stats, "publish"),
        unacked=unacked,
        room=room,
        confirms=bool(channel.get("confirm")),
    )


def _rate(stats: Any, name: str) -> str:
    details = stats.get(f"{name}_details") if isinstance(stats, dict) else None
    return formats.rate(details.get("rate") or 0) if isinstance(details, dict) else ""


def _facts(response: Mapping[str, Any], connection: ClientConnection) -> list[tuple[str, str]]:
    client = response.get("client_properties") or {}
    client = client if isinstance(client, dict) else {}
    library = " ".join(str(client[name]) for name in ("product", "version") if client.get(name))
    size = f"{formats.size(response.get('recv_oct') or 0)}, {formats.size(response.get('send_oct') or 0)}"
    facts = [
        ("Protocol", f"{connection.protocol}, {connection.tls or 'no TLS'}"),
        ("Open since", f"{formats.time_of_day(connection.since_ms)}"),
        ("Heartbeat", f"{response['timeout']} s" if response.get("timeout") else "none"),
        ("Received, sent", size),
        ("Library", library),
        ("Platform", str(client.get("platform") or "")),
    ]
    return [(label, value) for label, value in facts if value]
