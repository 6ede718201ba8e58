"""Tells the cleanup after a test from the purge or deletion of a queue that applications depend on."""

from collections.abc import Mapping, Sequence
from functools import cache, partial

import numpy as np

from brokers.core.arrays import Flags
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.detection.detectors.disappearances.events import Cause, Event
from brokers.detection.expectations.standing import find_first_listing_ms
from brokers.metrics.exits.frames import read_queues
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.loss_evidence import LARGE_LOSS
from brokers.timeline.models import AffectedObject

_METRICS = ("ready", "consumers", "delivered", "published")
# A queue that loses its messages this often in a week does so on a schedule.
_ROUTINE_TIMES = 3


def skip_routine_events(broker_id: int, found: Mapping[KnownObject, Event], today: Sequence[Event]) -> list[Event]:
    """Return the events that are new problems, and add repeated warnings to `today`'s.

    A queue that is declared again keeps the age of its name.
    """
    if not found:
        return []
    added_ms = find_first_listing_ms(broker_id)
    reported = {(vhost, name): event for event in today for _, vhost, name in event.queues}
    measure_use = cache(partial(_measure_use, broker_id, sorted(queue.slot for queue in found)))
    problems = []
    for queue, event in found.items():
        if is_known_as_temporary(queue):
            continue
        if event.cause not in {Cause.RESTART, Cause.GONE_AFTER_RESTART, Cause.WIPED}:
            consumed, used = measure_use(event.since_ms)
            is_large = event.messages >= LARGE_LOSS
            is_old = queue.first_seen_ms <= event.since_ms - HOUR_MS
            # The age of a queue that came with the broker is unknown.
            may_be_old = is_old or queue.first_seen_ms <= added_ms
            if is_large and queue.slot in (used if may_be_old else consumed):
                event.is_minor = False
            elif may_be_old:
                event.is_minor = not is_old or queue.slot not in used or _is_repeated(broker_id, queue, event)
            else:
                continue
            if event.is_minor and (earlier := reported.get((queue.vhost, queue.name))):
                earlier.messages += event.messages
                earlier.is_inferred |= event.is_inferred
                continue
        problems.append(event)
    return problems


def _is_repeated(broker_id: int, queue: KnownObject, event: Event) -> bool:
    """The timeline already includes this event."""
    changes = AffectedObject.objects.filter(broker_id=broker_id, kind="queue", vhost=queue.vhost, name=queue.name)
    removals = changes.filter(action__in=("queue.purge", "queue.delete"), change__isnull=False)
    return removals.filter(at_ms__gt=event.since_ms - 7 * DAY_MS)[:_ROUTINE_TIMES].count() == _ROUTINE_TIMES


def _measure_use(broker_id: int, slots: list[int], at_ms: int) -> tuple[set[int], set[int]]:
    """Return the queues that were consumed in half of the last 10 or 60 minutes, and those that were used at all."""
    ids = np.array(slots, dtype=np.uint32)
    minutes = read_snapshots_at(broker_id, Kind.QUEUE, _METRICS, range(at_ms - HOUR_MS, at_ms + 1, MINUTE_MS), slots)
    frames = [frame for frame in minutes if frame]
    if not frames:
        return set(), set()
    ready, consumers, *counters = (np.array([read_queues(one, ids, name) for one in frames]) for name in _METRICS)
    has_deliveries, has_publishes = np.diff(counters, axis=1, prepend=np.nan) > 0

    def select_mostly(is_active: Flags) -> set[int]:
        is_mostly = np.zeros(len(ids), dtype=np.bool_)
        for count in (10, 60):
            is_mostly |= 2 * is_active[-count:].sum(axis=0) >= np.maximum((ready[-count:] >= 0).sum(axis=0), 1)
        return set(ids[is_mostly].tolist())

    is_consumed = (consumers > 0) | has_deliveries
    return select_mostly(is_consumed), select_mostly(is_consumed | has_publishes)
