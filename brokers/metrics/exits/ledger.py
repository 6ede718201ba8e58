"""Turns counter readings into running totals of what happened to each queue's messages.

RabbitMQ counts neither rejections nor expiry per queue. Both follow from two balances:

    returned = delivered - acked - unacked    (requeued or rejected)
    removed  = published - acked - depth      (rejected, expired, dropped or purged)

Depths and counters are sampled up to 5 s apart, so a burst unbalances them for one reading. The median of three
readings removes that error, and leaves a true running total as it is.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Flags, Floats, fmax, maximum, minimum
from brokers.metrics.exits.copies import count_copies, flag_lossy, narrow_by_rejections
from brokers.metrics.exits.readings import COUNTERS, STATE, Reading, align_queues, select_series
from brokers.metrics.exits.routes import ExitRoutes, ExitSettings

# One row of a ledger for each queue.
Starts = NDArray[np.intp]
# A reading normally counts once the next one confirms it. If readings are this far apart, that would take too long.
_SLOW_S = 30
MIN_READINGS = 3


@dataclass(frozen=True, slots=True)
class Ledger:
    """The recent history of some queues. Unless noted, an array has a row per reading and a column per queue."""

    times_s: Floats
    # One element per queue.
    slots: NDArray[np.uint32]
    settings: Sequence[ExitSettings]
    is_known: Flags
    has_inflow_count: Flags
    receives_dead_letters: Flags
    was_reported: Flags
    consumers: Floats
    # The TTL of the retry queue that receives its dead letters, or infinity.
    retry_delay_s: Floats
    # Running totals.
    published: Floats
    delivered: Floats
    acked: Floats
    redelivered: Floats
    returned: Floats
    removed: Floats
    # The parts of `acked` that consumers published to an error queue and to a retry queue.
    moved: Floats
    republished: Floats
    # The part of `acked` that consumers rejected instead, after publishing it. RabbitMQ counts it as discarded.
    copied: Floats
    # Gauges. `unacked_swing` is how far the true value may be from the reported one.
    ready: Floats
    unacked: Floats
    unacked_swing: Floats
    total: Floats
    retrying: Floats
    _setting_cache: dict[str, Floats] = field(default_factory=dict)

    def find_start(self, span_s: float, events: Floats, count: float) -> Starts:
        """Return where the shortest period starts that lasts `span_s` and in which `events` grew by `count`."""
        enough = (self.times_s <= self.times_s[-1] - span_s + 1)[:, None] & (events[-1] - events >= count)
        return find_last(enough)

    def select_since(self, values: Floats, start: Starts, fill: float = 0.0) -> Floats:
        """Return `values` with the rows before `start` replaced by `fill`."""
        return np.where(np.arange(len(values))[:, None] >= start, values, fill)

    def get_setting(self, name: str) -> Floats:
        if name not in self._setting_cache:
            self._setting_cache[name] = np.array([getattr(own, name) for own in self.settings], dtype=np.float64)
        return self._setting_cache[name]

    def is_sustained(self, totals: Floats, start: Starts, steps: float = 2.5) -> Flags:
        """Return whether a total grew in several steps, unlike in a purge or a restart, which span two at most."""
        rises = np.diff(totals, axis=0)
        lately = compute_increase(totals, start) >= steps * maximum(self.select_since(rises, start).max(axis=0), 1)
        sustained: Flags = lately | (totals[-1] - totals[0] >= steps * maximum(rises.max(axis=0), 1))
        return sustained


def find_last(flags: Flags) -> Starts:
    """Return each column's last row that is true, or 0."""
    return np.where(flags.any(axis=0), len(flags) - 1 - np.argmax(flags[::-1], axis=0), 0)


def pick(values: Floats, rows: Starts) -> Floats:
    return values[rows, np.arange(len(rows))]


def compute_increase(totals: Floats, start: Starts) -> Floats:
    increase: Floats = totals[-1] - pick(totals, start)
    return increase


def count_waiting_requeues(ready: Floats, unacked: Floats) -> Floats:
    """Return how many of the ready messages a consumer may have held when it left."""
    return minimum(ready, np.maximum.accumulate(unacked) - unacked)


def find_unbalanced_queues(readings: Sequence[Reading]) -> Flags:
    """Return a mask of the last reading's queues from which a message may have left without an ack.

    This check covers all queues, so it goes through the readings one at a time.
    """
    slots = readings[-1].slots
    if not len(slots):
        return np.zeros(0, dtype=bool)
    low, high, least_step, previous = np.full((4, 2, len(slots)), np.nan)
    for balances in align_queues(((one, one.balances) for one in readings), slots):
        np.fmin(low, balances, out=low)
        np.fmax(high, balances, out=high)
        np.fmin(least_step, balances - previous, out=least_step)
        previous = balances
    # A balance that goes up and down by a small part of one reading's acks shows only sampling error.
    _, acks = _count_traffic(readings[-2:], slots)
    unbalanced: Flags = np.any(high - low > np.clip(-2 * least_step, 0, acks / 5), axis=0)
    return unbalanced


