"""Finds the messages that RabbitMQ destroyed instead of dead-lettering them.

The broker's counters are exact, but name no queue. A queue's shortfall names the queue, but is inexact. A queue is
blamed if its shortfall exceeds any sampling error, or if the broker's count can't be explained without it.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from brokers.core.arrays import Flags, Floats
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.exits.ledger import Ledger, build_ledger, find_publishers, find_unbalanced_queues
from brokers.metrics.exits.readings import Reading, select_series
from brokers.metrics.exits.routes import ExitRoutes
from brokers.metrics.exits.shortfalls import Shortfalls, count_unacked_exits, measure_shortfalls
from brokers.metrics.series.metrics import DISCARDED, HAS_TAP_QUEUE
from brokers.rabbitmq.dead_letters.routes import Reason

# Given the broker's counter and statistics interval, returns the largest loss for which there is evidence.
Bound = Callable[[Ledger, Reason, Floats | None, float], Floats]

_MIN_READINGS = 5
# The last readings are also judged alone, so that an earlier disturbance doesn't hide a loss.
_RECENT_READINGS = 15
# The counters that include the copies that a live tap's queue drops.
_TAP_COUNTERS = (DISCARDED["maxlen", "classic"], DISCARDED["expired", "classic"])


@dataclass(frozen=True, slots=True)
class Loss:
    """A running total of destroyed messages."""

    reason: Reason
    times_s: Floats
    totals: Floats
    # The IDs of the queues that may have lost them, most likely first, if the queue is unknown.
    candidates: tuple[int, ...] = ()
    # How many of the messages can be a sampling error.
    margin: float = 0
    # A counter of the broker rose with each step.
    is_counted: bool = True


@dataclass(slots=True)
class Losses:
    """The losses in some readings."""

    by_queue: dict[tuple[int, Reason], Loss] = field(default_factory=dict)
    # By the name of the broker's counter.
    unexplained: dict[str, Loss] = field(default_factory=dict)
    explained: set[str] = field(default_factory=set)


def find_losses(
    readings: Sequence[Reading], routes: ExitRoutes, bound: Bound, unreadable_vhosts: Collection[str] = ()
) -> Losses:
    """Return the confirmed losses of lasting queues, and the discards that no queue accounts for."""
    losses = Losses()
    if len(readings) < _MIN_READINGS:
        return losses
    counters = [_read_counter(readings, name) for name in DISCARDED.values()]
    if not routes.dead_ends and all(counter is not None and counter[-1] == 0 for counter in counters):
        return losses
    periods = [readings[-_RECENT_READINGS:], readings] if len(readings) > _RECENT_READINGS else [readings]
    publishers = find_publishers(readings, routes)
    for period in periods:
        slots = period[-1].slots[_select_queues(period, routes)]
        ledger = build_ledger(period, routes, slots, publishers)
        queues = map(routes.queues.get, slots.tolist())
        is_hidden = np.array([one is not None and one.vhost in unreadable_vhosts for one in queues], dtype=np.bool_)
        for reason, counter, members in _group_by_counter(ledger):
            _add_losses(losses, period, ledger, reason, counter, members, is_hidden, bound)
    for counter in losses.explained:
        losses.unexplained.pop(counter, None)
    return losses


def _select_queues(readings: Sequence[Reading], routes: ExitRoutes) -> Flags:
    """Return a mask of the queues whose balance changed, or whose balance can't show a loss."""
    slots = readings[-1].slots
    series = select_series([readings[0], readings[-1]], slots)
    is_blind = np.isin(slots, list(routes.sources)) | np.isnan(series["published"][-1] + series["delivered"][-1])
    is_used = (series["total"] > 0).any(axis=0) | (series["consumers"][-1] > 0)
    has_redelivered = series["redelivered"][-1] > series["redelivered"][0]
    selected: Flags = find_unbalanced_queues(readings) | has_redelivered | (is_blind & is_used)
    return selected


def _group_by_counter(ledger: Ledger) -> Iterator[tuple[Reason, str, Flags]]:
    """Yield each of the broker's counters that can include lost messages, with a mask of the queues that it covers."""
    types = np.array([own.detail.type or "" for own in ledger.settings], dtype=np.str_)
    lacks_exchange = ledger.get_setting("lacks_exchange") > 0
    for (name, queue_type), counter in DISCARDED.items():
        yield Reason(name), counter, lacks_exchange & (types == queue_type)
    # RabbitMQ counts a message as dead-lettered even if the exchange routes it nowhere.
    for reason in Reason:
        if any(own.drops(reason) and not own.lacks_exchange for own in ledger.settings):
            yield reason, f"dead_lettered_{reason}", ~lacks_exchange & (types != "stream")


