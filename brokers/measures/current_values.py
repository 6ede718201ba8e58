"""Any measure of all objects of a kind at a broker's present, computed once a snapshot and kept with it."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from brokers.lag.state import ConsumerState
from brokers.lag.statistics_interval import BEAT_MS
from brokers.measures.derive import slope_now
from brokers.measures.registry import NOW_SPAN_S, Form, Measure, measure
from brokers.measures.streams import is_stream
from brokers.series.current import aligned
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind

PACE = "pace"
_TURNED = "turned"


def column(present: LatestSnapshot, kind: Kind, name: str) -> NDArray[np.float64]:
    """Return a measure of all objects of a kind, in the order of the present's slots; NaN is *unknown*.

    Unknown throughout where the kind has no such measure. The array belongs to the present: don't change it.
    """
    definition = measure(kind, name)
    table = present.table(kind)
    if definition is None or definition.form is not Form.DERIVED:
        return table.column(name)
    values = present.memo.get((kind, name))
    if values is None:
        values = present.memo[kind, name] = _computed(present, kind, definition)
    return values


def value(present: LatestSnapshot, kind: Kind, slot: int, name: str) -> float:
    """Return a measure of one object, NaN for *unknown*."""
    row = present.table(kind).row(slot)
    return float("nan") if row is None else float(column(present, kind, name)[row])


def pace(present: LatestSnapshot, kind: Kind, span_s: int) -> NDArray[np.float64]:
    """Return what the backlog of each object grew by, messages a second, over the last so many seconds.

    Of a queue whose consumers began to do better or worse meanwhile, since then: its state, its growth and the time
    until it is empty tell of one and the same time.
    """
    key = f"{PACE}.{span_s}"
    paces = present.memo.get((kind, key))
    if paces is None:
        # Of a broker whose queues tell their depth seldom it takes two tellings.
        span_ms = max(1000 * span_s, 2 * _told_every_ms(present))
        # The reading from which a span began lies up to a cadence, of a long span up to a minute, before it.
        slack_ms = present.cadence_ms if span_s < 120 else 60_000
        times, totals = present.totals(kind, span_ms + slack_ms)
        since_ms = _turned_ms(present) if kind is Kind.QUEUE else -np.inf
        paces = slope_now(times, totals, float(span_ms + slack_ms), since_ms)
        if span_s > NOW_SPAN_S and np.isfinite(since_ms).any():
            paces = np.where(np.isfinite(since_ms), pace(present, kind, NOW_SPAN_S), paces)
        present.memo[kind, key] = paces
    return paces


def _told_every_ms(present: LatestSnapshot) -> int:
    """Return how often the queues tell their depth."""
    every_s = present.table(Kind.BROKER).value(0, "statistics_interval")
    return BEAT_MS if np.isnan(every_s) else round(1000 * every_s)


def _turned_ms(present: LatestSnapshot) -> NDArray[np.float64]:
    """Return since when the consumers of each queue are in their state, where they came into it in the last minute."""
    turned_ms = present.memo.get((Kind.QUEUE, _TURNED))
    if turned_ms is None:
        table = present.table(Kind.QUEUE)
        now = _worse(table.column("consumer_state"))
        turned_ms = np.full(len(now), -np.inf)
        for frame in reversed(present.recent):
            if not present.at_ms - 1000 * NOW_SPAN_S <= frame.at_ms < present.at_ms:
                continue
            then = _worse(aligned(frame.table(Kind.QUEUE), table.slots, "consumer_state"))
            other = ~np.isnan(then) & ~np.isnan(now) & (then != now)
            turned_ms = np.where(other & np.isinf(turned_ms), float(frame.at_ms), turned_ms)
        # What changed it was told over so long.
        turned_ms -= _told_every_ms(present) - BEAT_MS
        present.memo[Kind.QUEUE, _TURNED] = turned_ms
    return turned_ms


def _worse(states: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return states with those alike that need nobody."""
    return np.maximum(states, float(ConsumerState.OK))


def _computed(present: LatestSnapshot, kind: Kind, derived: Measure) -> NDArray[np.float64]:
    table = present.table(kind)
    columns = {name: table.column(name) for name in derived.needs}
    if derived.span_s:
        columns[PACE] = pace(present, kind, derived.span_s)
    if derived.compute is None:  # every derived measure has it; a stored one never comes here
        raise ValueError(f"{derived.name} is not a derived metric")
    values = derived.compute(columns)
    if kind is Kind.QUEUE and derived.name.startswith("drain_time"):
        # What is in flight is no backlog where consumers keep up and no message waits.
        served = (table.column("ready") == 0) & (table.column("consumer_state") == ConsumerState.OK)
        values = np.where(served & ~np.isnan(values), 0.0, values)
    if kind is Kind.QUEUE and derived.span_s:
        # A stream has no backlog.
        values = np.where([is_stream(queue.detail) for queue in table.objects], np.nan, values)
    return values
