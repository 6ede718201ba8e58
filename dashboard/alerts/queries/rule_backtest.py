"""Backtests an alert rule on all brokers and summarizes when it would have fired."""

import datetime as dt
import itertools
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.alerts.backtest import Backtest, SimulatedAlert
from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import get_metric_unit
from brokers.alerts.rules.selection import find_matching_object_ids
from brokers.alerts.text.rule_descriptions import format_alert_value
from brokers.core.clock import DAY_MS
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import find_history_start_ms
from brokers.registry.models import Broker
from dashboard.alerts.queries.rule_chart import RuleChart, build_rule_chart
from dashboard.alerts.queries.thresholds import format_axis_label, round_threshold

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


@dataclass(slots=True)
class FiringPeriod:
    """Alerts on one broker that overlap in time. They would have been one notification, so they count as one firing."""

    rule: Rule
    alerts: list[SimulatedAlert]
    start_ms: int
    end_ms: int

    @property
    def at(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.start_ms / 1000, dt.UTC)

    @property
    def lasted(self) -> str:
        duration = formats.format_duration((self.end_ms - self.start_ms) / 1000)
        is_firing = any(alert.ended_ms is None for alert in self.alerts)
        return f"still firing after {duration}" if is_firing else f"for {duration}"

    @property
    def what(self) -> str:
        """The objects and the worst value, such as `3 queues, including orders on shop, peak 12 min`."""
        rule = self.rule
        pick, extreme = (max, "peak") if rule.below is None else (min, "lowest")
        worst = pick(self.alerts, key=lambda alert: alert.peak)
        text = formats.format_display_name(worst.object)
        if (count := len({alert.slot for alert in self.alerts})) > 1:
            text = f"{format_quantity(count, rule.kind)}, including {text}"
        if rule.kind != Kind.BROKER:
            text += f" on {formats.isolate_bidi_text(worst.broker.name)}"
        peak = "" if rule.predict_ms or rule.states else format_alert_value(rule, worst.peak)
        return f"{text}, {extreme} {peak}" if peak else text


@dataclass(frozen=True, slots=True)
class AlternativeThreshold:
    threshold: str
    times: str
    lasted: str
    chosen: bool


@dataclass(frozen=True, slots=True)
class BacktestSummary:
    """The result of a backtest. `watched` says what the chart stands for, such as `worst of 3 queues`."""

    period: str
    period_ms: int
    times: int
    fired: Sequence[FiringPeriod]
    watched: str
    chart: RuleChart
    others: Sequence[AlternativeThreshold]

    @property
    def coverage(self) -> str:
        """The percentage of the period for which the charted object has data."""
        return formats.format_percent(min(1, self.chart.known_ms / self.period_ms))

    @property
    def firing_count_text(self) -> str:
        return format_number_of_times(self.times)

    @property
    def summary(self) -> str:
        """A sentence that states how often the rule would have fired."""
        fired = f"would have fired {self.firing_count_text}" if self.times else "would not have fired"
        if self.chart.known_ms >= _COMPLETE * self.period_ms:
            return f"This rule {fired} in {self.period}."
        known = formats.format_duration(self.chart.known_ms / 1000)
        source = f" for {self.chart.subject}" if self.watched else ""
        return f"This rule {fired} in the available data (about {known}{source})."


def format_number_of_times(number: int) -> str:
    return "once" if number == 1 else f"{formats.format_count(number)} times"


_lock = threading.Lock()
_numbers = itertools.count(1)
_newest: dict[int | None, int] = {}


def compute_backtest_summary(
    rule: Rule, brokers: Sequence[Broker], span: str, now_ms: int, who: int | None
) -> BacktestSummary | None:
    """Backtests run one at a time. Return None if the same user requests another one while this one waits."""
    number = _newest[who] = next(_numbers)
    with _lock:
        return _run_and_summarize_backtest(rule, brokers, span, now_ms) if _newest[who] == number else None


