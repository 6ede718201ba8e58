"""Finds the queue that a stopped queue's traffic has moved to."""

import re
from typing import Final

import numpy as np

from brokers.detection.detectors.stopped_traffic.runs import Runs
from brokers.detection.detectors.stopped_traffic.stop import Stop
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.client_names import list_name_prefixes
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.details import get_queue_traits

_VERSIONS: Final = frozenset({"v", "new", "old", "next", "legacy", "blue", "green", "classic", "quorum", "q", "qq"})
# Both queues can receive messages for a while during a migration.
_OVERLAP_S: Final = 900
_HANDOVER_S: Final = 45
_MAX_CANDIDATES: Final = 200


def has_replacement(stop: Stop, runs: Runs, lost_exchange: str) -> bool:
    """Return whether related queues have begun to receive about as many messages."""
    snapshot = stop.events.context.snapshot
    table = snapshot.table(Kind.QUEUE)
    stop_s = stop.at_ms // 1000
    settled_s = stop.began_ms // 1000 + _HANDOVER_S
    # A queue that has had traffic alongside the stopped one is only resuming it.
    is_newer = (runs.first_s > settled_s) & (runs.previous_end_s < settled_s)
    is_flowing = (runs.last_s > stop_s + _HANDOVER_S) & (runs.readings >= 3) & (runs.slots != stop.queue.slot)
    rows = np.flatnonzero(is_newer & is_flowing)
    rate = 0.0
    for row in rows[np.argsort(np.abs(runs.first_s[rows] - stop_s))][:_MAX_CANDIDATES].tolist():
        place = table.find_row(int(runs.slots[row]))
        if place is None:
            continue
        queue = table.objects[place]
        apart_s = abs(int(runs.first_s[row]) - stop_s)
        is_handover = apart_s <= _HANDOVER_S and 0.5 <= runs.get_rate(row) / stop.rate <= 2
        if _is_new_version(stop.queue, queue, apart_s) or (
            apart_s <= _OVERLAP_S and _takes_over(stop, queue, lost_exchange, is_handover=is_handover)
        ):
            rate += runs.get_rate(row)
    return rate >= stop.rate / 3


def _is_new_version(old: KnownObject, new: KnownObject, apart_s: int) -> bool:
    old_words = re.findall(r"[^\W\d_]+", old.name.lower())
    new_words = re.findall(r"[^\W\d_]+", new.name.lower())
    # Names that differ only in a number or in their vhost may be shards or tenants.
    is_marked = old.vhost == new.vhost and not _VERSIONS.isdisjoint({*old_words, *new_words} - {"q"})
    return set(old_words) - _VERSIONS == set(new_words) - _VERSIONS and (is_marked or apart_s <= _OVERLAP_S)


def _takes_over(stop: Stop, queue: KnownObject, lost_exchange: str, *, is_handover: bool) -> bool:
    traits = get_queue_traits(queue)
    if queue.vhost != stop.queue.vhost or traits.holds_dead_letters or traits.delays or is_known_as_temporary(queue):
        return False
    routes = stop.events.routes
    upstream = routes.find_upstream_exchanges(("queue", queue.name))
    # An alternate exchange collects the messages that have lost their route.
    if (upstream & routes.alternates) - stop.upstream:
        return False
    shares_consumer = not set(traits.last_consumers).isdisjoint(get_queue_traits(stop.queue).last_consumers)
    shares_exchange = not upstream.isdisjoint({lost_exchange, *stop.upstream})
    shares_prefix = list_name_prefixes(queue.name)[0] == list_name_prefixes(stop.queue.name)[0]
    # A new subscriber of the same exchange can be any application.
    return shares_consumer or sum((shares_exchange, shares_prefix, is_handover)) >= 2
