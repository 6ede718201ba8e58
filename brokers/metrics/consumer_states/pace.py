"""Learns how each queue is worked, and judges its consumers by that pace.

Two clocks run while messages make no progress: `away` while no client is there, and `job` while one is. Each is
compared with the pauses that are normal for the queue. Durations are in seconds.
"""

from dataclasses import dataclass

import numpy as np

from brokers.core.arrays import Flags, Floats, Slots, fmax, fmin, maximum, minimum
from brokers.metrics.consumer_states.backlog_growth import GROWTH_COLUMNS, track_growth
from brokers.metrics.consumer_states.pauses import GRACE_S, PAUSE_FIELDS, SHORTEST_S, Pauses, get_pauses
from brokers.metrics.consumer_states.queue_trends import QueueChanges
from brokers.metrics.consumer_states.work_hints import CODES, WorkHints
from brokers.metrics.series.codec import Table
from brokers.metrics.series.current import build_reorder_function
from brokers.rabbitmq.libraries.work_patterns import WorkPattern

# Every column starts at 0, which also stands for "never" and "unknown".
COLUMNS = (
    *(f"{kind}.{name}" for kind in ("away", "job") for name in PAUSE_FIELDS),
    *GROWTH_COLUMNS,
    # When the queue last made progress, delivered a message, had work and had no client, and its delivery counter.
    *("worked_ms", "delivered_ms", "pending_ms", "absent_ms", "delivered"),
    # When the last batch began, and the normal time between two.
    *("run_ms", "cycle"),
    # Busy consumer-seconds since the last ack, their decaying sum, and that of the acks.
    *("busy", "busy_sum", "ack_sum"),
    # The unacked messages that others overtake, the evidence for that, and for how long nothing else was unacked.
    *("held", "passes", "least", "holding"),
    *("polled", "requeued", "pattern"),
)
# Jobs and absences from these lengths on define the work pattern.
LONG_JOB_S, _BATCH_S = 20.0, 45.0
_POLL_S, _HOLDING_S = 30.0, 60.0
# Depths and counters report the same event up to this far apart.
_SKEW_MS = 15_000
# The interval that an owner's pattern implies until one is learned.
_ASSUMED_BATCH_S, _ASSUMED_JOB_S = 86_400.0, 900.0


@dataclass(frozen=True, slots=True)
class PaceVerdict:
    """Masks that compare each queue with its own pace."""

    # No client is there, which is normal so far, or has lasted long enough to be a problem.
    may_be_away: Flags
    abandoned: Flags
    # The same for a client that is there and doesn't ack.
    may_be_busy: Flags
    stalled: Flags
    # The backlog normally swings, or it keeps growing.
    may_grow: Flags
    growing: Flags
    # The messages are waiting for their due time, or for a client that needn't return.
    parked: Flags


def select_pace_columns(paces: Table | None, slots: Slots) -> dict[str, Floats]:
    """Return writable pace columns for the given queues. They may share their memory with `paces`."""
    known = paces.columns if paces is not None else {}
    if paces is not None and not np.array_equal(paces.slots, slots):
        align = build_reorder_function(paces.slots, slots)
        known = {name: align(values, 0) for name, values in known.items()}
    return {
        name: np.require(known[name], requirements="W") if name in known else np.zeros(len(slots)) for name in COLUMNS
    }


def keep_missing_queues(before: Table | None, now: Table, at_ms: int) -> Table:
    """Add the slow paces of queues that this poll lacks, for example because their node is restarting."""
    if before is None or np.array_equal(before.slots, now.slots):
        return now
    pace_s = maximum(before.column("away.usual"), before.column("job.usual"))
    is_recent = at_ms - before.column("pending_ms") < 1000 * (3600 + 2 * pace_s)
    kept = (pace_s >= LONG_JOB_S) & is_recent & ~np.isin(before.slots, now.slots)
    if not kept.any():
        return now
    slots = np.concatenate([now.slots, before.slots[kept]])
    order = np.argsort(slots)
    old = select_pace_columns(before, before.slots[kept])
    return Table(slots[order], {name: np.concatenate([now.columns[name], old[name]])[order] for name in COLUMNS})


