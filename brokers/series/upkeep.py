"""Keeping a broker's history: what is due is compacted, rolled up and deleted, one window after the other.

A window is written once, when it is over. Each step is a transaction of its own, so a process that is killed has done
some of them. Two processes at once do no harm: of two that write the same window, one finds it written.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from django.db import transaction

from brokers import leases
from brokers.registry.models import Broker
from brokers.series import compact, object_expiry, retention, rollup
from brokers.series.levels import ROLLED, Level, window_of
from brokers.series.models import Snapshot, Span, Upkeep
from brokers.series.snapshots import MovedError
from brokers.series.spans import ReplacedError, SpanRow

# A claim ends by itself, should its process have died. It begins anew with each step, of which the longest take minutes
# where a broker has a hundred thousand queues.
CLAIM_MS = 600_000


def keep(broker_id: int, *, seconds: float = 45.0) -> int:
    """Do what is due for a broker, for about so many seconds; return how many windows were written or let go.

    Nothing where another process is at it. What remains is due still at the next call.
    """
    lease = _leased(broker_id)
    if lease is None:
        return 0
    until = time.monotonic() + seconds
    done = 0
    try:
        for step in steps(broker_id):
            if not lease.renew():
                break
            try:
                step()
            except (MovedError, ReplacedError):
                # Another process is at it. Later steps build on this one, so they wait for the next call.
                break
            done += 1
            if time.monotonic() > until:
                break
    finally:
        lease.release()
    return done


def steps(broker_id: int) -> Iterator[Callable[[], object]]:
    """Yield what is due, in the order in which it can be done; what one step makes possible is found after it."""
    log = compact.log_of(broker_id)
    if log is None:
        return
    polls = [(row.at_ms, row.at_ms + 1) for row in log.rows]
    for window in due_windows(Level.RAW, polls, _spans(broker_id), log.newest_ms):
        yield partial(compact.compact, broker_id, log, *window)
    for level in ROLLED:
        stored = _spans(broker_id)
        finer = [(span.start_ms, span.end_ms) for span in stored if span.level is level.finer]
        for window in due_windows(level, finer, stored, log.newest_ms):
            yield partial(rollup.roll_up, broker_id, level, *window)
    stored = _spans(broker_id)
    kept = retention.retention_of(broker_id)
    believed_ms = retention.believed_ms(log, stored)
    for span_id in retention.expired(stored, kept, believed_ms):
        yield Span.objects.filter(id=span_id).delete
    yield from object_expiry.steps(broker_id, kept, believed_ms)


def due_windows(
    level: Level, sources: Iterable[tuple[int, int]], stored: Sequence[SpanRow], newest_ms: int
) -> Iterator[tuple[int, int]]:
    """Yield start and end of a level's windows that are over and not written yet, oldest first. Pure.

    `sources` are the stretches of time for which there is finer data. A span may cover only the beginning of its
    window, since an earlier version wrote it or `drop_after` shortened it: then the rest is due.
    """
    length = level.window_ms
    # By the start of a window: how far its finer data reaches.
    reach = {
        start: min(end_ms, start + length)
        for start_ms, end_ms in sorted(sources)
        for start in range(window_of(start_ms, length), end_ms, length)
    }
    written = [span for span in stored if span.level is level]
    for start, reach_ms in reach.items():
        end = start + length
        unwritten = max([start, *(span.end_ms for span in written if span.start_ms < end)])
        if unwritten < reach_ms and end + compact.KEEP_MS <= newest_ms:
            yield unwritten, end


def drop_after(broker_id: int, at_ms: int) -> bool:
    """Delete a broker's history after a moment; False, and nothing is deleted, while another process keeps it."""
    lease = _leased(broker_id)
    if lease is None:
        return False
    try:
        with transaction.atomic():
            Snapshot.objects.filter(broker_id=broker_id, at_ms__gt=at_ms).delete()
            for level in Level:
                # A roll-up's sample that has begun is made again from the finer level.
                end_ms = at_ms + 1 if level is Level.RAW else window_of(at_ms, level.resolution_ms)
                later = Span.objects.filter(broker_id=broker_id, level=level, end_ms__gt=end_ms)
                later.filter(start_ms__gte=end_ms).delete()
                later.update(end_ms=end_ms)
    finally:
        lease.release()
    return True


def _spans(broker_id: int) -> list[SpanRow]:
    rows = Span.objects.filter(broker_id=broker_id).values_list("id", "level", "start_ms", "end_ms")
    return [SpanRow(row_id, Level(level), start_ms, end_ms) for row_id, level, start_ms, end_ms in rows]


def _leased(broker_id: int) -> leases.Lease | None:
    """Take the broker's upkeep for this process; None where another one has it, or the broker is gone."""
    if not Broker.objects.filter(id=broker_id).exists():
        return None
    Upkeep.objects.get_or_create(broker_id=broker_id)
    return leases.take(Upkeep.objects.filter(broker_id=broker_id), CLAIM_MS)