def find_publishers(readings: Sequence[Reading], routes: ExitRoutes) -> dict[int, list[int]]:
    """Return, for each error or retry queue that was published to, the queues whose consumers may have done so."""
    slots = np.array(list(routes.republishers), dtype=np.uint32)
    published, acked = _count_traffic(readings, slots)
    active = {}
    for column in np.flatnonzero(published.any(axis=0)).tolist():
        slot, is_consumed = int(slots[column]), acked[:, column].sum() >= published[:, column].sum() / 2
        # A queue such as `orders.failed` that has its own consumer carries events, not failed messages.
        if not (is_consumed and slot not in routes.sources and routes.queues[slot].name.endswith("failed")):
            active[slot] = published[:, column]
    workers = np.array(sorted({worker for slot in active for worker in routes.republishers[slot]}), dtype=np.uint32)
    handled = _count_handled(readings, routes, workers)
    found = {}
    for slot, counts in active.items():
        columns = np.searchsorted(workers, routes.republishers[slot])
        matches = workers[columns[_match_acks(counts, handled[:, columns])]]
        if len(matches) > 1:
            matches = narrow_by_rejections(readings, routes, counts, matches)
        found[slot] = (_narrow_by_requeues(readings, counts, matches) if len(matches) > 1 else matches).tolist()
    return found


def _count_handled(readings: Sequence[Reading], routes: ExitRoutes, slots: NDArray[np.uint32]) -> Floats:
    """Return each queue's acks between readings. Without a dead-letter route, a rejection can follow a copy too."""
    acks = _count_traffic(readings, slots)[1]
    if (is_lossy := flag_lossy(routes, slots)).any():
        series = select_series(readings, slots[is_lossy])
        acks[:, is_lossy] = fmax(np.diff(series["delivered"] - series["redelivered"], axis=0), acks[:, is_lossy])
    return acks


def _narrow_by_requeues(
    readings: Sequence[Reading], published: Floats, slots: NDArray[np.uint32]
) -> NDArray[np.uint32]:
    """Return the only queue whose requeues accompany the publishes, or else all `slots`.

    Rebus and NServiceBus requeue a message several times before they move it to the error queue.
    """
    requeues = fmax(np.diff(select_series(readings, slots)["redelivered"], axis=0), 0)
    covered = minimum(requeues, published[:, None]).sum(axis=0)
    is_during = np.convolve(published, np.ones(3))[1:-1] > 0
    fits = (covered >= 0.75 * published.sum()) & (requeues[is_during].sum(axis=0) >= 0.75 * requeues.sum(axis=0))
    is_clear = fits.sum() == 1 and covered[~fits].sum() <= 0.25 * published.sum() and np.count_nonzero(published) >= 3
    return slots[fits] if is_clear else slots


def _match_acks(published: Floats, acks: Floats) -> Flags:
    """Return a mask of the queues whose acks can explain the publishes. A library acks what it republishes."""
    least = 0.75 * published.sum()
    if acks.shape[1] == 1:
        return np.array([acks.sum() >= least])
    covered = minimum(acks, published[:, None]).sum(axis=0)
    matches: Flags = covered >= least
    # Don't blame one busy queue for what several quiet ones could have done together.
    is_blamed = matches.sum() == 1 and published.sum() >= 0.02 * acks[:, matches].sum()
    if is_blamed and minimum(acks[:, ~matches].sum(axis=1), published).sum() >= least:
        matches[np.argmax(covered * ~matches)] = True
    return matches


def _count_traffic(readings: Sequence[Reading], slots: NDArray[np.uint32]) -> tuple[Floats, Floats]:
    """Return each queue's publishes and acks between consecutive readings. A collected queue's acks are Warren's."""
    series = select_series(readings if len(slots) else (), slots)
    acked = series["acknowledged"] + series["auto_acked"]
    if readings and readings[-1].collected:
        acked[:, np.isin(slots, list(readings[-1].collected))] = 0
    return fmax(np.diff(series["published"], axis=0), 0), fmax(np.diff(acked, axis=0), 0)


