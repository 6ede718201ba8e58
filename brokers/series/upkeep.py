"""Keeping a broker's history: what is due is compacted, merged, rolled up and let go, one window after the other.

Each step is a transaction of its own, so that a process that is killed has done some of them. Two processes at once do
no harm: of two that make the same window one finds it made.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial

from brokers import leases
from brokers.registry.models import Broker
from brokers.series import compact, object_expiry, retention, rollup, spans
from brokers.series.levels import ROLLED, Level
from brokers.series.models import Span, Upkeep
from brokers.series.snapshots import MovedError
from brokers.series.spans import ReplacedError, SpanRow

# A claim ends by itself, should its process have died. It begins anew with each step, of which the longest take minutes
# where a broker has a hundred thousand queues.
CLAIM_MS = 600_000
_EVER_MS = 2**62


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
                # Somebody else did it, or a snapshot came late: what is due is found anew next time.
                continue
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
    for start_ms in compact.due_windows(log):
        yield partial(compact.compact, broker_id, log, start_ms)
    log = compact.log_of(broker_id)
    if log is None:
        return
    for span_id in rollup.premature(broker_id, _spans(broker_id), log):
        yield Span.objects.filter(id=span_id).delete
    for level in Level:
        unmade: list[int] = []
        stored = _spans(broker_id)
        if level in ROLLED:
            for start_ms in rollup.due_windows(level, stored, log):
                yield partial(rollup.roll_up, broker_id, level, start_ms, stored)
            # Some could not be made, since somebody else was at it.
            stored = _spans(broker_id)
            unmade = rollup.due_windows(level, stored, log)
        for due in compact.due_merges([span for span in stored if span.level is level], log, unmade):
            yield partial(compact.merge, broker_id, due)
    stored = _spans(broker_id)
    kept = retention.retention_of(broker_id)
    believed_ms = retention.believed_ms(log, stored)
    for span_id in retention.expired(stored, kept, believed_ms):
        yield Span.objects.filter(id=span_id).delete
    yield from object_expiry.steps(broker_id, kept, believed_ms)


def _spans(broker_id: int) -> list[SpanRow]:
    return spans.spans_between(broker_id, -_EVER_MS, _EVER_MS, ticks=False)


def _leased(broker_id: int) -> leases.Lease | None:
    """Take the broker's upkeep for this process; None where another one has it, or the broker is gone."""
    if not Broker.objects.filter(id=broker_id).exists():
        return None
    Upkeep.objects.get_or_create(broker_id=broker_id)
    return leases.take(Upkeep.objects.filter(broker_id=broker_id), CLAIM_MS)