def update_paces(p: dict[str, Floats], m: dict[str, Floats], now: QueueChanges) -> PaceVerdict:
    """Update the pace columns `p` with a poll. `m` holds the trends, with the previous poll's metrics."""
    at_ms, hints = now.tick.at_ms, now.tick.hints or WorkHints.build_empty(len(now.ready))
    elapsed = 0.0 if np.isnan(now.span_s) else now.span_s
    away, job = get_pauses(p, "away"), get_pauses(p, "job")
    if not elapsed:
        _resume_after_gap(p, now)
    progress = _detect_progress(p, m, now)
    schedules = hints.has_pattern(WorkPattern.SCHEDULED)
    has_prompt_work = job.steady >= _HOLDING_S / 2
    # Tasks that queue up behind scheduled ones are scheduled too, unless the queue normally has prompt work.
    queued = schedules & hints.full & ~has_prompt_work
    only_held = _track_held_messages(p, m, now, progress, schedules & (queued | ~hints.blocked), queued, elapsed)
    absent = (now.consumers == 0) & ((now.unacked == 0) | _has_subscribers(p)) & (now.ready > 0)
    working = now.has_figures & ~absent & (now.ready + now.unacked > 0) & ~only_held
    # Progress shows only when the counters are read.
    reading_s = fmax(m["apart_ms"] / 1000, elapsed)
    _advance_clocks(p, now, progress, absent, working, elapsed, reading_s)
    # On a large broker, most polls read only the depths.
    if progress.any() or now.consumers_told.any():
        _learn_from_progress(p, m, now, progress, reading_s)
        _name_patterns(p, m, now, progress)

    away_s, job_s = _apply_hints(p, hints)
    away_limit = _allow_absence(away_s) + (away_s > 0) * (reading_s - elapsed)
    job_limit = _allow_job(job_s)
    has_long_jobs = hints.has_pattern(WorkPattern.LONG_JOBS)
    is_declared_slow = has_long_jobs | hints.has_pattern(WorkPattern.BATCH) | (hints.interval_s > 0)
    is_prompt = hints.has_pattern(WorkPattern.SUBSCRIBED) | (hints.interval_s > 0)

    def is_overdue(pauses: Pauses, seconds: Floats, limit: Floats) -> Flags:
        limit = np.where(is_declared_slow, limit, minimum(limit, pauses.longest_s))
        grace_s = np.where(is_prompt, GRACE_S, pauses.grace_s)
        return seconds >= maximum(limit, grace_s)

    unread_s = np.where(now.counted | now.restarted, 0, (at_ms - m["told_ms"]) / 1000)
    # A worker shares its prefetch limit between queues, so only a queue that it normally acks promptly is to blame.
    excused = only_held | (now.ready == 0) & (
        (now.unacked <= p["held"] + now.consumers * ~has_long_jobs) | (schedules & ~has_prompt_work)
    )
    is_optional = hints.has_pattern(WorkPattern.INTERMITTENT) & (now.consumers == 0)
    batch_s = np.where(p["pattern"] == CODES[WorkPattern.BATCH], away_s, 0)
    pace_s = maximum(batch_s, job.usual)
    backlog = np.where(schedules, now.ready * ~queued, now.level)
    return PaceVerdict(
        may_be_away=away.current < away_limit,
        # A consumer that crashes right after it subscribes doesn't end the problem.
        abandoned=(absent | (working & (at_ms - p["absent_ms"] <= _SKEW_MS)))
        & is_overdue(away, away.current, away_limit),
        may_be_busy=excused | (job.current < job_limit),
        stalled=working & ~excused & ~now.blind & is_overdue(job, job.current - unread_s, job_limit),
        may_grow=(pace_s >= LONG_JOB_S) | (p["burst"] > 0) | (schedules & (backlog == 0)),
        growing=track_growth(p, now, backlog, pace_s, elapsed, m),
        parked=is_optional | (only_held & (p["holding"] > 0) & (at_ms - p["worked_ms"] > 1000 * _HOLDING_S)),
    )


