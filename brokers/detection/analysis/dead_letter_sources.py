"""Traces a dead-letter queue's growth to its sources, and decides whether the growth needs its own warning."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from brokers.metrics.exits.counts import SPAN_S, count_exits
from brokers.metrics.exits.failure_state import is_significant
from brokers.metrics.exits.ledger import compute_increase, pick
from brokers.metrics.exits.readings import select_series
from brokers.status.outcomes import ExitHistory

# Fewer new messages than this are a trickle, however quiet their source is.
_MIN_GROWTH = 10
# A source counts if it sent this share of what the largest source sent.
_MIN_SHARE = 0.2


@dataclass(frozen=True, slots=True)
class DeadLetterGrowth:
    """The IDs of the queues that fed a dead-letter queue, largest first, and whether that needs a warning."""

    sources: tuple[int, ...]
    needs_warning: bool


@dataclass(frozen=True, slots=True)
class _Traffic:
    """A queue's messages in the last ten minutes, or in the last two if the name says `recent`."""

    dead_lettered: float = 0
    moved: float = 0
    acked: float = 0
    recent_acked: float = 0
    recent_published: float = 0
    was_reported: bool = False
    recent_failed: float = 0
    recent_growth: float = 0


def trace_dead_letter_growth(
    history: ExitHistory, grown: Mapping[int, float], reported: Collection[int], earlier: Mapping[int, Sequence[int]]
) -> dict[int, DeadLetterGrowth]:
    """Trace the dead-letter queues that grew by `grown` messages. The queues in `reported` have their own problem.

    `earlier` has the previous result's sources, which still explain the growth after their route is removed.
    """
    routed, publishers = {**earlier, **history.routes.sources}, history.publishers
    involved = {other for slot in grown for other in (slot, *routed.get(slot, ()), *publishers.get(slot, ()))}
    traffic = _measure_traffic(history, involved)
    traced = {}
    for slot, growth in grown.items():
        republishers = publishers.get(slot, [])
        feeders = history.routes.sources if traffic[slot].recent_published or republishers else routed
        sent = {source: traffic[source].dead_lettered for source in feeders.get(slot, ())}
        for source in republishers:
            sent[source] = sent.get(source, 0) + traffic[source].moved * (len(republishers) == 1)
        least = max(1, _MIN_SHARE * max(sent.values(), default=0)) if len(sent) > 1 else 0
        sources = sorted((source for source in sent if sent[source] >= least), key=lambda source: -sent[source])
        is_reported = any(source in reported or traffic[source].was_reported for source in sources[:1])
        # A source that has just begun to fail gets time to be reported itself.
        is_pending = any(traffic[source].recent_failed > 0 for source in sources)
        count = max(0, growth - traffic[slot].recent_growth) if is_pending else growth
        # If the source is uncertain, assume that the quietest candidate is the one that is failing.
        candidates = [traffic[source] for source in sources or republishers or sent]
        acked = [queue.acked for queue in candidates]
        is_large = is_significant(count, count + (min(acked) if republishers and not sources else sum(acked)))
        if len(republishers) > 1:
            quietest = min(traffic[source].recent_acked for source in republishers)
            is_large |= is_significant(traffic[slot].recent_published, quietest)
        traced[slot] = DeadLetterGrowth(tuple(sources), count >= _MIN_GROWTH and bool(is_large) and not is_reported)
    return traced


def _measure_traffic(history: ExitHistory, slots: Collection[int]) -> dict[int, _Traffic]:
    ledger = history.build_ledger(slots)
    if ledger is None:
        return dict.fromkeys(slots, _Traffic())
    whole, recent = count_exits(ledger, np.zeros(len(slots), dtype=np.intp)), count_exits(ledger)
    # Ten minutes of sampling error can hide what has only just begun.
    dead_lettered = np.max(
        [part.failed - part.moved + part.expired + part.over_length_limit for part in (whole, recent)], axis=0
    )
    start = ledger.find_start(SPAN_S, ledger.acked, 0)
    depths = select_series(history.readings[-1:], ledger.slots)["total"][0]
    growth = depths - pick(ledger.total, start)
    collected = history.readings[-1].collected
    for column in np.flatnonzero(np.isin(ledger.slots, list(collected))).tolist():
        slot = int(ledger.slots[column])
        before = history.readings[start[column]].collected.get(slot, ledger.total[start[column], column])
        growth[column] = collected[slot] - before
    columns = (
        *(dead_lettered, whole.moved, whole.acked),
        *(compute_increase(ledger.acked, start), compute_increase(ledger.published, start), ledger.was_reported),
        *(recent.failed + recent.expired, np.fmax(growth, 0)),
    )
    rows = zip(*(values.tolist() for values in columns), strict=True)
    return {slot: _Traffic(*row) for slot, row in zip(ledger.slots.tolist(), rows, strict=True)}
