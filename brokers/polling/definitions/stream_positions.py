"""Updates the remembered positions of stream consumers during a definitions refresh."""

import re
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Final

import numpy as np

from brokers.core.nul_characters import replace_nul_characters
from brokers.metrics.consumer_states.streams.positions import StreamPositions, Subscription, update_positions
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.responses.streams import KEPT, TappedStream
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.management.structs import QueueRef
from brokers.registry.slots import ObjectIndex

_GENERATED_TAG: Final = re.compile(r"amq\.|ctag|stream\.subid|None\d")
_NAME_LENGTH: Final = 120
_HISTORY_SAMPLES: Final = 13


def update_stream_positions(
    before: Mapping[int, StreamPositions], declared: BrokerDefinitions, directory: ObjectIndex, now_ms: int
) -> dict[int, StreamPositions]:
    """Return the positions by stream ID. They stay as they were if the consumers couldn't be listed."""
    if declared.queues is None:
        return dict(before)
    slots = {
        (queue.vhost, queue.name): slot
        for queue in declared.queues
        if queue.type == "stream" and (slot := directory.get_object_id(Kind.QUEUE, queue.vhost, queue.name)) is not None
    }
    after = {slot: before[slot] for slot in slots.values() if slot in before}
    snapshot = get_latest_snapshot(directory.broker_id) if slots else None
    has_failed = declared.has_failed("its overview", "its consumers", "its stream consumers", "its connections")
    if snapshot is None or has_failed:
        return after
    subscriptions: dict[int, list[Subscription]] = defaultdict(list)
    for queue, subscription in (*_iter_stream_subscriptions(declared), *_iter_other_subscriptions(declared, slots)):
        if (queue.vhost, queue.name) in slots:
            subscriptions[slots[queue.vhost, queue.name]].append(subscription)
    published = snapshot.get_last_counter_values(Kind.QUEUE, "published")
    load_history = cache(partial(_load_history, directory.broker_id, now_ms))
    room = KEPT
    for slot in sorted(after.keys() | subscriptions.keys()):
        row = snapshot.table(Kind.QUEUE).find_row(slot)
        if row is None or np.isnan(published[row]):
            continue
        old = after.pop(slot, StreamPositions())
        find_departure = partial(_find_departure, load_history, slot, old)
        new = update_positions(old, subscriptions[slot], int(published[row]), now_ms, find_departure)
        size = len(new.connected) + len(new.missing)
        if (size or new.ending) and size <= room:
            after[slot] = new
            room -= size
    return after


def list_tapped_streams(declared: BrokerDefinitions, directory: ObjectIndex) -> tuple[TappedStream, ...]:
    """Return the streams that live taps are reading. Other taps read their own queues, which have no IDs."""
    tapped = []
    for queue, taps in Counter(one.queue for one in declared.tap_consumers).items():
        slot = directory.get_object_id(Kind.QUEUE, queue.vhost, queue.name)
        if slot is not None:
            tapped.append(TappedStream(slot, taps, sum(one.queue == queue for one in declared.consumers or ())))
    return tuple(tapped)


def _iter_stream_subscriptions(declared: BrokerDefinitions) -> Iterator[tuple[QueueRef, Subscription]]:
    for one in declared.stream_consumers or ():
        is_active = one.active is not False
        offset = one.offset if is_active and isinstance(one.offset, int) else None
        behind = None if offset is None or one.offset_lag is None else max(0, one.offset_lag)
        subscription = Subscription(
            key=_hash(one.connection, one.subscription_id),
            name=replace_nul_characters(one.group[:_NAME_LENGTH]),
            consumed=one.consumed,
            is_full=one.credits == 0 and bool(behind),
            offset=offset,
            behind=behind,
            may_rest=offset is None or one.has_filter,
        )
        yield one.queue, subscription


def _iter_other_subscriptions(
    declared: BrokerDefinitions, streams: Mapping[tuple[str, str], int]
) -> Iterator[tuple[QueueRef, Subscription]]:
    channels = {channel.name: channel for channel in declared.channels or ()}
    for one in declared.consumers or ():
        is_listed = declared.stream_consumers is not None and one.consumer_tag.startswith("stream.subid")
        client = declared.connections.get(one.channel.connection_name or "")
        if (one.queue.vhost, one.queue.name) not in streams or is_listed or (client and client.is_warren):
            continue
        tag = "" if _GENERATED_TAG.match(one.consumer_tag) else one.consumer_tag
        channel = channels.get(one.channel.name or "")
        unacked = channel.messages_unacknowledged if channel else None
        subscription = Subscription(
            key=_hash(one.channel.name or one.channel.connection_name, one.consumer_tag),
            name=normalize_client_name((client.name if client else "") or tag),
            consumed=(channel.stats.ack or 0) if channel and unacked is not None else None,
            is_full=0 < (one.prefetch_count or 0) <= (unacked or 0),
            # Below its prefetch limit, a consumer may be collecting a batch.
            may_rest=True,
        )
        yield one.queue, subscription


def _hash(*parts: object) -> int:
    return zlib.crc32(ascii(parts).encode())


def _load_history(broker_id: int, end_ms: int, start_ms: int) -> list[Snapshot]:
    times = np.linspace(start_ms, end_ms, _HISTORY_SAMPLES).astype(np.int64).tolist()
    return [one for one in read_snapshots_at(broker_id, Kind.QUEUE, ("consumers", "published"), times) if one]


def _find_departure(
    load_history: Callable[[int], Sequence[Snapshot]], slot: int, before: StreamPositions
) -> tuple[int, int]:
    """Return the time and the publish counter of the last poll in which a stream had all its consumers."""
    slots = np.array([slot], dtype=np.uint32)
    for snapshot in reversed(load_history(before.read_ms)):
        [consumers] = get_metric_values_for_objects(snapshot.table(Kind.QUEUE), slots, "consumers")
        [published] = get_metric_values_for_objects(snapshot.table(Kind.QUEUE), slots, "published")
        if consumers >= len(before.connected) and published >= before.published:
            return snapshot.at_ms, int(published)
    return before.read_ms, before.published