def get_job_seconds(p: dict[str, Floats]) -> Floats:
    """Return how long one consumer normally takes from one ack to the next, or 0 if that is too short to matter."""
    acks = maximum(p["ack_sum"], 1)
    each = p["busy_sum"] / acks
    measured_s = np.where(each >= SHORTEST_S, each, 0)
    return maximum(p["job.usual"], measured_s)


def get_declared_pauses(hints: WorkHints) -> tuple[Floats, Floats]:
    """Return the longest absence and the longest job that each queue's work pattern allows, without any history."""
    away_s, job_s = _apply_hints(select_pace_columns(None, np.arange(len(hints.codes), dtype=np.uint32)), hints)
    return np.where(hints.has_pattern(WorkPattern.INTERMITTENT), np.inf, _allow_absence(away_s)), _allow_job(job_s)


def _get_away_seconds(p: dict[str, Floats]) -> Floats:
    # If messages are rare, they wait for only a part of a batch's cycle.
    cycle = minimum(p["cycle"] - p["away.usual_steady"], 4 * p["away.usual"])
    return np.where(p["pattern"] == CODES[WorkPattern.BATCH], maximum(p["away.usual"], cycle), p["away.usual"])


def _allow_absence(usual_s: Floats) -> Floats:
    margin_s = minimum(usual_s / 2, 60 + usual_s / 5)
    allowed_s = usual_s + margin_s + 15
    return np.where(usual_s > 0, allowed_s, 0)


def _allow_job(usual_s: Floats) -> Floats:
    return np.where(usual_s > 0, 2 * usual_s + 15, 0)


def _apply_hints(p: dict[str, Floats], hints: WorkHints) -> tuple[Floats, Floats]:
    """Return each queue's expected absence and job duration. An owner's settings replace what was learned."""
    away_s, job_s = _get_away_seconds(p), get_job_seconds(p)
    polled, batch, long_jobs = map(hints.has_pattern, (WorkPattern.POLLED, WorkPattern.BATCH, WorkPattern.LONG_JOBS))
    is_polled = polled | (p["polled"] >= 1)
    away_s = maximum(away_s, is_polled * _POLL_S)
    if not hints.codes.any():
        return away_s, job_s
    away_s[batch & ((p["away.samples"] < 2) | (p["away.usual"] == 0))] = _ASSUMED_BATCH_S
    job_s[long_jobs & ((p["job.samples"] < 2) | (job_s == 0))] = _ASSUMED_JOB_S
    away_s[hints.has_pattern(WorkPattern.SUBSCRIBED)] = 0
    given = hints.interval_s > 0
    np.copyto(away_s, hints.interval_s, where=given & (polled | batch))
    np.copyto(job_s, hints.interval_s, where=given & long_jobs)
    return away_s, job_s


def _has_subscribers(p: dict[str, Floats]) -> Flags:
    """On such a queue, unacked messages without a consumer are those of a subscriber that died with its node."""
    subscribed: Flags = p["pattern"] == CODES[WorkPattern.SUBSCRIBED]
    return subscribed


def _resume_after_gap(p: dict[str, Floats], now: QueueChanges) -> None:
    """Restart the clocks of the queues that may have been worked while Warren wasn't polling."""
    changed = p["delivered"] != now.tick.figures.get("delivered", np.nan)
    for name in ("away.current", "job.current", "busy", "run_ms", "worked_ms"):
        p[name][changed] = 0
    for name in ("worked_ms", "delivered_ms", "pending_ms", "absent_ms", "run_ms"):
        # The clock may have been set back.
        p[name][p[name] > now.tick.at_ms] = 0


