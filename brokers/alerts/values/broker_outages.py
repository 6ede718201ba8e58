"""Finds the periods in which a broker was unreachable, for use in alert rules.

Periods in which polling was paused or Warren itself was down don't count as downtime.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

from brokers.alerts.evaluation.condition import SETTLES_LONGEST_MS
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import EventKind

STEP_MS = 10_000
# Five minutes, so that any ten-minute window contains a sample.
_STEPS_MOST = 30
_KINDS = (EventKind.UNREACHABLE, EventKind.BACK, EventKind.UNASKED)
# Samples continue for this long after an outage so that alerts can resolve.
_AFTER_MS = SETTLES_LONGEST_MS + 2 * STEP_MS


class Outage(NamedTuple):
    """A period in which a broker did not respond to polls.

    If polling stops and later resumes while the broker is down, the downtime is split into several outages.

    - `ended_ms`: None if the outage is ongoing.
    - `answered`: whether the outage ended because the broker responded again.
    - `before_ms`: the downtime carried over from before polling stopped.
    """

    began_ms: int
    ended_ms: int | None
    before_ms: int
    answered: bool


def iter_downtime_samples(broker_id: int, after_ms: int, until_ms: int) -> Iterator[tuple[int, float]]:
    """Yield a timestamp and the seconds of downtime. After an outage, the value is zero, which lets alerts resolve.

    Samples are ten seconds apart near the start of an outage and just after its end.
    """
    history = list(iter_outages(broker_id, after_ms - _AFTER_MS, until_ms))
    for place, outage in enumerate(history):
        if outage.before_ms and after_ms < outage.began_ms - 1:
            # The broker's state during a gap in polling is unknown.
            yield outage.began_ms - 1, math.nan
        last_ms = until_ms if outage.ended_ms is None else min(until_ms, outage.ended_ms - 1)
        for age_ms in _iter_outage_sample_times(last_ms - outage.began_ms):
            if outage.began_ms + age_ms > after_ms:
                yield outage.began_ms + age_ms, (outage.before_ms + age_ms) / 1000
        if outage.ended_ms is None or not outage.answered:
            continue
        next_ms = history[place + 1].began_ms if place + 1 < len(history) else until_ms + 1
        first = outage.ended_ms + max(0, -(-(after_ms + 1 - outage.ended_ms) // STEP_MS)) * STEP_MS
        for at_ms in range(first, min(until_ms + 1, next_ms, outage.ended_ms + _AFTER_MS), STEP_MS):
            yield at_ms, 0.0
    if not history or history[-1].answered:
        settled_ms = until_ms - SETTLES_LONGEST_MS
        if settled_ms > max(after_ms, (history[-1].ended_ms or 0) + _AFTER_MS if history else 0):
            yield settled_ms, 0.0
        yield until_ms, 0.0


def get_downtime_seconds(broker_id: int, at_ms: int) -> float:
    history = list(iter_outages(broker_id, at_ms, at_ms))
    if not history or history[-1].answered:
        return 0.0
    last = history[-1]
    return (last.before_ms + (last.ended_ms or at_ms) - last.began_ms) / 1000


def _iter_outage_sample_times(most_ms: int) -> Iterator[int]:
    """Yield milliseconds since an outage began, ten seconds apart at first and further apart later."""
    age_ms = 0
    while age_ms <= most_ms:
        yield age_ms
        age_ms += min(max(1, age_ms // 100 // STEP_MS), _STEPS_MOST) * STEP_MS


def iter_outages(broker_id: int, after_ms: int, until_ms: int) -> Iterator[Outage]:
    events = BrokerEvent.objects.filter(broker_id=broker_id, at_ms__lte=until_ms)
    answers = events.filter(kind=EventKind.BACK, at_ms__lte=after_ms)
    first_ms = answers.order_by("-at_ms").values_list("at_ms", flat=True).first()
    # With one query for all kinds, SQLite would also read the alarms and node events.
    first, *others = (
        events.filter(kind=kind, at_ms__gte=first_ms or 0).values_list("at_ms", "id", "kind") for kind in _KINDS
    )
    began_ms: int | None = None
    before_ms = 0
    for at_ms, _, kind in sorted(first.union(*others, all=True)):
        if kind == EventKind.UNREACHABLE:
            began_ms = at_ms if began_ms is None else began_ms
        elif kind == EventKind.UNASKED and began_ms is not None:
            yield Outage(began_ms, at_ms, before_ms, answered=False)
            before_ms += at_ms - began_ms
            began_ms = None
        elif kind == EventKind.BACK:
            if began_ms is not None or before_ms:
                yield Outage(at_ms if began_ms is None else began_ms, at_ms, before_ms, answered=True)
            began_ms, before_ms = None, 0
    if began_ms is not None:
        yield Outage(began_ms, None, before_ms, answered=False)
