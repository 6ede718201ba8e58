"""Finds counts that keep growing although what was added is idle. A leak lasts until half of it is released."""

import heapq
from collections import Counter
from typing import Final

from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.detection.clients.queues import select_lasting_queues
from brokers.detection.detectors.limits.growth import Reading, add_reading, find_steady_growth
from brokers.detection.detectors.limits.inventory import MIN_TRACKED, Inventory
from brokers.detection.detectors.limits.owners import find_owner
from brokers.detection.detectors.limits.state import Holder, Leak, Resource, State
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.management.channels import ChannelInfo, get_average_rate
from brokers.registry.details import decode_queue_detail
from brokers.registry.temporary_queues import is_temporary_queue

_MAX_TRACKED: Final = 200
_RECHECK_USE_MS: Final = 3 * MINUTE_MS
_IDLE_SHARE: Final = 0.7
# One instance of an application may have this many reply queues.
_QUEUES_PER_CONNECTION: Final = 5


def update_leaks(inventory: Inventory, state: State, resource: Resource, unchanged_ms: int) -> None:
    """Count one resource. The previous counts held until `unchanged_ms`."""
    now_ms = inventory.now_ms
    counts = inventory.count_by_holder(resource)
    for holder in [one for one in state.leaks if one.resource is resource]:
        leak = state.leaks[holder]
        leak.value = counts.get(holder, 0)
        if leak.value > leak.peak.value:
            leak.peak = Reading(now_ms, leak.value)
        elif leak.value < (leak.start.value + leak.peak.value) / 2:
            del state.leaks[holder]
    before = state.histories
    state.histories = {holder: history for holder, history in before.items() if holder.resource is not resource}
    state.in_use_ms = {holder: at_ms for holder, at_ms in state.in_use_ms.items() if now_ms - at_ms < _RECHECK_USE_MS}
    candidates = (holder for holder, count in counts.items() if count >= MIN_TRACKED)
    for holder in heapq.nlargest(_MAX_TRACKED, candidates, counts.__getitem__):
        now = Reading(now_ms, counts[holder])
        state.histories[holder] = add_reading(before.get(holder, []), now, unchanged_ms)
        start = find_steady_growth(state.histories[holder], now_ms)
        if start is None or holder in state.leaks or holder in state.in_use_ms:
            continue
        if _count_idle(inventory, holder, start, now) < _IDLE_SHARE * (now.value - start.value):
            state.in_use_ms[holder] = now_ms
        else:
            state.leaks[holder] = Leak(find_owner(inventory, holder), start, now, now.value)


def _count_idle(inventory: Inventory, holder: Holder, start: Reading, now: Reading) -> int:
    if holder.resource is Resource.QUEUES:
        return _count_abandoned_queues(inventory, holder, start)
    if holder.resource is Resource.CONSUMERS:
        return _count_surplus_consumers(inventory, holder, start, now)
    if not inventory.can_list(Resource.CHANNELS):
        # With too many channels to list, the growth alone is the evidence.
        return now.value if inventory.has_statistics else 0
    channels = inventory.list_channel_activity(holder.vhost)
    if holder.resource is Resource.CHANNELS:
        idle = sum(not _has_traffic(one) for one in channels if one.connection == holder.name)
        # A channel for each lasting queue is by design. A leaked RPC channel consumes only from its reply queue.
        consumed = {one.queue.name for one in inventory.consumers if one.channel.connection_name == holder.name}
        return min(idle, now.value - len(select_lasting_queues(inventory.broker, holder.vhost, consumed)))
    working = {one.connection for one in channels if one.consumer_count or _has_traffic(one)}
    return sum(one.name not in working for one in inventory.clients[holder])


def _has_traffic(channel: ChannelInfo) -> bool:
    # A channel that was leaked after one request still has an average rate for a while.
    if max(channel.stats.publish or 0, channel.stats.deliver_get or 0) == 1:
        return False
    return bool(get_average_rate(channel.stats.publish_details, channel.stats.deliver_get_details))


def _count_abandoned_queues(inventory: Inventory, holder: Holder, start: Reading) -> int:
    """Count the new queues that have no consumer and won't expire soon, or that got at most one reply."""
    consumers = inventory.queues.get_metric_values("consumers")
    delivered = inventory.snapshot.get_last_counter_values(Kind.QUEUE, "delivered")
    abandoned = 0
    quiet = set()
    for row in inventory.families[holder]:
        queue = inventory.queues.objects[row]
        if queue.first_seen_ms < start.at_ms - MINUTE_MS:
            continue
        detail = decode_queue_detail(queue.detail)
        if consumers[row] == 0:
            expiries = (detail.arguments.get("x-expires"), detail.effective_policy.get("expires"))
            expires_soon = any(isinstance(ms, int) and ms <= HOUR_MS for ms in expiries)
            abandoned += not (expires_soon or detail.waits or detail.is_dead_letter_queue or detail.type == "stream")
        elif not delivered[row] > 1 and is_temporary_queue(queue.name, detail):
            quiet.add(queue.name)
    subscribers = inventory.list_consumers_of(holder) if quiet else []
    held = Counter(one.channel.connection_name for one in subscribers if one.queue.name in quiet)
    return abandoned + sum(count for name, count in held.items() if name and count > _QUEUES_PER_CONNECTION)


def _count_surplus_consumers(inventory: Inventory, holder: Holder, start: Reading, now: Reading) -> int:
    """Count the consumers that existing connections added without work for them. A scale-out adds connections."""
    row = inventory.shared_queues[holder]
    messages = sum(inventory.queues.get_metric_values(name)[row] for name in ("ready", "unacked"))
    if messages > (1 - _IDLE_SHARE) * now.value:
        return 0
    held = Counter(one.channel.connection_name for one in inventory.list_consumers_of(holder))
    connections = inventory.connections.values()
    on_existing = sum(held[one.name] for one in connections if (one.connected_at or 0) <= start.at_ms)
    return max(on_existing, *held.values(), 0) - start.value
