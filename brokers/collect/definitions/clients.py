"""Finds stuck consumers and the names of clients, as part of reading a broker's definitions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

from brokers.rabbitmq.channels import ChannelInfo
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Consumer
from brokers.rabbitmq.stuck_consumers import HeldMessages, stuck
from brokers.registry.slots import ObjectName

# Checking a suspect takes one request, about 2 ms [measured].
MOST_CHECKED = 50
StuckConsumers = dict[ObjectName, list[tuple[Consumer, ChannelInfo]]]


def find_stuck(api: Management, consumers: Iterable[Consumer], channels: Iterable[ChannelInfo]) -> StuckConsumers:
    """Return the stuck consumers of each queue. Raises BrokerError.

    The channel list has only the current ack rate. For a suspect, the channel itself reports the last minute's.
    """
    listed = {channel.name: channel for channel in channels}
    checked: dict[str, ChannelInfo | None] = {}
    found: StuckConsumers = {}
    for consumer in consumers:
        channel = listed.get(consumer.channel.name or "")
        if channel is None or consumer.ack_required is False or not _is_stuck(consumer, channel, 0):
            continue
        if channel.name not in checked and len(checked) < MOST_CHECKED:
            checked[channel.name] = None
            with contextlib.suppress(NotFoundError):  # closed since it was listed
                checked[channel.name] = api.channel(channel.name)
        detailed = checked.get(channel.name)
        if detailed is not None and _is_stuck(consumer, detailed, detailed.stats.ack_rate_lately):
            found.setdefault(ObjectName(consumer.queue.vhost, consumer.queue.name), []).append((consumer, channel))
    return found


def stuck_names(consumers: Iterable[tuple[Consumer, ChannelInfo]], clients: Mapping[str, str]) -> tuple[str, ...]:
    """Name consumers by their client, or by their tag if the client has no name.

    Warren's own consumers are left out: a peek holds messages without acking them on purpose.
    """
    names = (clients.get(channel.connection) or consumer.consumer_tag for consumer, channel in consumers)
    return tuple(sorted(name for name in names if not name.startswith("Warren: ")))


def client_names(api: Management) -> dict[str, str]:
    """Return the names that clients gave their connections, by connection. Raises BrokerError."""
    return {connection.name: connection.given_name for connection in api.connections() if connection.given_name}


def _is_stuck(consumer: Consumer, channel: ChannelInfo, ack_rate_lately: float | None) -> bool:
    held = HeldMessages(
        channel.messages_unacknowledged, consumer.prefetch_count, channel.stats.ack_rate, ack_rate_lately
    )
    return stuck(held, stalled=False)
