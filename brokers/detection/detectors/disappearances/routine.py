"""Tells the cleanup after a test from the purge or deletion of a queue that applications depend on."""

from collections.abc import Mapping, Sequence
from functools import cache, partial

import numpy as np

from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.detection.detectors.disappearances.events import Cause, Event
from brokers.detection.expectations.standing import find_first_poll_ms
from brokers.metrics.exits.frames import read_queues
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary

# A new broker's queues are all listed within this time of its first poll.
_FIRST_LISTING_MS = 30_000
_METRICS = ("ready", "consumers", "published", "delivered")


def skip_routine_events(broker_id: int, found: Mapping[KnownObject, Event], today: Sequence[Event]) -> list[Event]:
    """Return the events that are new problems, and add repeated warnings to `today`'s.

    A queue that is declared again keeps the age of its name.
    """
    if not found:
        return []
    added_ms = (find_first_poll_ms(broker_id) or 0) + _FIRST_LISTING_MS
    reported = {(vhost, name): event for event in today for _, vhost, name in event.queues}
    select_used = cache(partial(_select_used_queues, broker_id, sorted(queue.slot for queue in found)))
    problems = []
    for queue, event in found.items():
        if is_known_as_temporary(queue):
            continue
        if event.cause not in {Cause.RESTART, Cause.GONE_AFTER_RESTART, Cause.WIPED}:
            if queue.first_seen_ms > max(event.since_ms - HOUR_MS, added_ms):
                continue
            event.is_unused = queue.slot not in select_used(event.since_ms)
            if event.is_unused and (earlier := reported.get((queue.vhost, queue.name))):
                earlier.messages += event.messages
                earlier.is_inferred |= event.is_inferred
                continue
        problems.append(event)
    return problems


def _select_used_queues(broker_id: int, slots: list[int], at_ms: int) -> set[int]:
    """Return the queues that had consumers or traffic in at least half of the last 10 or 60 minutes."""
    ids = np.array(slots, dtype=np.uint32)
    minutes = read_snapshots_at(broker_id, Kind.QUEUE, _METRICS, range(at_ms - HOUR_MS, at_ms + 1, MINUTE_MS), slots)
    frames = [frame for frame in minutes if frame]
    if not frames:
        return set()
    ready, consumers, *counters = (np.array([read_queues(one, ids, name) for one in frames]) for name in _METRICS)
    is_active = (consumers > 0) | (np.diff(counters, axis=1, prepend=np.nan) > 0).any(axis=0)
    is_used = np.zeros(len(ids), dtype=np.bool_)
    for count in (10, 60):
        is_used |= 2 * is_active[-count:].sum(axis=0) >= np.maximum((ready[-count:] >= 0).sum(axis=0), 1)
    return set(ids[is_used].tolist())
