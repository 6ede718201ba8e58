"""A rule in words: what it watches, and when it fires. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.alerts.compiled_rule import STALENESS
from brokers.alerts.models import Rule
from brokers.alerts.problems import PROBLEMS
from brokers.alerts.selection import scope_of
from brokers.measures.registry import measure
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.formats import visible
from dashboard.queries.alerts import words

PLURALS = {
    Kind.QUEUE: "queues",
    Kind.EXCHANGE: "exchanges",
    Kind.VHOST: "vhosts",
    Kind.NODE: "nodes",
    Kind.BROKER: "brokers",
}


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
    "publish_rate": "Publish rate",
    "deliver_rate": "Delivery rate",
    "ack_rate": "Ack rate",
}


@dataclass(frozen=True, slots=True)
class Expression:
    """A condition as pages show it: `Consumer lag > 30 min`, and how long it must hold (empty: fires at once)."""

    test: str
    duration: str


def expression(rule: Rule) -> Expression:
    """Return a rule's condition as a compact expression."""
    seconds = rule.for_ms / 1000
    if rule.measure == STALENESS:
        return Expression("No response from broker", formats.duration((rule.above or 0) + seconds))
    test = _problem_title(rule) or (meets(rule) if rule.states or is_flag(rule) else _comparison(rule))
    return Expression(f"{test[:1].upper()}{test[1:]}", formats.duration(seconds) if seconds else "")


def _comparison(rule: Rule) -> str:
    title = _TITLES.get(rule.measure) or words.label(rule)
    if rule.predict_ms:
        title += f" ({formats.duration(rule.predict_ms / 1000)} forecast)"
    operator, threshold = (">", rule.above) if rule.above is not None else ("<", rule.below or 0)
    value = words.value_text(rule, threshold)
    if title.endswith(" messages"):
        value = value.removesuffix(" messages").removesuffix(" message")
    return f"{title} {operator} {value}{' of the disk alarm limit' if rule.measure == 'disk_margin' else ''}"


def _problem_title(rule: Rule) -> str:
    return PROBLEMS.get((Kind(rule.kind), rule.measure), "") if rule.below is None else ""


def plural(kind: Kind, count: int) -> str:
    """Say how many objects there are: `1 queue`, `12 queues`."""
    name = PLURALS.get(kind, f"{kind.value}s")
    return f"{formats.count(count)} {name.removesuffix('s') if count == 1 else name}"


def watched(rule: Rule) -> str:
    """Say what a rule watches: `payments.* in payments on shop-*`, `all dead-letter queues`."""
    kind = Kind(rule.kind)
    if kind is Kind.BROKER:
        return visible(rule.broker) if rule.broker else "all brokers"
    name = "dead-letter queues" if rule.dead_letters else PLURALS.get(kind, f"{kind.value}s")
    what = f"{name} {visible(rule.object)}" if rule.object else f"all {name}"
    if scope_of(rule).consumed:
        what += " except dead-letter queues"
    elif scope_of(rule).backlogs:
        what += " except streams"
    vhost = f" in {visible(rule.vhost)}" if rule.vhost else ""
    return f"{what}{vhost}{f' on {visible(rule.broker)}' if rule.broker else ''}"


def in_full(rule: Rule) -> str:
    """Say all that people enter of a rule: `“Slow”: time lag above 300 s for 5 min, on all queues; warning; …`."""
    parts = [
        f"“{visible(rule.name)}”: {fires_when(rule)}, on {watched(rule)}",
        f"resolves at {words.value_text(rule, rule.clear)}" if rule.clear is not None else "",
        rule.severity,
        f"notifies {', '.join(rule.notify)}" if rule.notify else "notifies the fallback channels",
        f"note “{rule.note}”" if rule.note else "no note",
        "" if rule.enabled else "disabled",
    ]
    return "; ".join(filter(None, parts))


def fires_when(rule: Rule) -> str:
    """Say when a rule fires: `time lag above 300 s for 5 min`, `no consumers for 10 min`."""
    if rule.measure == STALENESS:
        return words.finding(rule, (rule.above or 0) + rule.for_ms / 1000)
    lasting = f" for {formats.duration(rule.for_ms / 1000)}" if rule.for_ms else ""
    return f"{_problem_title(rule) or meets(rule)}{lasting}"


def meets(rule: Rule) -> str:
    """Say what a rule's condition is: `time lag above 300 s`, `node down`, `disk free below 5 GiB within 24 h`."""
    if rule.measure == STALENESS:
        return words.finding(rule, rule.above)
    name = words.label(rule)
    if is_flag(rule):
        phrases = {("running", False): "node down", ("running", True): "node running"}
        return phrases.get((rule.measure, rule.below is None), name if rule.below is None else f"no {name}")
    if rule.states:
        return " or ".join(words.STATES.get(state, state) for state in rule.states)
    within = f" within {formats.duration(rule.predict_ms / 1000)}" if rule.predict_ms else ""
    return f"{name} {words.condition(rule)}{within}"


def is_flag(rule: Rule) -> bool:
    """Tell whether its measure is only on or off."""
    spec = measure(Kind(rule.kind), rule.measure)
    return (Kind(rule.kind), rule.measure) in PROBLEMS or (spec is not None and spec.unit == "flag")