def _detect_progress(p: dict[str, Floats], m: dict[str, Floats], now: QueueChanges) -> Flags:
    at_ms = now.tick.at_ms
    moved = m["left_ms"] == at_ms
    repeated = at_ms - p["delivered_ms"] <= _SKEW_MS
    p["delivered_ms"][moved] = at_ms
    np.copyto(p["delivered"], now.tick.figures.get("delivered", np.nan), where=now.counted | now.restarted)
    fell = now.grew < 0
    # A peek is a delivery too, so without acks or a subscriber, the depth must confirm that messages left.
    confirmed = (now.acked > 0) | now.attended | (now.ready <= now.delivered / 2) | (at_ms - m["fell_ms"] <= _SKEW_MS)
    confirmed |= (now.entered > 0) & (now.grew <= now.entered - now.delivered / 2) & repeated
    # A node that rejoins brings back its old counts, so an abandoned queue needs more than a jump of its counters.
    is_abandoned = _has_subscribers(p) & (now.consumers == 0) & (p["away.current"] > _POLL_S)
    confirmed &= ~is_abandoned | (at_ms - m["fell_ms"] <= _SKEW_MS) | (m["fetches"] > 2)
    uncounted = (now.blind | np.isnan(m["told_ms"])) & (now.consumers > 0)
    progress: Flags = (moved & confirmed) | (fell & (uncounted | (p["worked_ms"] < p["delivered_ms"]) & repeated))
    return progress


def _track_held_messages(
    p: dict[str, Floats],
    m: dict[str, Floats],
    now: QueueChanges,
    progress: Flags,
    schedules: Flags,
    queued: Flags,
    elapsed: float,
) -> Flags:
    """Return a mask of the queues that contain only messages that consumers are holding on purpose."""
    has_room = ((now.ready == 0) | queued) & (now.unacked > 0) & (now.consumers > 0)
    restart = (now.unacked < p["least"]) | (now.unacked <= now.consumers) | (now.ready > 0)
    p["passes"][restart] = 0
    np.copyto(p["least"], now.unacked, where=now.has_figures & (p["passes"] == 0))
    passed = progress & has_room & ~restart
    p["passes"] += passed
    # With long jobs, the unacked messages are only waiting for their turn.
    overtaken = passed & (p["passes"] >= 3) & ((now.grew == 0) & (now.entered > 0))
    p["held"] = np.where(overtaken | (has_room & schedules), now.unacked, fmin(p["held"], now.unacked))
    only_held: Flags = has_room & (now.unacked <= p["held"])
    rests = only_held & (now.unacked == m["unacked"])
    change_s = np.where(rests, elapsed, -elapsed)
    p["holding"] = np.clip(p["holding"] + change_s, 0, 2 * _HOLDING_S)
    return only_held


def _advance_clocks(
    p: dict[str, Floats],
    now: QueueChanges,
    progress: Flags,
    absent: Flags,
    working: Flags,
    elapsed: float,
    reading_s: Floats,
) -> None:
    at_ms = now.tick.at_ms
    # After a late poll, it is unknown for how much of the interval the messages were waiting.
    was_pending = (at_ms - p["pending_ms"] <= 1000 * elapsed + 1) & ~progress
    seconds = np.where(was_pending, elapsed, min(elapsed, 5.0))
    p["away.current"] += absent * seconds
    p["job.current"] += working * seconds
    busy_s = np.clip(now.consumers, 1, now.unacked) * seconds
    p["busy"] += np.where(working & ~now.blind, busy_s, 0)
    p["pending_ms"][absent | working] = at_ms
    p["absent_ms"][absent] = at_ms
    p["requeued"][now.counted & (now.again > 0)] = 1
    # The messages were purged or have expired.
    gone = now.has_figures & (at_ms - p["pending_ms"] > _SKEW_MS + 1000 * reading_s)
    p["away.current"][gone] = 0
    dropped = gone | (absent & (p["away.current"] > _POLL_S))
    p["job.current"][dropped], p["busy"][dropped] = 0, 0


