"""Describes alerts consistently for pages, the API and notifications."""

import math

from brokers.alerts.models import Alert, Rule
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.core.text import formats
from brokers.core.units.numbers import format_number
from brokers.core.units.patterns import unescape_glob
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind

# Larger values mean "never", because infinity can't be stored in the database.
_NEVER = 1e299
# Consumer states, by the names that rules store.
STATES = {
    "idle": "idle",
    "ok": "keeping up",
    "falling_behind": "falling behind",
    "starved": "limited by prefetch",
    "stalled": "consumers stalled",
    "stopped": "no consumers",
}
# Descriptions of boolean metrics, by (metric, value that the rule fires on).
_FLAGS = {
    ("running", False): "the node is down",
    ("running", True): "the node is running",
    ("memory_alarm", True): "memory alarm, publishers are blocked",
    ("disk_alarm", True): "disk alarm, publishers are blocked",
    ("probe_failed", True): "the flow probe is failing",
    ("probe_failed", False): "the flow probe is passing",
    ("losing_messages", True): "the queue is full and losing messages",
    ("losing_messages", False): "the queue is not losing messages",
    ("down", True): "the queue is down or has lost quorum",
    ("down", False): "the queue is up",
    ("partitioned", True): "the cluster has a network partition",
    ("partitioned", False): "the cluster has no network partition",
    ("address_unreachable", True): "the management URL is unreachable, using a fallback node",
    ("address_unreachable", False): "the management URL is reachable",
    ("prometheus_unusable", True): "a node has no usable Prometheus endpoint",
    ("prometheus_unusable", False): "every node has a usable Prometheus endpoint",
    ("vhosts_closed", True): "Warren can’t read some vhosts",
    ("vhosts_closed", False): "Warren can read all vhosts",
}
# Chart labels such as "Published" don't work in a sentence.
_RATE_LABELS = {"publish_rate": "publish rate", "deliver_rate": "delivery rate", "ack_rate": "ack rate"}
_NAME_MOST = 200


def describe_alert_object(alert: Alert) -> str:
    return describe_object(alert.broker.name, alert.kind, alert.vhost, alert.object)


def describe_object(broker: str, kind: str, vhost: str, name: str) -> str:
    """Describe an object as `QUEUE in VHOST on BROKER`. The default vhost `/` is omitted."""
    broker = formats.isolate_bidi_text(broker)
    if kind == Kind.BROKER:
        return broker
    name = _truncate_name(name) or "the default exchange"
    if kind == Kind.VHOST:
        return f"vhost {name} on {broker}"
    vhost = f" in {_truncate_name(vhost)}" if vhost not in {"", "/"} else ""
    return f"{name}{vhost} on {broker}"


def describe_measured_value(rule: Rule, value: float | None) -> str:
    """Describe the measured value, such as `no consumers` or `no response for 3 min`."""
    if rule.kind == Kind.BROKER and rule.measure == "staleness":
        return f"no response for {formats.format_duration(value)}" if value is not None else "no response"
    if flag := _describe_flag(rule):
        return flag
    if rule.measure == "consumer_state" and value is not None:
        return STATES.get(ConsumerState(int(value)).name.lower(), "consumer state unknown")
    name = describe_compared_metric(rule)
    if value is None:
        return f"{name} unknown"
    if rule.predict_ms:
        ahead = formats.format_duration(rule.predict_ms / 1000)
        return f"{name} predicted to reach {format_value_or_threshold(rule, value)} in {ahead}"
    return f"{name} {format_value_or_threshold(rule, value)}"


def _describe_flag(rule: Rule) -> str:
    # The sum of a flag is a count.
    return "" if rule.sum else _FLAGS.get((rule.measure, rule.below is None), "")


def describe_compared_metric(rule: Rule, label: str = "") -> str:
    """Describe what a rule compares, such as `total publish rate (5 min average)`."""
    label = label or get_metric_label_for_sentence(rule)
    if rule.sum:
        label = "running nodes" if rule.measure == "running" else f"total {_lowercase_start(label)}"
    return f"{label} ({formats.format_duration(rule.window_ms / 1000)} average)" if rule.window_ms else label


def describe_selection(rule: Rule) -> str:
    return rule.selection.describe("dead-letter queues" if rule.dead_letters else f"{rule.kind}s")


def describe_missing(rule: Rule, slot: int, missing: str) -> str:
    """Describe why a condition holds without a value. `missing` is as in `Alert`."""
    names = rule.selection
    if missing == "no_data":
        return f"no data for {describe_compared_metric(rule)}"
    if slot != RULE_SLOT:
        return f"the {rule.kind} is gone" + (", and no other matches" if not _lists_only_names(rule) else "")
    if names.only_name:
        return f"{rule.kind} {_truncate_name(names.only_name)} does not exist"
    if len(names.include) > 1:
        return f"one of the {describe_selection(rule)} does not exist"
    return f"no {describe_selection(rule).removeprefix('all ')} exist"


def get_missing_title(rule: Rule, missing: str) -> str:
    """Return a title to show instead of the rule's name, which describes a threshold that wasn't crossed, or ""."""
    return {"gone": f"{rule.kind.capitalize()} missing", "no_data": "No data"}.get(missing, "")


def _lists_only_names(rule: Rule) -> bool:
    return all(map(unescape_glob, rule.selection.include or ("*",)))


def describe_threshold(rule: Rule) -> str:
    """Describe a rule's threshold, such as `above 120 s`. Return "" for a state or a boolean metric."""
    if rule.states or _describe_flag(rule):
        return ""
    if rule.above is not None:
        return f"above {format_value_or_threshold(rule, rule.above)}"
    return f"below {format_value_or_threshold(rule, rule.below)}" if rule.below is not None else ""


