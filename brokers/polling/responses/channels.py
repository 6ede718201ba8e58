"""Summarizes consumer prefetch limits and publisher confirm usage from channel data.

Channel data is fetched only when the broker's definitions are refreshed, not in every poll.
"""

import heapq
from collections.abc import Iterable, Mapping
from functools import partial

import msgspec

from brokers.core.decoders import decode_stored_json
from brokers.rabbitmq.management.channels import ChannelInfo, Rate
from brokers.rabbitmq.management.structs import Consumer
from brokers.registry.slots import ObjectName

# Maximum number of channels kept in each list (with and without confirms).
KEPT = 20
_KEPT_BEHIND = 200


def sum_prefetch_by_queue(consumers: Iterable[Consumer]) -> dict[ObjectName, tuple[int | None, int]]:
    """Return each queue's total prefetch limit and number of consumers.

    The total is None (unlimited) if any consumer has no prefetch limit or uses automatic acknowledgment. On a queue
    with a single active consumer, the standby consumers don't add to the total.
    """
    by_queue: dict[ObjectName, tuple[int | None, int]] = {}
    for consumer in consumers:
        name = ObjectName(consumer.queue.vhost, consumer.queue.name)
        limit, many = by_queue.get(name, (0, 0))
        if consumer.activity_status != "waiting":
            unlimited = limit is None or not consumer.prefetch_count or consumer.ack_required is False
            limit = None if unlimited else (limit or 0) + (consumer.prefetch_count or 0)
        by_queue[name] = limit, many + 1
    return by_queue


class Publisher(msgspec.Struct, frozen=True, omit_defaults=True):
    """A channel that publishes messages. Fields are None if unknown.

    - `unconfirmed`: the number of messages waiting for a publisher confirm.
    - `published`: the number of messages published since the channel was opened.
    - `rate`: the publish rate in messages per second.
    """

    channel: str
    connection: str
    vhost: str
    user: str | None = None
    unconfirmed: int | None = None
    prefetch: int | None = None
    published: int | None = None
    rate: float | None = None
    # The client-provided connection name.
    client: str = ""
    confirmed: int = 0

    @property
    def missing(self) -> int:
        """The publishes that were nacked, or are still waiting for their confirm."""
        return (self.published or 0) - self.confirmed


class Publishers(msgspec.Struct, frozen=True):
    """A summary of the channels that publish to a broker.

    - `waiting`: the channels with the most unconfirmed messages, in descending order.
    - `without_confirms`: the busiest channels that don't use publisher confirms, in descending order.
    - `at_ms`: when the channels were fetched, or None if the request failed.
    - `channels`: the total number of channels, or None if the request failed.
    - `why`: the reason why the request failed.
    """

    at_ms: int | None = None
    channels: int | None = None
    waiting: tuple[Publisher, ...] = ()
    without_confirms: tuple[Publisher, ...] = ()
    # Total number of channels that publish without confirms, including those not listed.
    without_confirms_count: int | None = None
    why: str = ""
    # The confirming channels that have fewer confirms than publishes.
    behind: tuple[Publisher, ...] = ()


def summarize_publishers(
    channels: Iterable[ChannelInfo] | None, at_ms: int, why: str = "", clients: Mapping[str, str] | None = None
) -> Publishers:
    """If the channels could not be fetched (`channels` is None), the summary has only the error message `why`."""
    if channels is None:
        return Publishers(why=why)
    listed, named = list(channels), partial(_build_publisher, clients=clients or {})
    waiting = [channel for channel in listed if channel.confirm and channel.messages_unconfirmed]
    bare = list(filter(_publishes_without_confirms, listed))
    behind = [named(one) for one in listed if one.confirm and (one.stats.publish or 0) > (one.stats.confirm or 0)]
    return Publishers(
        at_ms=at_ms,
        channels=len(listed),
        waiting=tuple(map(named, heapq.nlargest(KEPT, waiting, key=lambda channel: channel.messages_unconfirmed or 0))),
        without_confirms=tuple(map(named, heapq.nlargest(KEPT, bare, key=_get_activity_sort_key))),
        without_confirms_count=len(bare),
        behind=tuple(heapq.nlargest(_KEPT_BEHIND, behind, key=lambda one: one.missing)),
    )


def decode_publishers(stored: bytes | memoryview) -> Publishers:
    return decode_stored_json(stored, Publishers) or Publishers()


def _build_publisher(channel: ChannelInfo, clients: Mapping[str, str]) -> Publisher:
    return Publisher(
        channel=channel.name,
        connection=channel.connection,
        vhost=channel.vhost,
        user=channel.user,
        unconfirmed=channel.messages_unconfirmed,
        prefetch=channel.prefetch_count or None,
        published=channel.stats.publish,
        confirmed=channel.stats.confirm or 0,
        rate=_get_publish_rate(channel),
        client=clients.get(channel.connection, ""),
    )


def _get_publish_rate(channel: ChannelInfo) -> float | None:
    details = channel.stats.publish_details
    return details.rate if isinstance(details, Rate) else None


def _publishes_without_confirms(channel: ChannelInfo) -> bool:
    # A commit also confirms a publish.
    return bool(channel.stats.publish) and channel.uses_confirms is False and not channel.transactional


def _get_activity_sort_key(channel: ChannelInfo) -> tuple[float, int]:
    return _get_publish_rate(channel) or 0.0, channel.stats.publish or 0
