"""Describes an alert rule's scope and condition."""

import math
from dataclasses import dataclass

from brokers.alerts.models import OnMissing, Rule
from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.alerts.rules.document import get_metric_unit
from brokers.alerts.rules.selection import build_scope
from brokers.alerts.text import words
from brokers.alerts.text.effective_threshold import describe_noise_floor
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.core.text import formats
from brokers.core.text.formats import format_display_name
from brokers.metrics.series.metrics import Kind

# Metric titles for expressions, where the chart label would be unclear without its chart.
_TITLES = {
    "ready": "Ready messages",
    "unacked": "Unacked messages",
    "growth": "Backlog growth",
    "unroutable_rate": "Unroutable messages",
    "connection_open_rate": "New connections",
    "channel_open_rate": "New channels",
    "disk_margin": "Free disk space",
    "memory_share": "Memory usage",
    "fd_share": "File descriptor usage",
    "processes_share": "Erlang process usage",
}

_MISSING: dict[str, str] = {OnMissing.FIRE_IF_GONE: "gone", OnMissing.FIRE: "gone or without data"}


@dataclass(frozen=True, slots=True)
class ConditionText:
    """A rule's condition, such as `Consumer lag > 30 min`. `duration` is empty if the rule fires immediately."""

    test: str
    duration: str
    noise_floor: str = ""
    # The duration also applies to the test's alternative, such as "or gone".
    has_alternative: bool = False


def format_rule_condition(rule: Rule) -> ConditionText:
    seconds = rule.for_ms / 1000
    if rule.measure == STALENESS:
        seconds += rule.above or 0
        return ConditionText("No response from broker", formats.format_duration(seconds) if seconds else "")
    test = _get_problem_title(rule) or (_format_comparison(rule) if _has_threshold(rule) else describe_condition(rule))
    alternative = _describe_missing_option(rule)
    return ConditionText(
        f"{test[:1].upper()}{test[1:]}{alternative}",
        formats.format_duration(seconds) if seconds else "",
        describe_noise_floor(rule),
        has_alternative=bool(alternative),
    )


def _has_threshold(rule: Rule) -> bool:
    return not (rule.states or has_boolean_metric(rule) or rule.is_only_for_missing)


def _describe_missing_option(rule: Rule) -> str:
    return "" if rule.is_only_for_missing or rule.on_missing not in _MISSING else f", or {_MISSING[rule.on_missing]}"


def _format_comparison(rule: Rule) -> str:
    label = _TITLES.get(rule.measure) or words.get_metric_label_for_sentence(rule)
    title = words.describe_compared_metric(rule, label)
    if rule.predict_ms:
        title += f" ({formats.format_duration(rule.predict_ms / 1000)} forecast)"
    operator, threshold = (">", rule.above) if rule.above is not None else ("<", rule.below or 0)
    value = words.format_value_or_threshold(rule, threshold)
    if label.endswith(" messages"):
        value = value.removesuffix(" messages").removesuffix(" message")
    return f"{title} {operator} {value}{' of the disk alarm limit' if rule.measure == 'disk_margin' else ''}"


def _get_problem_title(rule: Rule) -> str:
    return PROBLEMS.get((Kind(rule.kind), rule.measure), "") if rule.below is None else ""


def describe_rule_scope(rule: Rule) -> str:
    """Describe the objects that a rule covers, such as `all dead-letter queues on shop-*`."""
    kind = Kind(rule.kind)
    if kind is Kind.BROKER:
        return format_display_name(rule.broker) if rule.broker else "all brokers"
    scope = build_scope(rule)
    what = words.describe_selection(rule)
    if scope.consumed or scope.backlogs:
        what += f" {'and' if scope.names.exclude else 'except'} {'streams' if scope.backlogs else 'dead-letter queues'}"
    vhost = f" in {format_display_name(rule.vhost)}" if rule.vhost else ""
    return f"{what}{vhost}{f' on {format_display_name(rule.broker)}' if rule.broker else ''}"


def describe_rule_settings(rule: Rule) -> str:
    """Describe all of a rule's settings in one line."""
    notified = [*(["the owning team"] if rule.notify_owners else []), *rule.notify]
    delay = formats.format_duration(rule.escalate_after_ms / 1000)
    condition = describe_condition_with_duration(rule) + _describe_missing_option(rule)
    parts = [
        f"“{format_display_name(rule.name)}”: {condition}, on {describe_rule_scope(rule)}",
        f"resolves at {words.format_value_or_threshold(rule, rule.clear)}" if rule.clear is not None else "",
        _describe_resolve_delay(rule),
        "resolves without data" if rule.on_missing == OnMissing.RESOLVE else "",
        rule.severity,
        f"labels {', '.join(f'{name}={value}' for name, value in rule.labels.items())}" if rule.labels else "",
        f"notifies {', '.join(notified)}" if notified else "notifies the fallback channels",
        f"escalates to {', '.join(rule.escalate_to)} after {delay}" if rule.escalate_to else "",
        "" if rule.mute_recurring else "recurring problems are not silenced",
        f"note “{rule.note}”" if rule.note else "no note",
        "" if rule.enabled else "disabled",
    ]
    return "; ".join(filter(None, parts))


def _describe_resolve_delay(rule: Rule) -> str:
    if rule.resolve_after_ms is None:
        return ""
    delay = formats.format_duration(rule.resolve_after_ms / 1000)
    return f"resolves after {delay}" if rule.resolve_after_ms else "resolves immediately"


def describe_condition_with_duration(rule: Rule) -> str:
    """Describe a rule's condition and duration, such as `no consumers for 10 min`."""
    if rule.measure == STALENESS:
        return words.describe_measured_value(rule, (rule.above or 0) + rule.for_ms / 1000)
    lasting = f" for {formats.format_duration(rule.for_ms / 1000)}" if rule.for_ms else ""
    return f"{_get_problem_title(rule) or describe_condition(rule)}{lasting}"


def describe_condition(rule: Rule) -> str:
    """Describe a rule's condition, such as `node down` or `disk free below 5 GiB within 24 h`."""
    if rule.measure == STALENESS:
        return words.describe_measured_value(rule, rule.above)
    if rule.is_only_for_missing:
        return f"{rule.kind} {_MISSING[rule.on_missing]}"
    name = words.describe_compared_metric(rule)
    if has_boolean_metric(rule):
        phrases = {("running", False): "node down", ("running", True): "node running"}
        return phrases.get((rule.measure, rule.below is None), name if rule.below is None else f"no {name}")
    if rule.states:
        return " or ".join(words.STATES.get(state, state) for state in rule.states)
    within = f" within {formats.format_duration(rule.predict_ms / 1000)}" if rule.predict_ms else ""
    return f"{name} {words.describe_threshold(rule)}{within}"


def has_boolean_metric(rule: Rule) -> bool:
    return get_metric_unit(Kind(rule.kind), rule.measure) == "flag" and not rule.sum


def format_alert_value(rule: Rule, value: float) -> str:
    """Format an alert's current value. Return "" if the value is unknown or the metric is a boolean."""
    if math.isnan(value) or has_boolean_metric(rule):
        return ""
    # A consumer state is shown as the number of ready messages.
    return formats.format_count(value) if rule.states else words.format_value_or_threshold(rule, value)


def format_current_metric_value(rule: Rule, value: float) -> str:
    """Format an alert's current value. Only an average is a multiple of the usual range."""
    if rule.usual and not rule.window_ms and not math.isnan(value):
        return words.format_metric_value(rule, value)
    return format_alert_value(rule, value)
