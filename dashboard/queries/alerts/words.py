"""Alerts in words, the same for pages, API and notifications: on what, what is measured, compared with what. Pure."""

from __future__ import annotations

import math

from brokers.alerts.models import Alert, Rule
from brokers.lag.state import ConsumerState
from brokers.measures.registry import measure
from brokers.series.metrics import Kind
from dashboard import formats

# Larger values stand for *never*: no database keeps infinity.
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
# What a flag says while it is what a rule looks for: above or below one half.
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
_NAME_MOST = 200


def where(alert: Alert) -> str:
    """Name an alert's object: `payments.capture in shop on production`; the vhost `/` is not said."""
    broker = formats.isolated(alert.broker.name)
    if alert.kind == Kind.BROKER:
        return broker
    name = _short(alert.object) or "the default exchange"
    if alert.kind == Kind.VHOST:
        return f"vhost {name} on {broker}"
    vhost = f" in {_short(alert.vhost)}" if alert.vhost not in {"", "/"} else ""
    return f"{name}{vhost} on {broker}"


def finding(rule: Rule, value: float | None) -> str:
    """Say what was measured: `time lag 794 s`, `no consumers`, `no response for 3 min`."""
    if rule.kind == Kind.BROKER and rule.measure == "staleness":
        return f"no response for {formats.duration(value)}" if value is not None else "no response"
    if flag := _FLAGS.get((rule.measure, rule.below is None)):
        return flag
    if rule.measure == "consumer_state" and value is not None:
        return STATES.get(ConsumerState(int(value)).name.lower(), "consumer state unknown")
    name = label(rule)
    if value is None:
        return f"{name} unknown"
    if rule.predict_ms:
        return f"{name} predicted to reach {value_text(rule, value)} in {formats.duration(rule.predict_ms / 1000)}"
    return f"{name} {value_text(rule, value)}"


def condition(rule: Rule) -> str:
    """Say what a rule compares with: `above 120 s`, `below 5`; empty where `finding` says it all."""
    if rule.states or _FLAGS.get((rule.measure, rule.below is None)):
        return ""
    if rule.above is not None:
        return f"above {value_text(rule, rule.above)}"
    return f"below {value_text(rule, rule.below)}" if rule.below is not None else ""


def line(alert: Alert, now_ms: int) -> str:
    """Say what fires, and for how long it has been so, in a line.

    `payments.capture on production: time lag 794 s, above 120 s for 2 min`
    """
    rule, lasted_s = alert.rule, (now_ms - alert.began_ms) / 1000
    if rule.measure == "staleness":
        # It was silent for as long as the rule allows when the alert began.
        return f"{where(alert)}: {finding(rule, (rule.above or 0) + lasted_s)}"
    lasts = f"for {formats.duration(lasted_s)}"
    measured = f"{where(alert)}: {finding(rule, alert.value)}"
    compared = condition(rule)
    if rule.states:
        return f"{measured} {lasts}"
    return f"{measured}, {compared} {lasts}" if compared else f"{measured}, {lasts}"


def end_line(alert: Alert) -> str:
    """Say of what is over what it was, and how long it lasted, in a line."""
    lasted = formats.duration(((alert.ended_ms or alert.began_ms) - alert.began_ms) / 1000)
    if why := ENDS.get(alert.ended_by):
        return f"{where(alert)}: {why}"
    rule = alert.rule
    if alert.peak is None or rule.states or rule.predict_ms or not condition(rule) or rule.measure == "staleness":
        return f"{where(alert)}: resolved after {lasted}"
    extreme = "lowest" if rule.below is not None else "peak"
    return f"{where(alert)}: resolved after {lasted}; {extreme} {label(rule)} {value_text(rule, alert.peak)}"


# Why an alert ended, by its `ended_by`.
ENDS = {
    "gone": "deleted",
    "rule": "no longer covered by the rule",
    "changed": "the rule was changed or disabled",
    "broker": "the broker is no longer monitored",
}


def label(rule: Rule) -> str:
    """Name a rule's measure within a sentence: `time lag`."""
    spec = measure(Kind(rule.kind), rule.measure)
    name = spec.label if spec else rule.measure.replace("_", " ")
    return name if name[1:2].isupper() else f"{name[:1].lower()}{name[1:]}"


def value_text(rule: Rule, value: float) -> str:
    """Write a value of a rule's measure with its unit: `13 min 14 s`, `12,345 messages`, `61%`, `20 GiB`."""
    spec = measure(Kind(rule.kind), rule.measure)
    unit = spec.unit if spec else "s"
    if abs(value) >= _NEVER:
        value = math.copysign(math.inf, value)
    match unit:
        case "s":
            return _time(rule.measure, value)
        case "ratio":
            return formats.percent(value)
        case "bytes":
            return formats.size(value)
        case "messages":
            name = "" if rule.measure == "total" else " messages" if abs(value) != 1 else " message"
            return f"{formats.count(value)}{name}"
        case "messages/min":
            return f"{formats.change(value)}/min"
        case "messages/s" | "count/s":
            return f"{formats.rate(value)}/s"
        case "offsets":
            return f"{formats.count(value)} messages"
    return f"{value:,g}" if math.isfinite(value) and value % 1 else formats.count(value)


def _time(name: str, value: float) -> str:
    if name.startswith("drain_time"):
        return formats.drain(value)
    return formats.lag(value) if name == "time_lag" else formats.duration(value)


def _short(name: str) -> str:
    return formats.isolated(name if len(name) <= _NAME_MOST else f"{name[: _NAME_MOST - 1]}…")
