"""Follows each queue whose messages vanish at once, until it is known whether they were consumed."""

import math
from collections.abc import Iterator, Sequence
from functools import cache, partial

import msgspec
import numpy as np

from brokers.core.arrays import Floats, Slots, fmax, fmin
from brokers.core.clock import MINUTE_MS
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.exits import frames as polls
from brokers.metrics.exits.claims import UNCOUNTED_OUTFLOW, LoadSettings, find_claims
from brokers.metrics.exits.routes import ExitSettings
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.collected import COLLECTED_TOTAL, include_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.rabbitmq.dead_letters.routes import Reason

# A consumer can finish this many messages without a trace, just before its queue or node stops.
_IN_FLIGHT = 4
# A queue that wasn't visible for this long may have been drained unseen.
_BLIND_MS = 10 * MINUTE_MS
# Evidence explains a drop if the drop is at most this many times as large.
_EXPLAINED = 4 / 3
# A node reports partial depths while it recovers its queues.
_RECOVERY_MS = 45_000
# In a failover, a depth is compared with the polls of this period.
_COMPARED_MS = 5 * MINUTE_MS


class Drop(msgspec.Struct, omit_defaults=True):
    """A queue that had `depth` messages at `seen_ms`, and far fewer or an unknown number at `noticed_ms`."""

    slot: int
    depth: float
    seen_ms: int
    noticed_ms: int
    # The deliveries just before `seen_ms`, which `depth` may not reflect.
    leaving: float
    # The queue's delivery counter at that time, or NaN.
    delivered: float
    # Since when the queue has been reporting its depth again.
    back_ms: int | None = None
    # How many messages the broker's own counters can account for. None until those have caught up.
    accounted: float | None = None
    # How many messages were missing from the queue when its counters had caught up.
    missing: int = 0
    is_restart: bool = False
    is_reset: bool = False
    # A node that held the queue was still up when the messages were found missing, so no restart explains the drop.
    has_survivor: bool = False
    # A count of the broker could explain this drop or another one, but not both.
    is_contested: bool = False


def get_margin_ms(snapshot: LatestSnapshot) -> int:
    """Return how far apart in time a queue's depth and counters can be."""
    return 2 * int(np.fmax(1000 * snapshot.table(Kind.BROKER).get_value(0, "statistics_interval"), BEAT_MS))


def find_drops(
    frames: Sequence[Snapshot], snapshot: LatestSnapshot, margin_ms: int, *, is_restart: bool, failover_ms: int | None
) -> Iterator[Drop]:
    """Yield the drops between the last two of `frames`. Most polls have none."""
    before, after = frames[-2:]
    slots = before.table(Kind.QUEUE).slots
    depths = polls.read_queues(before, slots, TOTAL).copy()
    rest = polls.read_queues(after, slots, TOTAL)
    rows = np.flatnonzero((depths > 0) & ~(rest >= depths))
    if not len(rows):
        return
    counted = polls.select_counted(frames[:-1])
    counted = list(polls.select_covering(counted, counted[-1].at_ms - margin_ms, before.at_ms)) if counted else []
    leaving = polls.count_outflow(counted, slots[rows])
    delivered = polls.read_queues(counted[-1] if counted else before, slots[rows], "delivered")
    falls = depths[rows] - np.nan_to_num(rest[rows])
    if COLLECTED_TOTAL in after.table(Kind.QUEUE).columns:
        # Messages that Warren collected haven't vanished.
        with_collected = include_collected(partial(polls.read_queues, before, slots[rows]), TOTAL)
        falls = fmin(falls, with_collected - polls.read_queues(after, slots[rows], COLLECTED_TOTAL))
    if failover_ms is not None and (is_sudden := falls > leaving).any():
        sudden = rows[is_sudden]
        start_ms = before.at_ms - _COMPARED_MS
        stored = polls.load_stored_frames(snapshot.broker_id, start_ms, frames[0].at_ms - 1, slots[sudden].tolist())
        trusted = _count_trusted([*stored, *frames[:-1]], slots[sudden], failover_ms + 3 * margin_ms)
        falls[is_sudden] -= depths[sudden] - trusted
        depths[sudden] = trusted
    for index in np.flatnonzero(falls > leaving).tolist():
        row = rows[index]
        slot = int(slots[row])
        # A purge leaves the unacked messages, and a restart leaves the persistent ones.
        if is_restart or not falls[index] < rest[row] - snapshot.table(Kind.QUEUE).get_value(slot, "unacked"):
            yield Drop(
                slot,
                depth=float(depths[row]),
                seen_ms=before.at_ms,
                noticed_ms=after.at_ms,
                leaving=float(leaving[index]),
                delivered=float(delivered[index]),
                back_ms=None if np.isnan(rest[row]) else after.at_ms,
            )


