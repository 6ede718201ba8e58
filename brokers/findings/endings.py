"""Finds what happened to an object whose problem or alert ended without evidence of a recovery."""

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache
from itertools import batched
from typing import NamedTuple

import numpy as np

from brokers.core.arrays import Floats
from brokers.jobs.periodic.parts import run_part
from brokers.metrics.exits import frames as polls
from brokers.metrics.exits.routes import get_exit_settings
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.collected import COLLECTED_TOTAL
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.registry.models import BrokerObject
from brokers.registry.slots import BATCH, KnownObject
from brokers.status.loss_evidence import ClusterHistory

ENDINGS_PART = "Check for deletions and purges"
# Starts the ending of a problem that a worse one replaced.
TURNED_INTO = "Turned into "
# A problem can outlast the purge that ends it by this long.
_LOOKBACK_MS = 240_000
# The counters of a large broker can take this long to catch up.
_LOOKAHEAD_MS = 150_000
_SLACK_MS = 15_000
# A queue was emptied if it fell to this share of its highest depth.
_EMPTIED_SHARE = 0.25


class End(NamedTuple):
    """The object of a problem or an alert, and when the fault was last seen."""

    kind: str
    vhost: str
    name: str
    at_ms: int


def find_endings(broker_id: int, ends: Collection[End]) -> dict[End, str]:
    """Return a sentence for each object that was deleted, or whose backlog is gone without deliveries."""
    if not ends:
        return {}
    unknown = dict.fromkeys(ends, "Warren could not check whether it recovered.")
    return run_part(ENDINGS_PART, broker_id, lambda: dict(_iter_endings(broker_id, ends)), default=unknown)


def _iter_endings(broker_id: int, ends: Collection[End]) -> Iterator[tuple[End, str]]:
    objects = _load_objects(broker_id, ends)
    queues: dict[int, dict[End, BrokerObject]] = defaultdict(dict)
    for end in ends:
        own = objects.get((end.kind, "" if end.kind == Kind.VHOST else end.vhost, end.name))
        vhost = objects.get((Kind.VHOST, "", end.vhost))
        if own and end.kind == Kind.QUEUE:
            queues[min(end.at_ms, own.gone_ms or end.at_ms)][end] = own
        elif own and own.gone_ms is not None:
            yield end, "The node left the cluster." if end.kind == Kind.NODE else f"The {end.kind} was deleted."
        elif vhost and vhost.gone_ms is not None:
            yield end, "The vhost was deleted."
    for at_ms, together in queues.items():
        yield from _iter_queue_endings(broker_id, together, at_ms)


def _load_objects(broker_id: int, ends: Collection[End]) -> dict[tuple[str, str, str], BrokerObject]:
    names: dict[tuple[str, str], set[str]] = defaultdict(set)
    for end in ends:
        names[end.kind, end.vhost].add(end.name)
        names[Kind.VHOST, ""].add(end.vhost)
    objects = {}
    for (kind, vhost), own in names.items():
        rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, vhost=vhost)
        for batch in batched(own, BATCH, strict=False):
            for row in rows.filter(name__in=batch):
                objects[row.kind, row.vhost, row.name] = row
    return objects


def _iter_queue_endings(broker_id: int, queues: Mapping[End, BrokerObject], at_ms: int) -> Iterator[tuple[End, str]]:
    slots = np.unique([queue.slot for queue in queues.values()]).astype(np.uint32)
    frames = polls.load_stored_frames(broker_id, at_ms - _LOOKBACK_MS, at_ms + _LOOKAHEAD_MS, slots.tolist())
    depths = np.array([polls.read_queues(frame, slots, TOTAL) for frame in frames]).reshape(-1, len(slots))
    polls_until_end = sum(frame.at_ms <= at_ms + 4 * _SLACK_MS for frame in frames)
    counted = polls.select_counted(frames)

    @cache
    def is_deletion_confirmed() -> bool:
        snapshot = get_latest_snapshot(broker_id)
        return snapshot is None or ClusterHistory(snapshot).is_stable

    @cache
    def count_outflow(first: int, last: int) -> Floats:
        """Thousands of backlogs can recover together, so count in bulk."""
        period = (frames[first].at_ms - _SLACK_MS, frames[last].at_ms + _SLACK_MS)
        # Without counters, only the archive shows what Warren has collected.
        before, after = (polls.read_queues(frames[row], slots, COLLECTED_TOTAL) - depths[row] for row in (first, last))
        collected = after - np.nan_to_num(before)
        outflow: Floats = np.fmax(polls.count_outflow(polls.select_covering(counted, *period), slots), collected)
        return outflow

    for end, queue in queues.items():
        own = get_exit_settings(KnownObject(queue.slot, queue.vhost, queue.name, bytes(queue.detail), 0, queue.gone_ms))
        column = np.searchsorted(slots, queue.slot)
        rows = np.flatnonzero(depths[:polls_until_end, column] >= 0)
        known = depths[rows, column]
        is_missing = len(rows) > 0 and frames[rows[-1]].at_ms <= at_ms + _SLACK_MS
        if queue.gone_ms is not None and is_deletion_confirmed():
            verb = "expired or was deleted" if own.can_expire else "was deleted"
            yield end, f"The queue {verb}{f' with about {_format_count(known[-1])}' if known[-1:].any() else ''}."
        elif queue.gone_ms or (is_missing and np.isnan(depths[-1, column])):
            yield end, "RabbitMQ no longer reports the queue."
        elif (fall := _find_fall(known)) and not own.detail.waits and own.detail.type != "stream":
            first, last = rows[list(fall)]
            is_delivered = count_outflow(first, last)[column] >= (depths[first, column] - depths[last, column]) / 2
            if not is_delivered and not _may_be_uncounted(frames[first:], last - first, queue.slot):
                backlog = f"The backlog of about {_format_count(known.max() - known[fall[1]])}"
                cause = "expired or been purged" if own.ttl_s < math.inf else "been purged"
                yield end, f"{backlog} is gone, but Warren didn’t see it delivered. It may have {cause}."


def _find_fall(depths: Floats) -> tuple[int, int] | None:
    """Return the last poll with the full backlog and the poll at which the queue had emptied, if it did."""
    peak = depths.max(initial=0)
    if not peak:
        return None
    first = int(np.flatnonzero(depths >= 0.9 * peak)[-1])
    last = first + int(np.argmax(depths[first:] <= _EMPTIED_SHARE * peak))
    return (first, last) if last > first else None


def _may_be_uncounted(frames: Sequence[Snapshot], last: int, slot: int) -> bool:
    """Return whether a drain looks like consumers' work, and their counters are missing, late or reset."""
    consumers, delivered, uncounted = (
        np.array([frame.table(Kind.QUEUE).value(slot, name) for frame in frames])
        for name in ("consumers", "delivered", "uncounted")
    )
    is_later = np.array([frame.at_ms >= frames[last].at_ms + _SLACK_MS for frame in frames])
    has_counts = (delivered[is_later] >= delivered[0]).any() and not (uncounted > 0).any()
    is_gradual = last > 1 and (consumers[:last] > 0).any()
    has_new_consumer = (consumers[: last + 2] > consumers[0]).any()
    return not has_counts and bool(is_gradual or has_new_consumer or (delivered > np.nan_to_num(delivered[0])).any())


def _format_count(count: float) -> str:
    rounded = int(float(f"{count:.3g}"))
    return f"{rounded:,} {'message' if rounded == 1 else 'messages'}"
