"""The moments at which rules are evaluated, and the values that they see at them.

The live evaluation and the backtest read the same stored history through here, so that they find the same: the one the
moments since its last evaluation, the other those of a month. Where single polls are no longer kept, a moment is a
minute, and the value its extreme.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.alerts import broker_outages
from brokers.alerts.compiled_rule import STALENESS, CompiledRule, has_measure
from brokers.alerts.condition import Condition, Values
from brokers.alerts.machine import Slots
from brokers.alerts.problems import PROBLEMS, problem_values
from brokers.alerts.selection import union
from brokers.measures.derive import slope
from brokers.measures.read import SeriesByObject, UnknownMeasureError, read_each
from brokers.measures.registry import measure
from brokers.series.latest_snapshot import present
from brokers.series.metrics import Kind
from brokers.series.snapshots import rows_between

# From one poll to the next, what most rates need is so near.
LIVE_MS = 30_000
# A prediction is a line through the last hour, drawn anew each minute.
LINE_MS, LINE_STEP_MS = 3_600_000, 60_000


@dataclass(frozen=True, slots=True)
class Moments:
    """Values at several moments, objects × times. NaN is *unknown*; a gap in the log is a moment that knows nothing."""

    times_ms: NDArray[np.int64]
    slots: Slots
    values: Values

    def __iter__(self) -> Iterator[tuple[int, Values]]:
        for place, at_ms in enumerate(self.times_ms.tolist()):
            yield at_ms, self.values[:, place]

    @property
    def known_ms(self) -> int | None:
        """The last moment at which the value of any object was known."""
        columns = np.flatnonzero(~np.isnan(self.values).all(axis=0))
        return int(self.times_ms[columns[-1]]) if len(columns) else None

    def without_earlier_polls(self) -> Moments:
        """Return the last moment and the gaps before it."""
        if len(self.times_ms) < 2:
            return self
        kept = np.isnan(self.values).all(axis=0) | (self.times_ms == self.times_ms[-1])
        return Moments(self.times_ms[kept], self.slots, self.values[:, kept])

    def of(self, slots: Slots) -> Moments:
        """Return those of some of the objects, which are ascending and among these."""
        if len(slots) == len(self.slots):
            return self
        return Moments(self.times_ms, slots, self.values[np.searchsorted(self.slots, slots)])


@dataclass(slots=True)
class RuleReader:
    """What one broker's rules see after one moment and up to another.

    `one_poll`: only the last poll is new. Older ones in between are left out.
    """

    broker_id: int
    after_ms: int
    until_ms: int
    one_poll: bool = False
    _read: dict[Kind, SeriesByObject] = field(default_factory=dict)

    def prepare(self, rules: Sequence[tuple[CompiledRule, Slots]]) -> None:
        """Read what all of these rules compare at once: of each kind every measure, of all of their objects."""
        for kind in Kind:
            of_kind = [
                (rule.measure, slots)
                for rule, slots in rules
                if rule.scope.kind is kind and _at_polls(rule) and len(slots) and has_measure(kind, rule.measure)
            ]
            if of_kind:
                slots = union([slots for _, slots in of_kind])
                self._read[kind] = self._polls(kind, slots, sorted({name for name, _ in of_kind}))

    def moments(self, rule: CompiledRule, slots: Slots) -> Moments:
        """Return the values that a rule compares. Raises UnknownMeasureError."""
        kind, name = rule.scope.kind, rule.measure
        if not has_measure(kind, name):
            raise UnknownMeasureError(f"Unknown {kind} metric {name!r}.")
        if not len(slots):
            # Alerts of objects that are gone end at the next poll.
            polled = [row.at_ms for row in rows_between(self.broker_id, self.after_ms + 1, self.until_ms)]
            return Moments(np.array(polled, np.int64), slots, np.empty((0, len(polled))))
        if name == STALENESS:
            return staleness(self.broker_id, self.after_ms, self.until_ms)
        if (kind, name) in PROBLEMS:
            return self._now(kind, slots, name)
        if rule.condition.predict_ms:
            return self._predicted(kind, slots, name, rule.condition.predict_ms)
        series = self._read.get(kind)
        if series is None or name not in series.values:
            series = self._polls(kind, slots, [name])
        moments = Moments(series.times_ms, series.slots, _furthest(rule.condition, series, name)).of(slots)
        return moments.without_earlier_polls() if self.one_poll else moments

    def _now(self, kind: Kind, slots: Slots, name: str) -> Moments:
        """Return the one moment of which problems are known: the newest poll."""
        snapshot = present(self.broker_id)
        if snapshot is None or not self.after_ms < snapshot.at_ms <= self.until_ms:
            return Moments(np.empty(0, np.int64), slots, np.empty((len(slots), 0)))
        values = problem_values(snapshot, kind, name, slots)
        return Moments(np.array([snapshot.at_ms], np.int64), slots, values[:, None])

    def _polls(self, kind: Kind, slots: Slots, names: Sequence[str]) -> SeriesByObject:
        """Read paces apart: they take the minute before, which would be read of all the others too."""
        paces = [name for name in names if (definition := measure(kind, name)) is not None and definition.span_s]
        others = [name for name in names if name not in paces]
        series = self._later(kind, slots, paces or others)
        if paces and others:
            more = self._later(kind, slots, others)
            series.values.update(more.values)
            series.low.update(more.low)
            series.high.update(more.high)
        return series

    def _later(self, kind: Kind, slots: Slots, names: Sequence[str]) -> SeriesByObject:
        """The poll at `after_ms` is read too, so that a gap behind it shows."""
        chosen, live = slots.tolist(), self.until_ms - self.after_ms <= LIVE_MS
        ask = partial(read_each, self.broker_id, kind, chosen, names, self.after_ms, self.until_ms, step_ms=1)
        series = ask(context_ms=LIVE_MS) if live else ask()
        if live and any(np.isnan(column).all(axis=0).any() for column in series.values.values()):
            # Counters that are read seldom: what was read before that holds.
            series = ask()
        later = series.times_ms > self.after_ms
        values, low, high = (
            {name: column[:, later] for name, column in each.items()}
            for each in (series.values, series.low, series.high)
        )
        return SeriesByObject(
            series.slots, series.times_ms[later], values, low, high, series.step_ms, series.resolution_ms
        )

    def _predicted(self, kind: Kind, slots: Slots, name: str, predict_ms: int) -> Moments:
        """Return at each full minute where the line through the last hour leads to in `predict_ms`."""
        first, last = (moment // LINE_STEP_MS * LINE_STEP_MS for moment in (self.after_ms, self.until_ms))
        if first == last:
            return Moments(np.empty(0, np.int64), slots, np.empty((len(slots), 0)))
        series = read_each(
            self.broker_id, kind, slots.tolist(), (name,), first - LINE_MS, last - 1, step_ms=LINE_STEP_MS
        )
        values = series.values[name]
        ahead = values + slope(series.times_ms, values, float(LINE_MS)) * predict_ms / 1000.0
        # A minute's line is known when the minute is over. Of two readings in a minute the later one counts.
        times = series.times_ms // LINE_STEP_MS * LINE_STEP_MS + LINE_STEP_MS
        chosen = np.flatnonzero((times > self.after_ms) & (np.diff(times, append=times[-1:] + 1) > 0))
        return Moments(times[chosen], slots, ahead[:, chosen])


def staleness(broker_id: int, after_ms: int, until_ms: int) -> Moments:
    """Return for how many seconds a broker had not answered at the moments that matter: see `broker_outages`."""
    moments = list(broker_outages.moments(broker_id, after_ms, until_ms))
    times, values = [at_ms for at_ms, _ in moments], [seconds for _, seconds in moments]
    return Moments(np.array(times, np.int64), np.zeros(1, np.uint32), np.array([values], np.float64))


def _at_polls(rule: CompiledRule) -> bool:
    kind, name = rule.scope.kind, rule.measure
    return name != STALENESS and (kind, name) not in PROBLEMS and not rule.condition.predict_ms


def _furthest(rule: Condition, series: SeriesByObject, name: str) -> Values:
    """Return of each moment, which may be a minute, the value furthest beyond the threshold."""
    return series.low[name] if rule.below is not None else series.high[name]
