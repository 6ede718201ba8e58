"""Backtests an alert rule on all brokers and summarizes when it would have fired."""

import datetime as dt
import itertools
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.alerts.backtest import SimulatedAlert, load_backtest_objects, run_backtest
from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import CompiledRule, compile_rule
from brokers.alerts.rules.document import get_metric_unit
from brokers.alerts.rules.selection import find_matching_object_ids
from brokers.alerts.text.rule_descriptions import format_alert_value, format_object_count
from brokers.core.clock import DAY_MS
from brokers.core.text import formats
from brokers.core.text.formats import format_display_name
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import find_history_start_ms
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from dashboard.alerts.queries.rule_chart import RuleChart
from dashboard.alerts.queries.thresholds import format_axis_label, round_threshold
from dashboard.alerts.queries.worst_object import build_object_chart, choose_object_for_backtest_chart

SPANS = {
    "1d": ("24 h", "the last 24 hours", 1),
    "7d": ("7 d", "the last 7 days", 7),
    "30d": ("30 d", "the last 30 days", 30),
}
_LISTED = 30
# Alternative thresholds are tried only if the rule's own backtest took less CPU time than this.
_QUICK_S = 0.4
# With data for less of the period than this, the summary states how much there is.
_COMPLETE = 0.9
_FACTORS = (0.25, 0.5, 2.5, 10)


@dataclass(frozen=True, slots=True)
class FiringPeriod:
    """A period in which a rule would have fired on one broker, for one or more objects."""

    at: dt.datetime
    lasted: str
    what: str


@dataclass(frozen=True, slots=True)
class AlternativeThreshold:
    """The backtest result for an alternative threshold."""

    threshold: str
    times: str
    lasted: str
    chosen: bool


@dataclass(frozen=True, slots=True)
class BacktestSummary:
    """The result of backtesting an alert rule.

    `subject` is the name of the object shown in the chart. `chart` is None if there is no data to plot.
    """

    period: str
    times: int
    fired: tuple[FiringPeriod, ...]
    watched: str
    subject: str
    chart: RuleChart | None
    known_ms: float
    period_ms: int
    others: tuple[AlternativeThreshold, ...]

    @property
    def coverage(self) -> str:
        """The percentage of the period for which the charted object has data."""
        return formats.format_percent(min(1, self.known_ms / self.period_ms))

    @property
    def firing_count_text(self) -> str:
        """How often the rule would have fired, such as `once` or `3 times`."""
        return format_number_of_times(self.times)

    @property
    def summary(self) -> str:
        """A sentence that states how often the rule would have fired."""
        fired = f"would have fired {self.firing_count_text}" if self.times else "would not have fired"
        if self.known_ms >= _COMPLETE * self.period_ms:
            return f"This rule {fired} in {self.period}."
        known, source = formats.format_duration(self.known_ms / 1000), f" for {self.subject}" if self.watched else ""
        return f"This rule {fired} in the available data (about {known}{source})."


def format_number_of_times(number: int) -> str:
    """Format a count as `once` or `3 times`."""
    return "once" if number == 1 else f"{formats.format_count(number)} times"


_lock = threading.Lock()
_numbers = itertools.count(1)
_newest: dict[int | None, int] = {}


def compute_backtest_summary(
    rule: Rule, brokers: Sequence[Broker], span: str, zone: dt.tzinfo, now_ms: int, who: int | None
) -> BacktestSummary | None:
    """Backtest an alert rule against the stored metric history.

    Backtests run one at a time, so this call may have to wait. If the same user requests another backtest in the
    meantime, this one is skipped and None is returned.
    """
    number = _newest[who] = next(_numbers)
    with _lock:
        return _run_and_summarize_backtest(rule, brokers, span, zone, now_ms) if _newest[who] == number else None


def _run_and_summarize_backtest(
    rule: Rule, brokers: Sequence[Broker], span: str, zone: dt.tzinfo, now_ms: int
) -> BacktestSummary:
    worked = time.thread_time()
    compiled = compile_rule(rule)
    matching = [broker for broker in brokers if compiled.scope.matches_broker(broker.name)]
    _, period_words, days = SPANS[span]
    start_ms = now_ms - days * DAY_MS
    first_ms = min(map(_get_monitoring_start_ms, matching), default=start_ms)
    if start_ms < first_ms < now_ms:
        start_ms, period_words = first_ms, f"the last {formats.format_duration((now_ms - first_ms) / 1000)}"
    directories = [(broker, load_backtest_objects(compiled.scope, broker.pk, start_ms, now_ms)) for broker in matching]
    backtests = [
        (broker, run_backtest(compiled, broker, directory, start_ms, now_ms)) for broker, directory in directories
    ]
    worked_s = time.thread_time() - worked
    periods = [
        period for broker, episodes in backtests for period in _merge_overlapping_alerts(broker, episodes, now_ms)
    ]
    periods.sort(key=lambda period: period[1][0].fired_ms, reverse=True)
    worst = choose_object_for_backtest_chart(compiled, backtests, directories, start_ms, now_ms)
    spans = [(some[0].fired_ms, ends_ms) for _, some, ends_ms in periods]
    subject, chart, known_ms = build_object_chart(rule, compiled, worst, spans, start_ms, now_ms)
    count = sum(len(find_matching_object_ids(compiled.scope, directory)) for _, directory in directories)
    watched = f"{'sum' if rule.sum else 'worst'} of {format_object_count(compiled.scope.kind, count)}"
    return BacktestSummary(
        period=period_words,
        times=len(periods),
        fired=tuple(
            _describe_firing_period(rule, broker, some, ends_ms, now_ms, zone)
            for broker, some, ends_ms in periods[:_LISTED]
        ),
        watched=watched if count > 1 else "",
        subject=subject,
        chart=chart,
        known_ms=known_ms,
        period_ms=now_ms - start_ms,
        others=_backtest_other_thresholds(compiled, directories, start_ms, now_ms, periods)
        if worked_s < _QUICK_S
        else (),
    )


