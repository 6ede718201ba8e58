"""A rule in words: what it watches, and when it fires. Pure."""

from __future__ import annotations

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
    return f"{meets(rule)}{lasting}"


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