def _run_and_summarize_backtest(rule: Rule, brokers: Sequence[Broker], span: str, now_ms: int) -> BacktestSummary:
    started_s = time.thread_time()
    compiled = compile_rule(rule)
    matching = [broker for broker in brokers if compiled.scope.matches_broker(broker.name)]
    _, period_words, days = SPANS[span]
    start_ms = now_ms - days * DAY_MS
    first_ms = min(map(_get_monitoring_start_ms, matching), default=start_ms)
    if start_ms < first_ms < now_ms:
        start_ms, period_words = first_ms, f"the last {formats.format_duration((now_ms - first_ms) / 1000)}"
    backtest = Backtest.load(compiled, matching, start_ms, now_ms)
    alerts = backtest.run()
    is_quick = time.thread_time() - started_s < _QUICK_S
    periods = _merge_overlapping_alerts(rule, alerts, now_ms)
    count = sum(len(find_matching_object_ids(compiled.scope, one)) for one in backtest.directories.values())
    return BacktestSummary(
        period=period_words,
        period_ms=now_ms - start_ms,
        times=len(periods),
        fired=periods[:_LISTED],
        watched=f"{'sum' if rule.sum else 'worst'} of {format_quantity(count, rule.kind)}" if count > 1 else "",
        chart=build_rule_chart(backtest, alerts, [(period.start_ms, period.end_ms) for period in periods]),
        others=_backtest_other_thresholds(rule, backtest, periods) if is_quick else [],
    )


def _get_monitoring_start_ms(broker: Broker) -> int:
    """Return when the broker was added or when its history starts, whichever is earlier."""
    added_ms = round(broker.created_at.timestamp() * 1000)
    return min(added_ms, find_history_start_ms(broker.pk) or added_ms)


def _merge_overlapping_alerts(rule: Rule, alerts: Sequence[SimulatedAlert], now_ms: int) -> list[FiringPeriod]:
    """Return the firing periods of a backtest's alerts, newest first."""
    periods: list[FiringPeriod] = []
    for alert in alerts:
        end_ms = alert.ended_ms or now_ms
        if periods and alert.broker == periods[-1].alerts[0].broker and alert.fired_ms <= periods[-1].end_ms:
            periods[-1].alerts.append(alert)
            periods[-1].end_ms = max(periods[-1].end_ms, end_ms)
        else:
            periods.append(FiringPeriod(rule, [alert], alert.fired_ms, end_ms))
    return sorted(periods, key=lambda period: period.start_ms, reverse=True)


def _backtest_other_thresholds(
    rule: Rule, backtest: Backtest, periods: Sequence[FiringPeriod]
) -> list[AlternativeThreshold]:
    """Repeat the backtest with lower and higher thresholds, so that the user can compare them."""
    compiled, condition = backtest.rule, backtest.rule.condition
    level = condition.threshold
    if not level or level <= 0 or get_metric_unit(compiled.scope.kind, compiled.measure) == "flag":
        return []
    by_threshold = {level: periods}
    for factor in _FACTORS:
        other = round_threshold(compiled, level * factor)
        if condition.usual and (other < 1 if condition.below is None else other > 1):
            continue
        clear = None if condition.clear is None else condition.clear * other / level
        above, below = (other, None) if condition.above is not None else (None, other)
        variant = replace(compiled, condition=replace(condition, above=above, below=below, clear=clear))
        by_threshold[other] = _merge_overlapping_alerts(rule, replace(backtest, rule=variant).run(), backtest.end_ms)
    return [
        AlternativeThreshold(
            threshold=format_axis_label(compiled, threshold),
            times=format_number_of_times(len(some)),
            lasted=formats.format_duration(sum(period.end_ms - period.start_ms for period in some) / 1000),
            chosen=threshold == level,
        )
        for threshold, some in sorted(by_threshold.items())
    ]
