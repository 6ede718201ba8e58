"""Finds what happened to an object whose problem or alert ended without a recovery."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

import numpy as np

from brokers.jobs.periodic.parts import run_part
from brokers.metrics.lag.exits import frames as polls
from brokers.metrics.lag.exits.drops import DropJudge, find_drops, get_margin_ms
from brokers.metrics.lag.exits.ledger import Flags
from brokers.metrics.lag.exits.routes import ExitSettings, get_exit_settings
from brokers.metrics.lag.statistics_interval import Floats
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.registry.details import DOWN
from brokers.registry.models import BrokerObject
from brokers.registry.slots import BATCH, KnownObject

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


class _Removal(NamedTuple):
    """A backlog that deliveries don't account for."""

    messages: float = 0
    is_certain: bool = True


def find_endings(broker_id: int, ends: Collection[End]) -> dict[End, str]:
    """Return a sentence for each object that was deleted, or that lost its backlog without delivering it."""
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
        wanted = list(own)
        rows = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, vhost=vhost)
        for first in range(0, len(wanted), BATCH):
            for row in rows.filter(name__in=wanted[first : first + BATCH]):
                objects[row.kind, row.vhost, row.name] = row
    return objects


def _iter_queue_endings(broker_id: int, queues: Mapping[End, BrokerObject], at_ms: int) -> Iterator[tuple[End, str]]:
    snapshot = get_latest_snapshot(broker_id) or LatestSnapshot.without_metrics(broker_id, at_ms)
    slots = np.unique([queue.slot for queue in queues.values()]).astype(np.uint32)
    frames = polls.load_stored_frames(broker_id, at_ms - _LOOKBACK_MS, at_ms + _LOOKAHEAD_MS, slots.tolist())
    depths = np.array([polls.read_queues(frame, slots, TOTAL) for frame in frames]).reshape(-1, len(slots))
    polls_until_end = sum(frame.at_ms <= at_ms + 4 * _SLACK_MS for frame in frames)
    counted = polls.select_counted(frames)

    @cache
    def find_consumed(first: int, last: int) -> Flags:
        """Thousands of backlogs can recover together, so rule those out in bulk."""
        covering = polls.select_covering(counted, frames[first].at_ms, frames[last].at_ms + _SLACK_MS)
        consumed: Flags = polls.count_outflow(covering, slots) >= depths[first] - depths[last]
        return consumed

    for end, queue in queues.items():
        own = get_exit_settings(KnownObject(queue.slot, queue.vhost, queue.name, bytes(queue.detail), 0, queue.gone_ms))
        column = np.searchsorted(slots, queue.slot)
        rows = np.flatnonzero(depths[:, column] >= 0)
        removal = _Removal()
        fall = _find_fall(depths[rows[rows < polls_until_end], column])
        has_backlog = not own.detail.waits and own.detail.type != "stream"
        if fall and has_backlog and not find_consumed(rows[fall[0]], rows[fall[1]])[column]:
            history = [_select_queue(frames[row], queue.slot) for row in rows]
            removal = _judge_fall(snapshot, history, own, _find_start(history, queue.slot, fall[0]), fall[1])
        is_unknown = math.isnan(snapshot.table(Kind.QUEUE).get_value(queue.slot, "ready"))
        is_missing = is_unknown and len(rows) > 0 and frames[rows[-1]].at_ms <= at_ms + _SLACK_MS
        if (is_missing and own.detail.state not in DOWN) or queue.gone_ms is not None:
            count = removal.messages * removal.is_certain or (depths[rows[-1], column] if len(rows) else 0)
            yield end, _describe_deletion(own, count, is_confirmed=queue.gone_ms is not None)
        elif removal.messages:
            yield end, _describe_removal(own, removal)


