"""What a rule would have done: the backtest over all brokers, put together for people."""

from __future__ import annotations

import datetime as dt
import itertools
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.alerts.backtest import Episode, backtest
from brokers.alerts.compiled_rule import CompiledRule, compile_rule
from brokers.alerts.models import Rule
from brokers.alerts.selection import slots_of
from brokers.by_broker import ByBroker
from brokers.registry.models import Broker
from brokers.registry.slots import Directory
from brokers.series.metrics import Kind
from brokers.series.read import history_starts_ms
from dashboard import formats
from dashboard.formats import visible
from dashboard.queries.alerts.firing import value_text
from dashboard.queries.alerts.rule_chart import RuleChart
from dashboard.queries.alerts.rule_words import plural
from dashboard.queries.alerts.thresholds import round_in_unit, unit_of, written
from dashboard.queries.alerts.worst_object import chart_of, worst_of

SPANS = {
    "1d": ("24 h", "the last 24 hours", 1),
    "7d": ("7 d", "the last 7 days", 7),
    "30d": ("30 d", "the last 30 days", 30),
}
_DAY_MS = 86_400_000
_LISTED = 30
# Other thresholds are tried where the rule's own took no longer than this, in seconds of work.
_QUICK_S = 0.4
_FACTORS = (0.25, 0.5, 2.5, 10)


@dataclass(frozen=True, slots=True)
class FiringPeriod:
    """A time in which a rule would have fired on one broker, for one object or several."""

    at: dt.datetime
    lasted: str
    what: str


@dataclass(frozen=True, slots=True)
class OtherThreshold:
    """What another threshold would have done."""

    threshold: str
    times: str
    lasted: str
    chosen: bool


@dataclass(frozen=True, slots=True)
class BacktestSummary:
    """The result of a backtest. `subject` is what the chart is of; None: there is nothing to draw."""

    period: str
    times: int
    fired: tuple[FiringPeriod, ...]
    watched: str
    subject: str
    chart: RuleChart | None
    coverage: str
    took: str
    others: tuple[OtherThreshold, ...]

    @property
    def says(self) -> str:
        """Say how often it would have fired: `once`, `3 times`, `0 times`."""
        return times(self.times)

    @property
    def would(self) -> str:
        """Say it in a sentence."""
        fired = f"would have fired {self.says}" if self.times else "would not have fired"
        return f"This rule {fired} in {self.period}."


def times(number: int) -> str:
    """Say how often something happened."""
    return "once" if number == 1 else f"{formats.count(number)} times"


_lock = threading.Lock()
_directories = ByBroker(lambda broker_id: Directory(broker_id, past=True))
_numbers = itertools.count(1)
_newest: dict[int | None, int] = {}


def backtest_summary(
    rule: Rule, brokers: Sequence[Broker], span: str, zone: dt.tzinfo, now_ms: int, who: int | None
) -> BacktestSummary | None:
    """Test a rule on the stored history; None where the same person has asked for another one meanwhile.

    One test runs at a time: whoever types asks for many, and only the last is wanted.
    """
    number = _newest[who] = next(_numbers)
    with _lock:
        return _summary(rule, brokers, span, zone, now_ms) if _newest[who] == number else None


def _summary(rule: Rule, brokers: Sequence[Broker], span: str, zone: dt.tzinfo, now_ms: int) -> BacktestSummary:
    began, worked = time.perf_counter(), time.thread_time()
    compiled = compile_rule(rule)
    directories = [(broker, _directory(broker.pk)) for broker in brokers if compiled.scope.takes_broker(broker.name)]
    _, period_words, days = SPANS[span]
    start_ms = now_ms - days * _DAY_MS
    first_ms = min((_watched_since_ms(broker) for broker, _ in directories), default=start_ms)
    if start_ms < first_ms < now_ms:
        start_ms, period_words = first_ms, f"the last {formats.duration((now_ms - first_ms) / 1000)}"
    backtests = [(broker, backtest(compiled, broker, directory, start_ms, now_ms)) for broker, directory in directories]
    took_s, worked_s = time.perf_counter() - began, time.thread_time() - worked
    periods = [period for broker, episodes in backtests for period in _periods(broker, episodes, now_ms)]
    periods.sort(key=lambda period: period[1][0].fired_ms, reverse=True)
    worst = worst_of(compiled, backtests, directories, start_ms, now_ms)
    spans = [(some[0].fired_ms, ends_ms) for _, some, ends_ms in periods]
    subject, chart, known_share = chart_of(rule, compiled, worst, spans, start_ms, now_ms, zone)
    count = sum(len(slots_of(compiled.scope, directory)) for _, directory in directories)
    return BacktestSummary(
        period=period_words,
        times=len(periods),
        fired=tuple(_fired(rule, broker, some, ends_ms, now_ms, zone) for broker, some, ends_ms in periods[:_LISTED]),
        watched=plural(compiled.scope.kind, count) if count > 1 else "",
        subject=subject,
        chart=chart,
        coverage=known_share,
        took=formats.seconds(took_s),
        others=_others(compiled, directories, start_ms, now_ms, periods) if worked_s < _QUICK_S else (),
    )


