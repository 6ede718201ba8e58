"""Detects stuck consumers and looks up client names during a definitions refresh."""

import contextlib
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from brokers.metrics.consumer_states.pauses import FIRST_GRACE_S
from brokers.rabbitmq.connections.stuck_consumers import HeldMessages, is_consumer_stuck
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.channels import ChannelInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Consumer
from brokers.registry.slots import ObjectName

# Checking a channel takes one request, about 2 ms (measured).
MOST_CHECKED = 50
_MAX_CLIENTS, _MAX_NAME_LENGTH = 20, 120
_MANY_UNACKED = 5
StuckConsumers = dict[ObjectName, list[tuple[Consumer, ChannelInfo]]]


class Client(NamedTuple):
    """The properties that a client reports when it connects. Any field may be empty."""

    name: str
    product: str
    version: str
    connected_ms: int | None = None

    @property
    def is_warren(self) -> bool:
        return self.name.startswith("Warren: ")


def find_stuck_consumers(
    api: Management, consumers: Iterable[Consumer], channels: Iterable[ChannelInfo]
) -> StuckConsumers:
    """Return the stuck consumers of each queue. Raises BrokerError if a request fails.

    A consumer that looks stuck is confirmed by checking its channel's ack rate over the last minute. This takes an
    extra request per channel, because `channels` has only the current rate.
    """
    listed = {channel.name: channel for channel in channels}
    checked: dict[str, ChannelInfo | None] = {}
    found: StuckConsumers = {}
    for consumer in consumers:
        channel = listed.get(consumer.channel.name or "")
        if channel is None or consumer.ack_required is False or not _is_consumer_stuck_on_channel(consumer, channel, 0):
            continue
        if channel.name not in checked and len(checked) < MOST_CHECKED:
            checked[channel.name] = None
            with contextlib.suppress(NotFoundError):  # closed since it was listed
                checked[channel.name] = api.fetch_channel(channel.name)
        detailed = checked.get(channel.name)
        if detailed is not None and _is_consumer_stuck_on_channel(consumer, detailed, detailed.stats.average_ack_rate):
            found.setdefault(ObjectName(consumer.queue.vhost, consumer.queue.name), []).append((consumer, channel))
    return found


def find_queues_without_channel_statistics(
    consumers: Iterable[Consumer] | None, channels: Iterable[ChannelInfo] | None
) -> set[ObjectName]:
    """Return the queues with a consumer whose channel statistics are missing, as happens on an overloaded broker."""
    if consumers is None or channels is None:
        return set()
    known = {channel.name for channel in channels if channel.messages_unacknowledged is not None}
    return {ObjectName(one.queue.vhost, one.queue.name) for one in consumers if one.channel.name not in known}


def get_channel_key(channel: ChannelInfo) -> int:
    """Return a short ID for a channel that doesn't reveal the client's address."""
    return zlib.crc32(channel.name.encode(errors="replace"))


def confirm_stuck_consumers(
    suspects: Iterable[tuple[Consumer, ChannelInfo]],
    before: Iterable[tuple[int, int, int]],
    job_s: float | None,
    now_ms: int,
) -> tuple[list[tuple[Consumer, ChannelInfo]], tuple[tuple[int, int, int], ...]]:
    """Return the suspects that have not acked for two of the queue's jobs, and the new `silent_channels`.

    `job_s` is the normal time between a consumer's acks: 0 if they are prompt, and None if it is unknown.
    """
    wait_ms = 1000 * (FIRST_GRACE_S if job_s is None else 2 * job_s)
    known = {(key, acks): since_ms for key, acks, since_ms in before}
    stuck, silent = [], set()
    for consumer, channel in suspects:
        identity = get_channel_key(channel), channel.stats.ack or 0
        since_ms = min(now_ms, known.get(identity, now_ms))
        silent.add((*identity, since_ms))
        if now_ms - since_ms >= wait_ms:
            stuck.append((consumer, channel))
    return stuck, tuple(sorted(silent))


def list_stuck_consumer_names(
    consumers: Iterable[tuple[Consumer, ChannelInfo]], clients: Mapping[str, str]
) -> tuple[str, ...]:
    """Return each consumer's client name, or its consumer tag if the client has no name.

    Warren's own consumers are omitted, because they leave messages unacknowledged on purpose.
    """
    names = (clients.get(channel.connection) or consumer.consumer_tag for consumer, channel in consumers)
    return tuple(sorted(name for name in names if not name.startswith("Warren: ")))


def list_clients_by_queue(
    consumers: Iterable[Consumer], clients: Mapping[str, str]
) -> dict[ObjectName, tuple[str, ...]]:
    """Return the connection names of each queue's subscribers, except Warren. An unnamed one is `user@address`."""
    found: dict[ObjectName, set[str]] = {}
    for consumer in consumers:
        name = _get_client_name(consumer, clients)
        if name and not name.startswith("Warren: ") and not consumer.is_warrens:
            found.setdefault(ObjectName(consumer.queue.vhost, consumer.queue.name), set()).add(name)
    return {queue: tuple(sorted(names)[:_MAX_CLIENTS]) for queue, names in found.items()}


def find_main_holders(
    consumers: Iterable[Consumer], channels: Iterable[ChannelInfo], clients: Mapping[str, str]
) -> dict[ObjectName, str]:
    """Return the client that holds most of each queue's unacked messages, if the queue has several clients."""
    # RabbitMQ counts unacked messages per channel.
    shares = {one.name: (one.messages_unacknowledged or 0) // (one.consumer_count or 1) for one in channels}
    held: dict[ObjectName, Counter[str]] = defaultdict(Counter)
    for consumer in consumers if any(shares.values()) else ():
        queue = ObjectName(consumer.queue.vhost, consumer.queue.name)
        held[queue][_get_client_name(consumer, clients)] += shares.get(consumer.channel.name or "", 0)
    return {
        queue: name
        for queue, counts in held.items()
        for name, count in counts.most_common(1)
        if len(counts) > 1 and count >= max(_MANY_UNACKED, 0.75 * counts.total())
    }


def _get_client_name(consumer: Consumer, clients: Mapping[str, str]) -> str:
    channel = consumer.channel
    name = clients.get(channel.connection_name or "") or "@".join(filter(None, (channel.user, channel.peer_host)))
    return name[:_MAX_NAME_LENGTH]


def fetch_clients_by_connection(api: Management) -> dict[str, Client]:
    """Return the client properties by connection name. Raises BrokerError."""
    return {
        one.name: Client(one.client_provided_name, *one.client_product_and_version, one.connected_at)
        for one in api.list_connections_with_properties()
    }


def _is_consumer_stuck_on_channel(consumer: Consumer, channel: ChannelInfo, ack_rate_lately: float | None) -> bool:
    held = HeldMessages(
        channel.messages_unacknowledged, consumer.prefetch_count, channel.stats.ack_rate, ack_rate_lately
    )
    return is_consumer_stuck(held, stalled=False)