def _learn_from_progress(
    p: dict[str, Floats], m: dict[str, Floats], now: QueueChanges, progress: Flags, reading_s: Floats
) -> None:
    at_ms, away, job = now.tick.at_ms, get_pauses(p, "away"), get_pauses(p, "job")
    # The wait for a late counter reading is not a pause.
    unread_s = np.where(now.counted, (at_ms - m["told_ms"]) / 1000, 0)
    shortest = maximum(SHORTEST_S + 2, 1.5 * fmax(reading_s, unread_s))
    returned, finished = progress & (away.current > shortest), progress & (job.current > shortest)
    if returned.any():
        missed = away.learn(returned, _allow_absence(_get_away_seconds(p)))
        np.copyto(p["cycle"], (at_ms - p["run_ms"]) / 1000, where=returned & ~missed & (p["run_ms"] > 0))
        p["run_ms"][returned] = at_ms
    # A job whose message had to be redelivered didn't finish.
    hung = finished & ((p["requeued"] > 0) | now.blind)
    if finished.any():
        hung |= job.learn(finished & ~hung, _allow_job(get_job_seconds(p)))
    rows = np.flatnonzero(progress & ~hung & (now.acked > 0))
    kept = 0.5 ** (now.acked[rows] / (2 * fmax(now.consumers[rows], 1)))
    p["busy_sum"][rows] = kept * p["busy_sum"][rows] + p["busy"][rows]
    p["ack_sum"][rows] = kept * p["ack_sum"][rows] + now.acked[rows]

    idle_s = (at_ms - p["worked_ms"]) / 1000
    idle_s = minimum(idle_s, 3 * reading_s)
    since_s = np.where(p["worked_ms"] > 0, idle_s, 0)
    # An isolated ack among held messages is a task that fell due.
    fell_due = (p["held"] > 0) & (since_s >= 3 * reading_s)
    job.add_steady_time(np.where(progress & ~finished & ~fell_due, since_s, 0))
    # A batch job leaves once the queue is empty. A client that stays is much better evidence of a service.
    counted_s = now.consumers_told * fmin((at_ms - m["consumers_ms"]) / 1000, reading_s)
    present_s = np.where(now.consumers > 0, counted_s, (progress & ~returned & (now.entered > 0)) * reading_s)
    # On a large broker, readings are minutes apart, and a single one may have caught a batch.
    present_s = minimum(present_s, _POLL_S)
    small_backlog = fmax(2 * m["in_pace"], 0)
    weight = np.where(now.ready <= small_backlog, 1, 0.2)
    away.add_steady_time(present_s * weight)
    p["worked_ms"][progress] = at_ms
    for name in ("away.current", "job.current", "busy", "requeued"):
        p[name][progress] = 0


def _name_patterns(p: dict[str, Floats], m: dict[str, Floats], now: QueueChanges, progress: Flags) -> None:
    # A quorum queue counts a basic.get as a consumer until the ack, so only an idle or prefetching one is a subscriber.
    is_real = (now.unacked != now.consumers) & (m["unacked"] != m["consumers"])
    if now.tick.classic is not None:
        is_real |= now.tick.classic
    subscribed = now.attended & now.consumers_told & is_real
    alone = (now.consumers == 0) & now.consumers_told
    is_holding = (now.unacked > 0) & (m["consumers"] == 0) & ~_has_subscribers(p)
    fetching = alone & ((progress & (m["fetches"] > 0)) | is_holding)
    # The consumer came and went with a single message, twice.
    flickers = alone & progress & (m["consumers"] > 0) & (m["unacked"] == m["consumers"])
    p["polled"][flickers] += 0.5
    p["polled"][fetching] = 1
    p["polled"][subscribed] = 0
    pattern = p["pattern"]
    pattern[now.attended] = CODES[WorkPattern.SUBSCRIBED]
    pattern[get_job_seconds(p) >= LONG_JOB_S] = CODES[WorkPattern.LONG_JOBS]
    pattern[p["polled"] >= 1] = CODES[WorkPattern.POLLED]
    pattern[p["holding"] >= _HOLDING_S] = CODES[WorkPattern.SCHEDULED]
    pattern[p["away.usual"] >= maximum(_BATCH_S, p["away.usual_steady"])] = CODES[WorkPattern.BATCH]