def build_ledger(
    readings: Sequence[Reading], routes: ExitRoutes, slots: NDArray[np.uint32], publishers: Mapping[int, list[int]]
) -> Ledger:
    """Build the ledger of the given queues from at least `MIN_READINGS` readings."""
    series, ids = select_series(readings, slots), slots.tolist()
    times_s = np.array([reading.at_ms / 1000 for reading in readings])
    length = len(times_s) - int(np.median(np.diff(times_s)) < _SLOW_S)
    steps = {name: np.diff(series[name], axis=0) for name in (*COUNTERS, "unacked", "total")}
    # Nothing is known about a step in which a counter was reset or missing.
    valid = np.all([steps[name] >= 0 for name in COUNTERS[1:]], axis=0)
    valid &= ~(steps["published"] < 0) & ~np.isnan(steps["total"])

    def add_up(changes: Floats) -> Floats:
        return _sum_steps(np.where(valid & ~np.isnan(changes), changes, 0.0))

    acked = steps["acknowledged"] + steps["auto_acked"]
    redelivered = add_up(steps["redelivered"])
    unacked = fmax(series["unacked"], 0)
    before, after = _get_neighbors(unacked)
    moved, republished, retrying = _read_linked_queues(readings, routes, ids, publishers)
    settings = [routes.get_settings(slot) for slot in ids]
    returned = _smooth(add_up(steps["delivered"] - acked - steps["unacked"]))
    removed = _smooth(add_up(steps["published"] - acked - steps["total"]))
    ready = fmax(series["total"] - unacked, 0)
    refused = returned - redelivered - count_waiting_requeues(ready, unacked)
    to_error, to_retry = count_copies(readings[:length], routes, publishers, slots, refused[:length], removed[:length])
    # The copies are spread over the period as the rejections are.
    progress = maximum(refused, 0) / maximum(refused[length - 1], 1)
    copied = progress * (to_error + to_retry)
    moved = maximum(moved, progress * to_error)
    republished = maximum(republished, progress * to_retry)
    lost = refused[length - 1] - to_error - to_retry
    removed -= progress * np.clip(removed[length - 1] - lost, to_error, to_error + to_retry)
    delays = ([routes.get_settings(other).ttl_s for other in routes.retry_queues.get(slot, ())] for slot in ids)
    return Ledger(
        times_s=times_s[:length],
        slots=slots,
        settings=settings,
        is_known=valid[-MIN_READINGS:].any(axis=0) & np.array([own.detail.type != "stream" for own in settings], bool),
        has_inflow_count=~np.isnan(series["published"][-1]),
        receives_dead_letters=np.array([slot in routes.sources for slot in ids], dtype=np.bool_),
        was_reported=np.any(series[STATE] > 0, axis=0),
        consumers=pick(series["consumers"], find_last(~np.isnan(series["consumers"]))),
        retry_delay_s=np.array([min(seconds, default=np.inf) for seconds in delays]),
        published=add_up(steps["published"])[:length],
        delivered=add_up(steps["delivered"])[:length],
        acked=(add_up(acked) + copied)[:length],
        redelivered=redelivered[:length],
        returned=(returned - copied)[:length],
        removed=removed[:length],
        copied=copied[:length],
        moved=moved[:length],
        republished=republished[:length],
        ready=ready[:length],
        unacked=unacked[:length],
        unacked_swing=maximum(abs(before - unacked), abs(after - unacked))[:length],
        total=series["total"][:length],
        retrying=retrying[:length],
    )


def _read_linked_queues(
    readings: Sequence[Reading], routes: ExitRoutes, slots: list[int], publishers: Mapping[int, list[int]]
) -> tuple[Floats, Floats, Floats]:
    """Return the totals that each queue's consumers published to error and retry queues, and the latter's depth."""
    columns = {slot: column for column, slot in enumerate(slots)}
    own = [(found[0], target) for target, found in publishers.items() if len(found) == 1 and found[0] in columns]
    retries = [(slot, target) for slot in slots for target in routes.retry_queues.get(slot, ())]
    moved, republished, retrying = np.zeros((3, len(readings), len(slots)))
    if own or retries:
        series = select_series(readings, np.array([target for _, target in own + retries], dtype=np.uint32))
        published = _accumulate(series["published"])
        for index, (slot, target) in enumerate(own):
            totals = republished if routes.get_settings(target).detail.waits else moved
            totals[:, columns[slot]] += published[:, index]
        for index, (slot, _) in enumerate(retries, len(own)):
            depth = series["total"][:, index]
            retrying[:, columns[slot]] += fmax(depth, 0)
    return moved, republished, retrying


def _accumulate(counter: Floats) -> Floats:
    return _sum_steps(fmax(np.diff(counter, axis=0), 0))


def _sum_steps(steps: Floats) -> Floats:
    return np.concatenate((np.zeros((1, steps.shape[1])), np.cumsum(steps, axis=0)))


def _get_neighbors(values: Floats) -> tuple[Floats, Floats]:
    return np.concatenate((values[1:2], values[:-1])), np.concatenate((values[1:], values[-1:]))


def _smooth(values: Floats) -> Floats:
    """Return the median of each value and its neighbors."""
    before, after = _get_neighbors(values)
    # Tukey's end-point rule: the first value has only one neighbor, so the other is extrapolated.
    before[0] = 3 * values[1] - 2 * values[2]
    return np.clip(values, minimum(before, after), maximum(before, after))