def _count_trusted(frames: Sequence[Snapshot], slots: Slots, merged_ms: int) -> Floats:
    """Return how much of each queue's last depth can't be a node's old statistics, which appear by `merged_ms`."""
    depths = np.array([polls.read_queues(frame, slots, TOTAL) for frame in frames])
    # A backlog that fell and came back may have been consumed since its lowest reading.
    peaks = np.fmax.accumulate(depths)
    regained = fmin(peaks, depths[-1]) - depths
    rebound = np.fmax.reduce(regained)
    standing = np.where(rebound > depths[-1] / 10, 0, np.fmin.reduce(depths))
    merged = sum(frame.at_ms < merged_ms for frame in frames)
    growth = depths[-1] - np.fmax.reduce(depths[: merged + 1])
    published = polls.count_increase(frames[merged:], slots, "published")
    trusted: Floats = standing + np.nan_to_num(growth).clip(0, published)
    return trusted


class DropJudge:
    """Counts the messages of a drop that nothing accounts for."""

    def __init__(self, snapshot: LatestSnapshot, margin_ms: int, load_settings: LoadSettings) -> None:
        self._snapshot = snapshot
        self._margin_ms = margin_ms
        self._counted = polls.select_counted(snapshot.recent)
        self._counted_ms = self._counted[-1].at_ms if self._counted else snapshot.at_ms
        self._measure = cache(partial(polls.measure_broker_count, snapshot.recent))
        self._find_claims = cache(partial(find_claims, self._counted, load_settings))

    def is_settled(self, drop: Drop) -> bool:
        """Return whether the counters have caught up with a drop."""
        wait_ms = max(3 * self._margin_ms, _RECOVERY_MS * drop.is_restart)
        return self._counted_ms >= (drop.back_ms or drop.noticed_ms) + wait_ms

    def find_consumed(self, drops: Sequence[Drop]) -> set[int]:
        """Return the IDs of the queues whose own counters cover their drop. This is the common case, in bulk."""
        groups: dict[int, list[Drop]] = {}
        for drop in sorted(drops, key=lambda drop: drop.slot):
            groups.setdefault(drop.seen_ms, []).append(drop)
        consumed: set[int] = set()
        for seen_ms, group in groups.items():
            slots = np.array([drop.slot for drop in group], dtype=np.uint32)
            frames = polls.select_covering(self._counted, seen_ms, group[0].noticed_ms + self._margin_ms)
            is_covered = polls.count_outflow(frames, slots) >= [drop.depth - drop.leaving for drop in group]
            consumed.update(slots[is_covered].tolist())
        return consumed

    def count_accounted(self, drop: Drop, own: ExitSettings, targets: Sequence[int]) -> float:
        """Count the messages that may have expired, been dead-lettered, or gone to a client such as a shovel."""
        period = (drop.seen_ms - self._margin_ms, drop.noticed_ms + self._margin_ms)
        claims = self._find_claims(*period)

        def share(count: float, counter: str) -> float:
            """Return the part of a broker counter's increase that other queues don't need."""
            rest, own_share = claims.divide(count, counter, drop.slot, drop.depth, own)
            drop.is_contested |= own_share < drop.depth / _EXPLAINED < rest
            return own_share

        surges = [self._measure(counter, *period)[not math.isnan(drop.delivered)] for counter in polls.OUTFLOWS]
        accounted = share(float(np.nan_to_num(surges).max()), UNCOUNTED_OUTFLOW)
        is_gone = drop.back_ms is None
        if is_gone:
            # A deleted queue's counters can outlast its depth.
            after = polls.select_covering(self._counted, drop.seen_ms, self._counted_ms)
            accounted += float(polls.count_outflow(after, np.array([drop.slot], dtype=np.uint32))[0])
        # Only a delivered message can be rejected, and deliveries since the drop are counted elsewhere.
        for reason in Reason if drop.delivered > 0 else (Reason.EXPIRED, Reason.MAXLEN):
            counter = own.get_counter(reason)
            total, surge = self._measure(counter, *period)
            if reason is Reason.EXPIRED and own.ttl_s < math.inf:
                may_be_due = not (is_gone or drop.is_restart) or own.ttl_s * 1000 <= period[1] - period[0]
                accounted = max(accounted, drop.depth * may_be_due if math.isnan(total) else share(total, counter))
            # A new length limit cuts a queue short before Warren has read the limit, but doesn't empty the queue.
            elif reason is not Reason.MAXLEN or self._snapshot.table(Kind.QUEUE).get_value(drop.slot, "ready") > 0:
                accounted = float(np.fmax(accounted, np.minimum(surge, share(total, counter))))
        drop.is_contested &= accounted > 0
        frames = polls.select_covering(self._snapshot.recent, *period)
        if targets and frames:
            slots = np.array(sorted(targets), dtype=np.uint32)
            growth = include_collected(partial(polls.read_queues, frames[-1], slots), TOTAL)
            growth -= include_collected(partial(polls.read_queues, frames[0], slots), TOTAL)
            # A collected queue's outflow is already part of its growth.
            is_collected = polls.read_queues(frames[-1], slots, COLLECTED_TOTAL) >= 0
            outflow = np.where(is_collected, 0, polls.count_outflow(frames, slots))
            accounted = max(accounted, float((fmax(growth, 0) + outflow).max()))
        return accounted

    def has_returned(self, drop: Drop) -> bool:
        """Return whether missing messages have reappeared since, in the queue's depth or in its deliveries."""
        slots = np.array([drop.slot], dtype=np.uint32)
        frames = [one for one in self._counted if one.at_ms >= drop.noticed_ms]
        depths = np.array([polls.read_queues(one, slots, TOTAL)[0] for one in frames])
        if not len(depths := depths[depths >= 0]):
            return False
        outflow = polls.count_outflow(frames, slots)[0] - polls.count_increase(frames, slots, "published")[0]
        return bool(depths[-1] >= 0.9 * drop.depth or depths[-1] - depths[0] + outflow > drop.missing / 4)

    def count_deleted(self, drop: Drop, own: ExitSettings, gone_ms: int) -> int:
        """Return how many messages a deleted queue still had, or 0 if it may have been drained."""
        hidden_ms = (drop.noticed_ms if own.detail.state == "down" else gone_ms) - drop.seen_ms
        is_consumed = bool(own.detail.last_clients) or drop.delivered > 0
        if is_consumed and hidden_ms > _BLIND_MS and not drop.is_restart:
            return 0
        # The consumers went on until the deletion.
        unseen = 1 if drop.is_restart else (drop.noticed_ms - drop.seen_ms) / self._margin_ms
        return _confirm(drop, own, drop.depth, drop.depth - drop.leaving * (1 + unseen))

    def count_emptied(self, drop: Drop, own: ExitSettings) -> int:
        """Return how many messages left an existing queue undelivered, or 0 if its counters are missing or late."""
        slots = np.array([drop.slot], dtype=np.uint32)
        back_ms = drop.back_ms or drop.noticed_ms
        after = [frame for frame in self._counted if frame.at_ms >= back_ms]
        if not after or own.detail.type == "stream":
            return 0
        first = polls.read_queues(after[0], slots, "delivered")[0]
        is_consumed = bool(own.detail.last_clients) or first > 0 or drop.delivered > 0
        if is_consumed and (math.isnan(first + drop.delivered) or back_ms - drop.seen_ms > _BLIND_MS):
            return 0
        around = polls.select_covering(self._counted, drop.seen_ms, self._counted_ms)
        published = np.array([polls.read_queues(frame, slots, "published")[0] for frame in around])
        drop.is_reset = bool(first < drop.delivered or (np.diff(published[~np.isnan(published)]) < 0).any())
        between = np.nan_to_num(first if drop.is_reset or drop.is_restart else first - drop.delivered)
        outflow = max(between + polls.count_outflow(after, slots)[0], polls.count_outflow(around, slots)[0])
        # The last depth that the counters are sure to cover. Counting too few publishes errs on the safe side.
        frames = [
            one for one in self._snapshot.recent if back_ms <= one.at_ms <= self._counted_ms - self._margin_ms // 2
        ]
        if not frames:
            return 0
        earlier = [frame for frame in after if frame.at_ms <= frames[-1].at_ms - self._margin_ms // 2]
        inflow = polls.count_increase(earlier, slots, "published")[0]
        depths = [polls.read_queues(frame, slots, TOTAL)[0] for frame in frames]
        # The first depth can be older than its counters, by as much traffic as there was just before or after it.
        skew = max(drop.leaving, between) + drop.leaving * drop.is_restart
        missing = drop.depth + inflow - depths[-1] - outflow - skew
        published_since = polls.count_increase(after, slots, "published")[0]
        table = self._snapshot.table(Kind.QUEUE)
        ready, unacked = (table.get_value(drop.slot, name) for name in ("ready", "unacked"))
        fall = drop.depth - max(min(depths), max(depths[-1], ready + unacked) - published_since)
        # A purge leaves only the unacked messages. If half are left, two nodes were reporting the same queue.
        if not (drop.is_restart and own.detail.type == "classic") and drop.depth - fall - unacked > fall / 2:
            return 0
        return _confirm(drop, own, fall - between, missing)


def _confirm(drop: Drop, own: ExitSettings, estimate: float, at_least: float) -> int:
    """Return the estimated loss, if the loss is certain and is a large part of the drop."""
    accounted = drop.accounted or 0
    tolerance = _IN_FLIGHT if own.detail.last_clients or drop.delivered > 0 else 0
    is_certain = min(estimate, at_least) - accounted > max(tolerance, estimate - estimate / _EXPLAINED)
    return round(estimate - accounted * drop.is_contested) if is_certain else 0