def _read_counter(readings: Sequence[Reading], name: str) -> Floats | None:
    """Return the increase of a counter of the broker up to each reading, or None if it is unknown now."""
    values = np.array([reading.totals.get(name, np.nan) for reading in readings])
    known = np.flatnonzero(~np.isnan(values))
    if np.isnan(values[-_MIN_READINGS:]).all():
        return None
    steps = np.zeros(len(values))
    changes = np.diff(values[known])
    steps[known[1:]] = np.maximum(changes, 0)
    return np.cumsum(steps)


def _add_losses(
    losses: Losses,
    readings: Sequence[Reading],
    ledger: Ledger,
    reason: Reason,
    counter: str,
    members: Flags,
    is_hidden: Flags,
    bound: Bound,
) -> None:
    counted = _read_counter(readings, counter)
    rows = np.arange(len(ledger.times_s))
    if counted is not None and reason is Reason.REJECTED:
        counted = _subtract_copies(counted[rows], ledger.copied[:, members].sum(axis=1))
    if not (members.any() if counted is None else counted[rows[-2]] > 0):
        return
    beat_s = float(np.fmax(readings[-1].totals.get("statistics_interval", np.nan), BEAT_MS / 1000))
    found = measure_shortfalls(ledger, reason, beat_s, bound(ledger, reason, counted, beat_s))
    possible = members & found.is_possible
    named = possible & found.is_certain
    is_temporary = ledger.get_setting("is_temporary") > 0
    totals = found.totals
    if counted is not None:
        counted = counted[np.minimum(rows, rows[-2])]
        # A temporary queue can come and go between two readings.
        deleted = _read_counter(readings, "queues_deleted")
        has_unseen = not counter.endswith("quorum") and deleted is not None and deleted[-1] > 0
        has_tap = counter in _TAP_COUNTERS and any(one.totals.get(HAS_TAP_QUEUE) == 1 for one in readings)
        is_excused = has_unseen or has_tap or (possible & is_temporary & ~named).any()
        matches = _match_count(found, possible, counted[-1] - counted[1])
        if reason in {Reason.EXPIRED, Reason.MAXLEN}:
            # Such a match can be a coincidence: with a temporary queue, or with a loss that the period cuts in two.
            matches &= totals[-1] - totals[3] >= (10 if is_excused else 1)
        named |= matches
        explained = totals[-1, named].sum()
        margin = (found.error + found.noise)[named].sum()
        if named.sum() > 1 and explained > counted[-1] + margin:
            # One of the queues was purged, or is missing messages for another reason.
            totals = totals * counted[-1] / explained
        # Prometheus has the counters of the queues in unreadable vhosts, but not their settings.
        exits, is_certain = count_unacked_exits(ledger, beat_s)
        suspects = is_hidden & ~members & ~is_temporary & (exits > 0) & (exits <= 2 * counted[-1])
        suspects &= is_certain | (not is_excused)
        is_hidden_loss = exits[suspects].sum() > max(counted[-1] - explained, 0) / 2
        if (is_excused and not is_hidden_loss) or counted[-1] <= 2 * explained + margin:
            losses.explained.add(counter)
        elif counter in DISCARDED.values():
            others = np.flatnonzero(suspects if is_hidden_loss else possible & ~named)
            candidates = ledger.slots[others[np.argsort(-totals[-1, others], kind="stable")]]
            rest = np.rint(counted * (1 - explained / counted[-1]))
            losses.unexplained[counter] = Loss(reason, ledger.times_s, rest, tuple(candidates.tolist()))
    for column in np.flatnonzero(named & ~is_temporary).tolist():
        if ledger.settings[column].drops(reason):
            margin = found.error[column] + found.noise[column]
            loss = Loss(reason, ledger.times_s, totals[:, column], margin=margin, is_counted=counted is not None)
            losses.by_queue[int(ledger.slots[column]), reason] = loss


def _subtract_copies(counted: Floats, copied: Floats) -> Floats:
    """Remove the rejections that lost nothing from the broker's count, which is up to a reading ahead of them."""
    ahead = np.append(copied[1:], 2 * copied[-1] - copied[-2])
    rest: Floats = np.minimum.accumulate(np.maximum(counted - ahead, 0)[::-1])[::-1]
    return rest if copied.any() else counted


def _match_count(found: Shortfalls, possible: Flags, count: float) -> Flags:
    """Return a mask of the queues without whose shortfall the broker's count doesn't add up."""
    # A shortfall that exceeds the whole count has another cause.
    own = found.totals[-1] * possible * (found.is_certain | (found.totals[-1] <= 2 * count))
    error = np.minimum(found.error, own / 10)
    noise = found.noise * (own > 0)
    doubt = np.where(found.is_certain, error, 0) + noise
    # Any shortfall can be one message behind the count. That message must not be blamed on another queue.
    doubt = np.maximum(doubt, own > 0)
    rest = count - (own.sum() - own)
    is_needed = rest - (doubt[possible].sum() - doubt) >= own / 2
    matches: Flags = found.is_distinct & (own > 0) & is_needed & (rest <= 2 * own)
    return matches