def _watched_since_ms(broker: Broker) -> int:
    """Return when a broker was added, or when its history begins if that is earlier. Outages count from then on."""
    added_ms = round(broker.created_at.timestamp() * 1000)
    return min(added_ms, history_starts_ms(broker.pk) or added_ms)


def _directory(broker_id: int) -> Directory:
    """Objects that are gone are of the past, too."""
    directory = _directories[broker_id]
    directory.refresh()
    return directory


Period = tuple[Broker, list[Episode], int]


def _periods(broker: Broker, episodes: Sequence[Episode], now_ms: int) -> list[Period]:
    """Put together what would have fired at the same time: people hear of it as one."""
    periods: list[Period] = []
    for episode in episodes:
        ends_ms = episode.ended_ms or now_ms
        if periods and episode.fired_ms <= periods[-1][2]:
            _, some, before_ms = periods[-1]
            periods[-1] = broker, [*some, episode], max(before_ms, ends_ms)
        else:
            periods.append((broker, [episode], ends_ms))
    return periods


def _fired(
    rule: Rule, broker: Broker, episodes: Sequence[Episode], ends_ms: int, now_ms: int, zone: dt.tzinfo
) -> FiringPeriod:
    first = episodes[0]
    pick = min if rule.below is not None else max
    worst = pick(episodes, key=lambda episode: episode.peak)
    measured = not rule.predict_ms and (rule.above is not None or rule.below is not None)
    peak = value_text(rule, worst.peak) if measured else ""
    name = visible(worst.object)
    objects = len({episode.slot for episode in episodes})
    what = name if objects == 1 else f"{plural(Kind(rule.kind), objects)}, including {name}"
    extreme = "lowest" if rule.below is not None else "peak"
    where = "" if rule.kind == Kind.BROKER else f" on {formats.isolated(broker.name)}"
    lasted = formats.duration((ends_ms - first.fired_ms) / 1000)
    still = any(episode.ended_ms is None for episode in episodes)
    return FiringPeriod(
        at=dt.datetime.fromtimestamp(first.fired_ms / 1000, zone),
        lasted=f"still firing after {lasted}" if still and ends_ms == now_ms else f"for {lasted}",
        what=f"{what}{where}{f', {extreme} {peak}' if peak else ''}",
    )


def _others(
    compiled: CompiledRule,
    directories: Sequence[tuple[Broker, Directory]],
    start_ms: int,
    now_ms: int,
    periods: Sequence[Period],
) -> tuple[OtherThreshold, ...]:
    """Try lower and higher thresholds over the same time."""
    condition = compiled.condition
    level = condition.above if condition.above is not None else condition.below
    if not level or level <= 0 or unit_of(compiled.scope.kind, compiled.measure) == "flag":
        return ()
    by_threshold = {level: periods}
    for factor in _FACTORS:
        other = round_in_unit(compiled.scope.kind, compiled.measure, level * factor)
        clear = None if condition.clear is None else condition.clear * other / level
        above, below = (other, None) if condition.above is not None else (None, other)
        variant = replace(compiled, condition=replace(condition, above=above, below=below, clear=clear))
        by_threshold[other] = [
            period
            for broker, directory in directories
            for period in _periods(broker, backtest(variant, broker, directory, start_ms, now_ms), now_ms)
        ]
    return tuple(
        OtherThreshold(
            threshold=written(compiled.scope.kind, compiled.measure, threshold),
            times=times(len(some)),
            lasted=formats.duration(sum(ends_ms - episodes[0].fired_ms for _, episodes, ends_ms in some) / 1000),
            chosen=threshold == level,
        )
        for threshold, some in sorted(by_threshold.items())
    )
