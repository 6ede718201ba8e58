"""Tracks trends in each queue's depth and counters across polls.

`brokers.metrics.consumer_states.state` uses these trends to decide each queue's consumer state.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import numpy as np

from brokers.core.arrays import Flags, Floats, Slots, maximum, minimum
from brokers.metrics.consumer_states.work_hints import WorkHints
from brokers.metrics.counters.uncounted import MissedTraffic
from brokers.metrics.series.codec import Table
from brokers.metrics.series.current import build_reorder_function
from brokers.metrics.series.metrics import STOCKS

# The queue table columns that are used.
METRICS = (
    *(*STOCKS, "consumers", "published", "delivered", "acknowledged", "redelivered"),
    "stream_lag",
)
COUNTERS = ("published", "delivered", "acknowledged", "redelivered")
# The broker may not have updated its statistics within this time. The interval is 5 s, but polls can be early.
_SHORTEST_BEAT_MS = 4_500
_LATE_MS = 6_000
# Counters that stay the same for this long are not merely stale.
_STALE_MS = 30_000
# Trends are discarded after a gap this long. Learned paces are kept.
FORGET_MS = 120_000
_LEARNED_MS = 900_000
# If the poll interval is long, only a gap of more than this many intervals counts.
_GAP_POLLS = 2.5
# Consumer counts are not read in every poll. A count stays valid this long, as in brokers.metrics.series.rates.
_CONSUMERS_MS = 900_000

# The per-queue state columns and their initial values. Durations are counted in polls.
_START: dict[str, float] = {
    **dict.fromkeys(("ready", "unacked", "consumers", "level", *COUNTERS), np.nan),
    # When the counters were last read, the backlog at that time, and per-second rates while active.
    **dict.fromkeys(("told_ms", "told_level", "in_pace", "out_pace", "last_in", "last_out", "rate"), np.nan),
    # When a counter last changed, and the number of consecutive readings with inflow.
    "moved_ms": np.nan,
    "streak": 0.0,
    # Consecutive polls with waiting messages but no outflow.
    "silent": 0.0,
    # Consecutive polls in which the queue was empty and inactive, and the two longest such periods.
    **dict.fromkeys(("quiet", "rest", "rest_second"), 0.0),
    # Since when the queue has had no consumers, and the number of readings with outflow anyway.
    "alone_ms": np.nan,
    "fetches": 0.0,
    # The peak backlog since the queue last had consumers, and when it fell to half of that.
    **dict.fromkeys(("most", "emptied_ms"), np.nan),
    # The time between the last two counter readings, and when outflow was last seen.
    **dict.fromkeys(("apart_ms", "left_ms"), np.nan),
    # The backlog trend: consecutive rises and falls, the current direction with its low and high points, and the two
    # largest completed swings.
    **dict.fromkeys(("ups", "downs", "flats", "rising", "swing", "swing_second", "since_high"), 0.0),
    **dict.fromkeys(("low", "high", "climb"), np.nan),
    **dict.fromkeys(("full", "unfilled"), 0.0),
    # When the consumer count was last read.
    "consumers_ms": np.nan,
    # Typical behavior is learned from the current and the previous 15 minutes, so it is not forgotten abruptly.
    **dict.fromkeys(("rest_before", "swing_before"), 0.0),
    "learned_ms": 0.0,
    "state": np.nan,
    # 1 if the state has not lasted long enough to be a problem.
    "tentative": 0.0,
    # When the backlog last fell significantly, when it last rose, and when tracking began.
    **dict.fromkeys(("fell_ms", "rose_ms", "begun_ms"), np.nan),
}


@dataclass(frozen=True, slots=True)
class QueuePoll:
    """The metrics of all of a broker's queues in one poll. Each array has one element per queue.

    - `figures` maps each metric name to its values. Unknown values are NaN.
    - `dead_letters` marks dead-letter queues and `waits` marks delay queues. Neither kind needs consumers.
    - `uncounted` is nonzero for queues whose counters miss some traffic.
    - `undefined` marks queues whose definition is unknown.
    - `expires` marks queues with a message TTL, which can drain without a consumer.
    """

    at_ms: int
    slots: Slots
    figures: Mapping[str, Floats]
    dead_letters: Flags
    waits: Flags
    streams: Flags
    uncounted: Floats | None = None
    undefined: Flags | None = None
    expires: Flags | None = None
    # Workers hold the messages unacked until they are due.
    worker_delays: Flags | None = None
    classic: Flags | None = None
    hints: WorkHints | None = None

    def has_incomplete_counters(self, what: MissedTraffic) -> Flags:
        """Return a mask of the queues whose counters miss incoming or outgoing messages, depending on `what`."""
        if self.uncounted is None:
            return np.zeros(len(self.slots), dtype=np.bool_)
        flags: Flags = (np.nan_to_num(self.uncounted).astype(np.int64) & what) > 0
        return flags


@dataclass(frozen=True, slots=True)
class QueueTrends:
    """The recent behavior of each queue, such as its rates, its pauses and whether its backlog is rising."""

    at_ms: int = 0
    slots: Slots = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    columns: Mapping[str, Floats] = field(default_factory=dict)
    # The time between the last two polls.
    span_ms: int = 0
    # The columns of `brokers.metrics.consumer_states.pace`.
    paces: Table | None = None

    def get_max_ms_between_polls(self) -> float:
        """Return how long the trends stay valid without a new poll."""
        return max(FORGET_MS, _GAP_POLLS * self.span_ms)

    def get_trends_for_queues(self, slots: Slots) -> dict[str, Floats]:
        """Return the queues' trend columns, with initial values for new queues. Don't modify the shared arrays."""
        if len(self.slots) == len(slots) and np.array_equal(self.slots, slots):
            return dict(self.columns)
        align = build_reorder_function(self.slots, slots)
        return {name: align(self.columns.get(name, np.empty(0)), start) for name, start in _START.items()}


@dataclass(frozen=True, slots=True)
class QueueChanges:
    """The changes in each queue since the previous poll. Boolean fields are false if there is too little data."""

    tick: QueuePoll
    span_s: float
    has_figures: Flags
    ready: Floats
    unacked: Floats
    held_back: Floats
    consumers: Floats
    # True if the consumer count was read in this poll. Otherwise the previous count is used.
    consumers_told: Flags
    level: Floats
    grew: Floats
    counted: Flags
    # True if the counters were read for the first time or were reset, making them the new baseline.
    restarted: Flags
    # Seconds since the counters last changed. Two readings within one statistics interval count as one.
    counted_s: Floats
    in_before: Floats
    entered: Floats
    delivered: Floats
    acked: Floats
    again: Floats
    waiting: Flags
    attended: Flags
    noise: Floats
    # True if the counters miss the queue's outflow, so only the depth shows whether consumers keep up.
    blind: Flags


def build_initial_trends(at_ms: int, slots: Slots, consumers: Floats, read_ms: int) -> QueueTrends:
    """Create queue trends that contain only the consumer counts, which were fetched at `read_ms`."""
    columns = {name: np.full(len(slots), start) for name, start in _START.items()}
    columns["consumers"] = consumers.astype(np.float64)
    columns["consumers_ms"] = np.where(np.isnan(consumers), np.nan, float(read_ms))
    return QueueTrends(at_ms, slots, columns)


def update_trends(memory: QueueTrends, poll: QueuePoll) -> tuple[dict[str, Floats], QueueChanges]:
    """Return the updated queue trends after a new poll, and the changes since the previous poll.

    The trends are reset after a long gap between polls. The computation involves NaN values, so wrap the call in
    `np.errstate` to suppress NumPy's warnings.
    """
    span_ms = poll.at_ms - memory.at_ms
    if not 0 < span_ms <= memory.get_max_ms_between_polls():
        memory = QueueTrends()
    m = memory.get_trends_for_queues(poll.slots)
    if not m:
        m = {name: np.full(len(poll.slots), start) for name, start in _START.items()}
    if poll.uncounted is not None:
        poll = _reset_incomplete_stream_counters(poll)
        for name in ("in_pace", "last_in"):
            # Earlier rates no longer apply.
            m[name] = np.where(poll.has_incomplete_counters(MissedTraffic.ENTERING), np.nan, m[name])
    now = _compute_changes_since_last_poll(m, poll, span_ms / 1000 if memory.at_ms else np.nan)
    _track_outflow(m, now)
    _track_idle_periods(m, now)
    _track_backlog(m, now)
    _track_consumers_at_prefetch_limit(m, now)
    return m, now


def _reset_incomplete_stream_counters(poll: QueuePoll) -> QueuePoll:
    """Set a stream's delivery and ack counters to zero if RabbitMQ doesn't count its consumers' traffic.

    The state of these consumers is then based only on their offset lag.
    """
    blind = poll.has_incomplete_counters(MissedTraffic.LEAVING) & poll.streams
    taken = {name: np.where(blind, 0.0, poll.figures[name]) for name in COUNTERS[1:] if name in poll.figures}
    return replace(poll, figures={**poll.figures, **taken})


def _compute_changes_since_last_poll(m: dict[str, Floats], poll: QueuePoll, span_s: float) -> QueueChanges:
    unknown = np.full(len(poll.slots), np.nan)
    figures = {name: poll.figures.get(name, unknown) for name in METRICS}
    # Consumer counts may be read less often than depths, so the last count is reused.
    ready, unacked = figures["ready"], figures["unacked"]
    consumers_told = ~np.isnan(figures["consumers"])
    fresh = poll.at_ms - m["consumers_ms"] <= _CONSUMERS_MS
    consumers = np.where(consumers_told | ~fresh, figures["consumers"], m["consumers"])
    has_figures = ~np.isnan(ready) & ~np.isnan(unacked) & ~np.isnan(consumers)
    held_back = np.nan_to_num(figures["held_back"])
    # A stream's backlog is its offset lag. It is read infrequently, so the last value is reused.
    lag = np.where(
        np.isnan(figures["stream_lag"]), np.where(np.isnan(m["level"]), 0.0, m["level"]), figures["stream_lag"]
    )
    is_outdated = np.isnan(figures["stream_lag"]) & (consumers > m["consumers"])
    stream_level = np.where(is_outdated, 0.0, lag)
    queue_level = ready + unacked + held_back
    level = np.where(poll.streams, stream_level, queue_level)
    has_counters = ~np.isnan(figures["acknowledged"]) & ~np.isnan(figures["delivered"])
    deltas = {name: figures[name] - m[name] for name in COUNTERS}
    # A counter that decreased was reset, so its increase since the last poll is unknown.
    fell = np.any([delta < 0 for delta in deltas.values()], axis=0)
    counted = has_counters & ~np.isnan(m["told_ms"]) & ~fell
    still = (deltas["published"] == 0) & (deltas["delivered"] == 0) & (deltas["acknowledged"] == 0)
    # Unchanged counters are stale if the depth grew, and may be stale if they were read less than one statistics
    # interval ago.
    stale_for_ms = np.where(level > m["level"], _STALE_MS, _SHORTEST_BEAT_MS)
    may_be_stale = poll.at_ms - m["told_ms"] < stale_for_ms
    counted &= ~(still & may_be_stale)
    counted_s = (poll.at_ms - np.where(np.isnan(m["moved_ms"]), m["told_ms"], m["moved_ms"])) / 1000
    waits = (ready > 0) | (unacked > consumers)
    waited = (m["ready"] > 0) | (m["unacked"] > m["consumers"])
    moved = np.nan_to_num(m["in_pace"]) + np.nan_to_num(m["out_pace"])
    return QueueChanges(
        tick=poll,
        span_s=span_s,
        has_figures=has_figures,
        ready=ready,
        unacked=unacked,
        held_back=held_back,
        consumers=consumers,
        consumers_told=consumers_told,
        level=level,
        grew=level - m["level"],
        counted=counted,
        restarted=has_counters & (np.isnan(m["told_ms"]) | fell),
        counted_s=counted_s,
        in_before=m["in_pace"].copy(),
        entered=deltas["published"],
        delivered=deltas["delivered"],
        acked=deltas["acknowledged"],
        again=np.nan_to_num(deltas["redelivered"]),
        waiting=has_figures & waits & waited,
        attended=has_figures & (consumers > 0) & (m["consumers"] > 0),
        noise=2 + np.sqrt(moved * (0.0 if np.isnan(span_s) else span_s)),
        blind=poll.has_incomplete_counters(MissedTraffic.LEAVING) & ~poll.streams,
    )


def _track_outflow(m: dict[str, Floats], now: QueueChanges) -> None:
    """Track whether messages are leaving each queue through acks, auto-acks or rejections."""
    first = now.delivered - now.again
    calls = now.counted & (first > 0) & (now.acked == 0)
    automatic = calls & (now.unacked == 0) & (m["unacked"] == 0)
    paced = np.where(np.isnan(now.in_before), np.inf, now.in_before * now.counted_s)
    gone = minimum(now.entered, paced) - (now.level - m["told_level"])
    rejected = calls & (gone > 0.5 * first) & (now.again <= first)
    # After a pause, an unchanged depth is more likely stale than the result of balanced traffic.
    rejected &= ~((m["silent"] > 0) & (now.level == m["told_level"]) & (now.level > 0))
    moved = now.counted & ((now.acked > 0) | automatic | rejected)
    silent = now.counted & ~moved
    left = np.where(now.acked > 0, now.acked, np.where(moved, maximum(first, 0), 0))
    counts = silent & now.waiting & (now.attended | (now.consumers == 0))
    m["silent"] = np.where(moved | (silent & ~counts), 0, m["silent"] + counts)
    # A consumer that just subscribed is not responsible for the earlier pause.
    m["silent"][(now.consumers > 0) & (m["consumers"] == 0)] = 0
    since_ms = np.where(np.isnan(m["consumers"]), -np.inf, float(now.tick.at_ms))
    alone_ms = np.where(np.isnan(m["alone_ms"]), since_ms, m["alone_ms"])
    # A quorum queue counts a basic.get as a consumer until the ack. If a client is fetching, wait for a second poll.
    subscribed = (now.consumers > 0) & ((m["consumers"] != 0) | (m["fetches"] == 0))
    m["alone_ms"] = np.where(now.consumers == 0, alone_ms, np.where(subscribed, np.nan, m["alone_ms"]))
    # The last consumer's acks can be counted up to one statistics interval after it left.
    fetched = moved & ~(now.consumers > 0) & (m["told_ms"] >= m["alone_ms"] + _LATE_MS)
    m["fetches"] = np.where(fetched, m["fetches"] + 1, np.where(subscribed, 0, m["fetches"]))
    any_moved = now.counted & ~((now.entered == 0) & (now.delivered == 0) & (now.acked == 0))
    rate = left / now.counted_s
    m["rate"] = np.where(any_moved, rate, m["rate"])
    m["out_pace"] = _update_moving_average(m["out_pace"], rate, moved)
    m["in_pace"] = _update_moving_average(m["in_pace"], now.entered / now.counted_s, any_moved)
    m["left_ms"] = np.where(moved, now.tick.at_ms, m["left_ms"])
    m["moved_ms"] = np.where(any_moved | np.isnan(m["moved_ms"]) & now.counted, now.tick.at_ms, m["moved_ms"])


def _track_idle_periods(m: dict[str, Floats], now: QueueChanges) -> None:
    """Track how long each queue has been empty and inactive."""
    still = now.counted & (now.level == 0) & (m["level"] == 0) & ~(now.entered > 0) & (now.delivered == 0)
    still &= now.acked == 0
    _update_peak_values(m, "rest", now.counted & ~still & (m["quiet"] > 0), m["quiet"])
    m["quiet"] = np.where(still, m["quiet"] + 1, np.where(now.counted | (now.level > 0), 0, m["quiet"]))


def _track_backlog(m: dict[str, Floats], now: QueueChanges) -> None:
    """Track how often and how far each queue's backlog rises and falls."""
    up, down = now.grew > 0, now.grew < 0
    flat = now.grew == 0
    m["begun_ms"] = np.where(np.isnan(m["begun_ms"]) & now.has_figures, now.tick.at_ms, m["begun_ms"])
    m["rose_ms"] = np.where(up, now.tick.at_ms, m["rose_ms"])
    m["flats"] = np.where(flat, m["flats"] + 1, 0)
    stands = m["flats"] >= 2
    m["ups"] = np.where(up, m["ups"] + 1, np.where(down | stands, 0, m["ups"]))
    m["downs"] = np.where(down, m["downs"] + 1, np.where(up | stands, 0, m["downs"]))
    new = np.isnan(m["low"]) & now.has_figures
    m["low"] = np.where(new, now.level, m["low"])
    m["high"] = np.where(new, now.level, m["high"])
    rising = m["rising"] > 0
    higher = now.level > m["high"]
    m["since_high"] = np.where(higher, 0, m["since_high"] + now.has_figures)
    m["high"] = np.where(rising & higher, now.level, m["high"])
    swing = m["high"] - m["low"]
    least_fall = maximum(2 * now.noise, 0.5 * swing)
    fallen = rising & (now.level <= m["high"] - least_fall)
    m["fell_ms"] = np.where(fallen | (down & ~rising & (now.level < m["low"])), now.tick.at_ms, m["fell_ms"])
    _update_peak_values(m, "swing", fallen, swing)
    m["low"] = np.where(fallen, now.level, m["low"])
    m["low"] = np.where(~rising & (now.level < m["low"]), now.level, m["low"])
    begins = ~rising & (now.level > m["low"])
    m["high"] = np.where(begins, now.level, m["high"])
    m["since_high"] = np.where(begins, 0, m["since_high"])
    m["rising"] = np.where(fallen, 0.0, np.where(begins, 1.0, m["rising"]))
    m["climb"] = np.where(up, _update_moving_average(m["climb"], now.grew, up), m["climb"])


