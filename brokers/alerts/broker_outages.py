"""For how long a broker has not answered, as the events of polling tell it: what rules on `staleness` compare.

Only time in which it was asked counts. A pause, or a stop of Warren, is no silence of the broker.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NamedTuple

from brokers.alerts.condition import SETTLES_LONGEST_MS
from brokers.collect.frame.events import EventKind
from brokers.collect.models import BrokerEvent

STEP_MS = 10_000
# Five minutes: who looks at the last ten finds a moment in them.
_STEPS_MOST = 30
_KINDS = (EventKind.UNREACHABLE, EventKind.BACK, EventKind.UNASKED)
# So long after an answer there are moments yet, in which alerts end.
_AFTER_MS = SETTLES_LONGEST_MS + 2 * STEP_MS


class Outage(NamedTuple):
    """A time in which a broker was asked and did not answer; `ended_ms` None: it lasts.

    It had been silent for `before_ms` when nobody asked it for a while. `answered`: it ended with an answer.
    """

    began_ms: int
    ended_ms: int | None
    before_ms: int
    answered: bool


def moments(broker_id: int, after_ms: int, until_ms: int) -> Iterator[tuple[int, float]]:
    """Yield moments after one and up to another, with the seconds for which the broker had not answered then.

    There is one every ten seconds at the beginning of an outage and for a while after it, and none at other times, but
    for the last ones: an alert that was about to end when nobody looked any more ends there.
    """
    history = list(outages(broker_id, after_ms - _AFTER_MS, until_ms))
    for place, outage in enumerate(history):
        if outage.before_ms and after_ms < outage.began_ms - 1:
            # What it did while nobody asked is unknown, and counts for nothing.
            yield outage.began_ms - 1, math.nan
        last_ms = until_ms if outage.ended_ms is None else min(until_ms, outage.ended_ms - 1)
        for age_ms in _ages(last_ms - outage.began_ms):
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


def seconds(broker_id: int, at_ms: int) -> float:
    """Return for how long a broker has not answered."""
    history = list(outages(broker_id, at_ms, at_ms))
    if not history or history[-1].answered:
        return 0.0
    last = history[-1]
    return (last.before_ms + (last.ended_ms or at_ms) - last.began_ms) / 1000


def _ages(most_ms: int) -> Iterator[int]:
    """Yield how old an outage is when it is looked at: every ten seconds, later more seldom."""
    age_ms = 0
    while age_ms <= most_ms:
        yield age_ms
        age_ms += min(max(1, age_ms // 100 // STEP_MS), _STEPS_MOST) * STEP_MS


def outages(broker_id: int, after_ms: int, until_ms: int) -> Iterator[Outage]:
    """Yield when a broker was asked and did not answer."""
    events = BrokerEvent.objects.filter(broker_id=broker_id, kind__in=_KINDS, at_ms__lte=until_ms)
    answers = events.filter(kind=EventKind.BACK, at_ms__lte=after_ms)
    first_ms = answers.order_by("-at_ms").values_list("at_ms", flat=True).first()
    began_ms: int | None = None
    before_ms = 0
    for at_ms, kind in events.filter(at_ms__gte=first_ms or 0).order_by("at_ms", "id").values_list("at_ms", "kind"):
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