def _find_fall(depths: Floats) -> tuple[int, int] | None:
    """Return the last poll with the full backlog and the poll at which the queue had emptied, if it did."""
    peak = depths.max(initial=0)
    if not peak:
        return None
    first = int(np.flatnonzero(depths >= 0.9 * peak)[-1])
    last = first + int(np.argmax(depths[first:] <= _EMPTIED_SHARE * peak))
    return (first, last) if last > first else None


def _select_queue(frame: Snapshot, slot: int) -> Snapshot:
    table = frame.table(Kind.QUEUE)
    row = int(np.searchsorted(table.slots, slot))
    columns = {name: values[row : row + 1] for name, values in table.columns.items()}
    return Snapshot(frame.at_ms, {Kind.QUEUE: Table(table.slots[row : row + 1], columns)})


def _find_start(frames: Sequence[Snapshot], slot: int, first: int) -> int:
    """Go back from `first` while the depth was already falling without deliveries, as when messages expire."""
    while first:
        before, after = (frame.table(Kind.QUEUE) for frame in frames[first - 1 : first + 1])
        is_undelivered = before.value(slot, "delivered") == after.value(slot, "delivered")
        if (
            not is_undelivered
            or before.value(slot, "consumers") != 0
            or before.value(slot, TOTAL) <= after.value(slot, TOTAL)
        ):
            break
        first -= 1
    return first


def _judge_fall(
    snapshot: LatestSnapshot, frames: Sequence[Snapshot], own: ExitSettings, first: int, last: int
) -> _Removal:
    """Apply the rule that detects purges to one queue's polls."""
    margin_ms = get_margin_ms(snapshot)
    drop = next(find_drops([*frames[: first + 1], frames[last]], snapshot, margin_ms, is_restart=False), None)
    if drop is None:
        return _Removal()
    tables = [frame.table(Kind.QUEUE) for frame in frames[first : last + 2]]
    consumers = np.nan_to_num([table.value(drop.slot, "consumers") for table in tables])
    lacks_counters = math.isnan(drop.delivered) or any(table.value(drop.slot, "uncounted") > 0 for table in tables)
    count = DropJudge(replace(snapshot, recent=tuple(frames)), margin_ms).count_emptied(drop, own)
    if count is not None and not (count and lacks_counters and consumers.any()):
        return _Removal(count)
    # Without a verdict, a recovery needs other evidence: some deliveries, a new consumer, or a gradual drain.
    later = [frame.table(Kind.QUEUE) for frame in frames if frame.at_ms >= frames[last].at_ms + _SLACK_MS]
    is_stalled = not drop.leaving and any(table.value(drop.slot, "delivered") == drop.delivered for table in later)
    is_sudden = (lacks_counters or is_stalled) and last == first + 1 and consumers.max() == consumers[0]
    has_delivered = any(table.value(drop.slot, "delivered") > np.nan_to_num(drop.delivered) for table in tables)
    if has_delivered or (consumers.any() and not is_sudden):
        return _Removal()
    return _Removal(drop.depth - frames[last].table(Kind.QUEUE).value(drop.slot, TOTAL), is_certain=False)


def _describe_deletion(own: ExitSettings, count: float, *, is_confirmed: bool) -> str:
    verb = "expired or was deleted" if own.can_expire else "was deleted"
    if not is_confirmed:
        verb = "disappeared"  # Only the next refresh of the definitions can confirm a deletion.
    return f"The queue {verb} with about {_format_count(count)}." if count >= 1 else f"The queue {verb}."


def _describe_removal(own: ExitSettings, removal: _Removal) -> str:
    start = f"About {_format_count(removal.messages)} left the queue"
    if not removal.is_certain:
        return f"{start}. Without delivery counts for that time, Warren can’t rule out a purge."
    return f"{start} without being delivered ({'expired or purged' if own.ttl_s < math.inf else 'probably purged'})."


def _format_count(count: float) -> str:
    rounded = int(float(f"{count:.3g}"))
    return f"{rounded:,} {'message' if rounded == 1 else 'messages'}"