def _track_consumers_at_prefetch_limit(m: dict[str, Floats], now: QueueChanges) -> None:
    """Consumers are assumed to be at their limit if the unacked count stays steady while more messages are ready."""
    steady = np.abs(now.unacked - m["unacked"]) <= 0.1 * now.unacked
    full = now.attended & steady & (now.unacked > 0) & (now.ready > 0) & (m["ready"] > 0)
    m["full"] = np.where(full, m["full"] + 1, 0)
    m["unfilled"] = np.where(full, 0, m["unfilled"] + now.has_figures)


def save_poll_values(m: dict[str, Floats], now: QueueChanges, named: Floats) -> None:
    """Save this poll's metrics and consumer states, so that the next poll can be compared with them."""
    poll, has_figures = now.tick, now.has_figures
    m["last_in"] = np.where(now.counted, now.entered / now.counted_s, m["last_in"])
    m["last_out"] = np.where(now.counted, np.where(now.acked > 0, m["rate"], 0), m["last_out"])
    m["streak"] = np.where(now.counted, np.where(now.entered > 0, m["streak"] + 1, 0), m["streak"])
    for name, values in (("ready", now.ready), ("unacked", now.unacked), ("consumers", now.consumers)):
        m[name] = np.where(has_figures, values, m[name])
    m["consumers_ms"] = np.where(now.consumers_told, float(poll.at_ms), m["consumers_ms"])
    m["level"] = np.where(has_figures, now.level, m["level"])
    unknown = np.full(len(poll.slots), np.nan)
    # Stale counter values are not stored as a reading.
    has_counters = now.counted | now.restarted
    for name in COUNTERS:
        m[name] = np.where(has_counters, poll.figures.get(name, unknown), m[name])
    m["apart_ms"] = np.where(has_counters, poll.at_ms - m["told_ms"], m["apart_ms"])
    m["told_ms"] = np.where(has_counters, poll.at_ms, m["told_ms"])
    m["moved_ms"] = np.where(now.restarted, poll.at_ms, m["moved_ms"])
    m["told_level"] = np.where(has_counters & has_figures, now.level, m["told_level"])
    m["state"] = np.where(has_figures, named, m["state"])
    old = poll.at_ms - m["learned_ms"] > _LEARNED_MS
    for name in ("rest", "swing"):
        m[f"{name}_before"] = np.where(old, m[f"{name}_second"], m[f"{name}_before"])
        for learned in (name, f"{name}_second"):
            m[learned] = np.where(old, 0.0, m[learned])
    m["learned_ms"] = np.where(old, float(poll.at_ms), m["learned_ms"])


def get_typical_peak(m: Mapping[str, Floats], name: str) -> Floats:
    """Return each queue's second-highest recent value of `name`, because the highest may be an outlier.

    - `rest`: the number of consecutive polls in which the queue was empty and idle.
    - `swing`: how far the backlog rose before it fell again.
    """
    return maximum(m[f"{name}_second"], m[f"{name}_before"])


def _update_peak_values(m: dict[str, Floats], name: str, where: Flags, values: Floats) -> None:
    first, second = m[name], m[f"{name}_second"]
    m[f"{name}_second"] = np.where(where, maximum(second, minimum(first, values)), second)
    m[name] = np.where(where, maximum(first, values), first)


def _update_moving_average(average: Floats, value: Floats, where: Flags) -> Floats:
    usable = where & ~np.isnan(value)
    return np.where(usable, np.where(np.isnan(average), value, 0.6 * average + 0.4 * value), average)
