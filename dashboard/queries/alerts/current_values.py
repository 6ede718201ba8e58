"""What a rule's objects are worth at this moment: of alerts that fire, and of rules that are only being thought of."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.alerts import broker_outages
from brokers.alerts.compiled_rule import STALENESS, CompiledRule, compile_rule, has_measure
from brokers.alerts.models import OPEN, Alert
from brokers.alerts.problems import PROBLEMS, problem_values
from brokers.alerts.record import storable
from brokers.alerts.rule_values import LINE_STEP_MS, RuleReader
from brokers.alerts.selection import matcher
from brokers.measures.current_values import column
from brokers.measures.read import read_each
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject
from brokers.series.latest_snapshot import LatestSnapshot, present
from brokers.series.metrics import Kind
from dashboard.cells import Spark
from dashboard.charts.sparkline import HOUR_POINTS, over_an_hour, sparkline

_SPARK_MS = 60_000
# A value of the last two minutes is one of now.
_NOW_MS = 120_000
# What waits says more of a state of consumers than the state's number.
_SHOWN_FOR = {"consumer_state": "ready", "losing_messages": "ready", "down": "ready"}


@dataclass(frozen=True, slots=True)
class Matches:
    """What a rule watches on one broker now. `values` are as the rule compares them, NaN for *unknown*."""

    broker: Broker
    objects: tuple[KnownObject | None, ...]
    values: NDArray[np.float64]
    met: NDArray[np.bool_]


def matches(rule: CompiledRule, brokers: Iterable[Broker], now_ms: int) -> Iterator[Matches]:
    """Yield what a rule watches on each broker that it is about, and where its condition holds now."""
    if not has_measure(rule.scope.kind, rule.measure):
        return
    for broker in brokers:
        snapshot = present(broker.pk) if rule.scope.takes_broker(broker.name) else None
        if snapshot is None:
            continue
        slots, objects = _watched(rule, snapshot)
        values = _values(rule, snapshot, slots, now_ms)
        yield Matches(broker, objects, values, rule.condition.met(values))


def _watched(rule: CompiledRule, snapshot: LatestSnapshot) -> tuple[NDArray[np.uint32], tuple[KnownObject | None, ...]]:
    if rule.scope.kind is Kind.BROKER:
        return np.zeros(1, np.uint32), (None,)
    table, test = snapshot.table(rule.scope.kind), matcher(rule.scope)
    rows = [row for row, candidate in enumerate(table.objects) if candidate.gone_ms is None and test(candidate)]
    return table.slots[rows], tuple(table.objects[row] for row in rows)


def _values(
    rule: CompiledRule, snapshot: LatestSnapshot, slots: NDArray[np.uint32], now_ms: int
) -> NDArray[np.float64]:
    kind = rule.scope.kind
    if rule.measure == STALENESS:
        return np.array([broker_outages.seconds(snapshot.broker_id, now_ms)])
    if (kind, rule.measure) in PROBLEMS:
        return problem_values(snapshot, kind, rule.measure, slots)
    if rule.condition.predict_ms and len(slots):
        # The line is drawn anew each minute.
        moments = RuleReader(snapshot.broker_id, now_ms - 2 * LINE_STEP_MS, now_ms).moments(rule, slots)
        return moments.values[:, -1] if len(moments.times_ms) else np.full(len(slots), np.nan)
    table, values = snapshot.table(kind), column(snapshot, kind, rule.measure)
    if not len(table.slots):  # a poll of depths alone tells nothing of the broker as a whole
        return np.full(len(slots), np.nan)
    return values[np.searchsorted(table.slots, slots)]


def update_values(alerts: Iterable[Alert], now_ms: int) -> None:
    """Set the values of open alerts to the last ones that met the rule's condition. Nothing is stored.

    Those without such a value in the last two minutes keep the one of their last change.
    """
    groups: dict[int, dict[int, list[Alert]]] = {}
    for alert in sorted(alerts, key=lambda alert: alert.slot):
        if alert.state in OPEN and has_measure(Kind(alert.rule.kind), alert.rule.measure):
            groups.setdefault(alert.broker_id, {}).setdefault(alert.rule_id, []).append(alert)
    for broker_id, by_rule in groups.items():
        reader = RuleReader(broker_id, now_ms - _NOW_MS, now_ms)
        rules = [
            (compile_rule(group[0].rule), np.array([alert.slot for alert in group], np.uint32), group)
            for group in by_rule.values()
            if group[0].rule.measure != STALENESS
        ]
        reader.prepare([(rule, slots) for rule, slots, _ in rules])
        for rule, slots, group in rules:
            moments = reader.moments(rule, slots)
            for alert, values, met in zip(group, moments.values, rule.condition.met(moments.values), strict=True):
                if met.any():
                    alert.value = storable(float(values[met][-1]))
                    candidates = [*values[met].tolist(), *([] if alert.peak is None else [alert.peak])]
                    alert.peak = storable(max(candidates) if rule.condition.below is None else min(candidates))


def shown_measure(measure: str) -> str:
    """Return the measure whose figure stands beside an alert."""
    return _SHOWN_FOR.get(measure, measure)


def value_now(snapshot: LatestSnapshot | None, kind: Kind, slot: int, measure: str) -> float:
    """Return what an object's measure is now, NaN for *unknown*."""
    if snapshot is None or not has_measure(kind, measure) or measure == STALENESS:
        return math.nan
    if (kind, measure) in PROBLEMS:
        return float(problem_values(snapshot, kind, measure, np.array([slot], np.uint32))[0])
    row = snapshot.table(kind).row(slot)
    return math.nan if row is None else float(column(snapshot, kind, measure)[row])


def hour_of(snapshot: LatestSnapshot | None, kind: Kind, slot: int, measure: str) -> Spark | None:
    """Draw the last hour of an object's measure; None where there is nothing to draw."""
    if snapshot is None or measure == STALENESS or (kind, measure) in PROBLEMS or not has_measure(kind, measure):
        return None
    return _hour(snapshot.broker_id, kind, slot, measure, snapshot.at_ms // _SPARK_MS)


@lru_cache(maxsize=1024)
def _hour(broker_id: int, kind: Kind, slot: int, measure: str, minute: int) -> Spark | None:
    end_ms = (minute + 1) * _SPARK_MS
    history = read_each(broker_id, kind, [slot], [measure], end_ms - HOUR_POINTS * _SPARK_MS, end_ms, step_ms=_SPARK_MS)
    if not len(history.times_ms):
        return None
    drawn = sparkline(over_an_hour(history.times_ms, history.values[measure][0]).tolist())
    return drawn if drawn.line else None


def letters_of(snapshot: LatestSnapshot) -> dict[tuple[str, str], str]:
    """Return the queue that a queue's dead letters go to, by vhost and name; a dead-letter queue's is itself."""
    targets: dict[tuple[str, str], str] = {}
    for queue in snapshot.table(Kind.QUEUE).objects:
        if not queue.detail or b'"dead_letters_of"' not in queue.detail:
            continue
        detail = msgspec.json.decode(queue.detail, type=QueueDetail)
        targets |= {(queue.vhost, source): queue.name for source in detail.dead_letters_of}
        targets[queue.vhost, queue.name] = queue.name
    return targets