def _get_monitoring_start_ms(broker: Broker) -> int:
    """Return when the broker was added or when its history starts, whichever is earlier."""
    added_ms = round(broker.created_at.timestamp() * 1000)
    return min(added_ms, find_history_start_ms(broker.pk) or added_ms)


Period = tuple[Broker, list[SimulatedAlert], int]


def _merge_overlapping_alerts(broker: Broker, episodes: Sequence[SimulatedAlert], now_ms: int) -> list[Period]:
    """Merge the backtest's simulated alerts into one period wherever they overlap in time.

    Overlapping alerts would have been sent as one notification, so they count as one firing.
    """
    periods: list[Period] = []
    for episode in episodes:
        ends_ms = episode.ended_ms or now_ms
        if periods and episode.fired_ms <= periods[-1][2]:
            _, some, before_ms = periods[-1]
            periods[-1] = broker, [*some, episode], max(before_ms, ends_ms)
        else:
            periods.append((broker, [episode], ends_ms))
    return periods


def _describe_firing_period(
    rule: Rule, broker: Broker, episodes: Sequence[SimulatedAlert], ends_ms: int, now_ms: int, zone: dt.tzinfo
) -> FiringPeriod:
    first = episodes[0]
    pick = min if rule.below is not None else max
    worst = pick(episodes, key=lambda episode: episode.peak)
    measured = not rule.predict_ms and (rule.above is not None or rule.below is not None)
    peak = format_alert_value(rule, worst.peak) if measured else ""
    name = format_display_name(worst.object)
    objects = len({episode.slot for episode in episodes})
    what = name if objects == 1 else f"{format_object_count(Kind(rule.kind), objects)}, including {name}"
    extreme = "lowest" if rule.below is not None else "peak"
    where = "" if rule.kind == Kind.BROKER else f" on {formats.isolate_bidi_text(broker.name)}"
    lasted = formats.format_duration((ends_ms - first.fired_ms) / 1000)
    still = any(episode.ended_ms is None for episode in episodes)
    return FiringPeriod(
        at=dt.datetime.fromtimestamp(first.fired_ms / 1000, zone),
        lasted=f"still firing after {lasted}" if still and ends_ms == now_ms else f"for {lasted}",
        what=f"{what}{where}{f', {extreme} {peak}' if peak else ''}",
    )


def _backtest_other_thresholds(
    compiled: CompiledRule,
    directories: Sequence[tuple[Broker, ObjectIndex]],
    start_ms: int,
    now_ms: int,
    periods: Sequence[Period],
) -> tuple[AlternativeThreshold, ...]:
    """Repeat the backtest with lower and higher thresholds, so that the user can compare them."""
    condition = compiled.condition
    level = condition.above if condition.above is not None else condition.below
    if not level or level <= 0 or get_metric_unit(compiled.scope.kind, compiled.measure) == "flag":
        return ()
    by_threshold = {level: periods}
    for factor in _FACTORS:
        other = round_threshold(compiled, level * factor)
        if condition.usual and (other < 1 if condition.below is None else other > 1):
            continue
        clear = None if condition.clear is None else condition.clear * other / level
        above, below = (other, None) if condition.above is not None else (None, other)
        variant = replace(compiled, condition=replace(condition, above=above, below=below, clear=clear))
        by_threshold[other] = [
            period
            for broker, directory in directories
            for period in _merge_overlapping_alerts(
                broker, run_backtest(variant, broker, directory, start_ms, now_ms), now_ms
            )
        ]
    return tuple(
        AlternativeThreshold(
            threshold=format_axis_label(compiled, threshold),
            times=format_number_of_times(len(some)),
            lasted=formats.format_duration(sum(ends_ms - episodes[0].fired_ms for _, episodes, ends_ms in some) / 1000),
            chosen=threshold == level,
        )
        for threshold, some in sorted(by_threshold.items())
    )