def describe_firing_alert(alert: Alert, now_ms: int) -> str:
    """Return a line such as `payments.capture on production: consumer lag 794 s, above 120 s for 2 min`."""
    rule, lasted_s = alert.rule, (now_ms - alert.began_ms) / 1000
    if rule.measure == "staleness":
        # When the alert began, the broker had already been silent for the rule's threshold.
        return f"{describe_alert_object(alert)}: {describe_measured_value(rule, (rule.above or 0) + lasted_s)}"
    lasts = f"for {formats.format_duration(lasted_s)}"
    if alert.missing:
        return f"{describe_alert_object(alert)}: {describe_missing(rule, alert.slot, alert.missing)}"
    measured = f"{describe_alert_object(alert)}: {describe_measured_value(rule, alert.value)}"
    if rule.sum:
        measured += f" across {describe_selection(rule)}"
    compared = describe_threshold(rule)
    if rule.states:
        return f"{measured} {lasts}"
    return f"{measured}, {compared} {lasts}" if compared else f"{measured}, {lasts}"


def describe_resolved_alert(alert: Alert) -> str:
    """Describe a resolved alert, its duration and its peak value in one line."""
    subject = describe_alert_object(alert)
    if why := alert.ending or _describe_end(alert):
        return f"{subject}: {why}"
    rule = alert.rule
    lasted = formats.format_duration(((alert.ended_ms or alert.began_ms) - alert.began_ms) / 1000)
    resolved = f"{subject}: resolved after {lasted}"
    if alert.missing:
        back = "the data is back" if alert.missing == "no_data" else f"a matching {rule.kind} exists again"
        return f"{resolved}; {back}"
    if alert.peak is None or rule.predict_ms or not describe_threshold(rule) or rule.measure == "staleness":
        return resolved
    extreme = "lowest" if rule.below is not None else "peak"
    return f"{resolved}; {extreme} {describe_compared_metric(rule)} {format_value_or_threshold(rule, alert.peak)}"


def get_ending(alert: Alert) -> str:
    """Return a sentence about what ended an alert, or "" if the alert is open or has recovered."""
    reason = _describe_end(alert) if alert.ended_ms else ""
    return alert.ending or (f"{reason.capitalize()}." if reason else "")


def _describe_end(alert: Alert) -> str:
    if alert.slot == RULE_SLOT and alert.ended_by == "gone":
        return "nothing matches the rule anymore"
    return ENDS.get(alert.ended_by, "")


# Why an alert ended, by its `ended_by`.
ENDS = {
    "gone": "deleted",
    "no_data": "its metric has no data anymore",
    "rule": "no longer covered by the rule",
    "changed": "the rule was changed or disabled",
    "deleted": "the rule was deleted",
    "broker": "the broker is no longer monitored",
}


def get_metric_label_for_sentence(rule: Rule) -> str:
    """Return the label of a rule's metric for use within a sentence, such as `consumer lag`."""
    spec = get_metric_definition(Kind(rule.kind), rule.measure)
    name = _RATE_LABELS.get(rule.measure) or (spec.label if spec else rule.measure.replace("_", " "))
    return _lowercase_start(name)


def _lowercase_start(name: str) -> str:
    return name if name[1:2].isupper() else f"{name[:1].lower()}{name[1:]}"


def format_value_or_threshold(rule: Rule, value: float) -> str:
    """Format a rule's measured value or threshold, such as `61%` or `12× usual`."""
    return format_ratio_to_baseline(value) if rule.usual else format_metric_value(rule, value)


def format_ratio_to_baseline(multiple: float) -> str:
    """Format a value as a multiple of the metric's usual level, such as `2.5× usual`."""
    if multiple < 1:
        return f"{formats.format_percent(multiple)} of usual"
    whole = formats.format_exact_count(multiple) or formats.format_count(multiple)
    return f"{whole if multiple >= 10 else f'{multiple:.3g}'}× usual"


def format_metric_value(rule: Rule, value: float) -> str:
    """Format a value of a rule's metric with its unit, such as `13 min 14 s`, `61%` or `20 GiB`."""
    spec = get_metric_definition(Kind(rule.kind), rule.measure)
    unit = spec.unit if spec else "s"
    if abs(value) >= _NEVER:
        value = math.copysign(math.inf, value)
    match unit:
        case "s":
            return _format_seconds(rule.measure, value)
        case "ratio":
            return formats.format_percent(value)
        case "bytes":
            return formats.format_size(value)
        case "messages":
            name = "" if rule.measure == "total" else " messages" if abs(value) != 1 else " message"
            return f"{formats.format_count(value)}{name}"
        case "messages/min":
            return f"{formats.format_signed_change(value)}/min"
        case "messages/s" | "count/s":
            # A threshold on a long average can be a few events an hour.
            return f"{value:.6f}".rstrip("0") + "/s" if 1e-6 <= value < 0.01 else f"{formats.format_rate(value)}/s"
        case "offsets":
            return f"{formats.format_count(value)} messages"
    return format_number(float(f"{value:g}")) if abs(value) < 1000 and value % 1 else formats.format_count(value)


def _format_seconds(name: str, value: float) -> str:
    if name.startswith("drain_time"):
        return formats.format_drain_time(value)
    return formats.format_lag(value) if name == "time_lag" else formats.format_duration(value)


def _truncate_name(name: str) -> str:
    return formats.isolate_bidi_text(name if len(name) <= _NAME_MOST else f"{name[: _NAME_MOST - 1]}…")
