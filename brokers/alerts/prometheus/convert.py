"""Converts Prometheus rules to Warren rules. Each rule gets a list of differences, or a reason why it was left out."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from pydantic import ValidationError

from brokers import clock
from brokers.alerts.compiled_rule import STALENESS
from brokers.alerts.document import STATE_MEASURE, RuleDocument
from brokers.alerts.prometheus.conditions import Threshold, read_thresholds
from brokers.alerts.prometheus.equivalents import suggest_equivalent
from brokers.alerts.prometheus.globs import MOST_GLOBS
from brokers.alerts.prometheus.labels import DATA_LABELS, NODE_LABELS, convert_matchers
from brokers.alerts.prometheus.metadata import build_note, get_severity, list_metadata_differences, shorten
from brokers.alerts.prometheus.promql import UNRENDERED_REASON, NotConvertibleError, parse_expression
from brokers.alerts.prometheus.result import Conversion
from brokers.alerts.prometheus.series import Series
from brokers.alerts.prometheus.sources import SourceRule
from brokers.alerts.prometheus.timing import replace_range
from brokers.alerts.rules_file import MOST_RULES, RulesFileError, get_field_errors
from brokers.series.metrics import Kind
from brokers.units.durations import parse_duration_seconds

_TIME_LIMIT_S: Final = 20
# Leaves room for a number within the limit of 200 characters.
_LONGEST_NAME: Final = 190
# A shorter silence can be one slow poll.
_SHORTEST_OUTAGE_S: Final = 60.0


def convert_rules(sources: Sequence[SourceRule], broker: str = "") -> list[Conversion]:
    """Convert rules, and limit them to the brokers that match `broker`. Raises RulesFileError."""
    deadline, conversions, count = clock.monotonic() + _TIME_LIMIT_S, [], 0
    for source in sources:
        name, expr = shorten(" ".join(source.name.split()), _LONGEST_NAME), shorten(source.expr, 2000)
        result = Conversion(name or "(unnamed)", source.line, expr)
        try:
            rules, differences = _convert_rule(replace(source, name=name), broker)
        except NotConvertibleError as error:
            result = replace(result, reason=str(error), equivalent="" if source.problem else suggest_equivalent(expr))
        else:
            result = replace(result, rules=tuple(rules), differences=tuple(dict.fromkeys(filter(None, differences))))
        conversions.append(result)
        count += len(result.rules) or 1
        if count > MOST_RULES or clock.monotonic() > deadline:
            raise RulesFileError(["The file has too many rules to convert at once. Split it into several files."])
    return list(_assign_unique_names(list(_skip_duplicates(conversions))))


def _convert_rule(source: SourceRule, broker: str) -> tuple[list[RuleDocument], list[str]]:
    if source.problem:
        raise NotConvertibleError(source.problem)
    if any("{{" in text for text in (source.name, source.options.get("for", ""))):
        raise NotConvertibleError(UNRENDERED_REASON)
    try:
        for_s = parse_duration_seconds(source.options.get("for") or 0)
    except ValueError as error:
        raise NotConvertibleError(f"for: {error}") from None
    variants, differences = [], []
    for threshold in read_thresholds(parse_expression(source.expr)):
        condition, timing_note = _convert_condition(threshold, for_s)
        scopes, scope_notes = _convert_scope(threshold.series, broker)
        variants += [condition | scope for scope in scopes]
        differences += [*scope_notes, *threshold.series.notes, timing_note]
    if len(variants) > MOST_GLOBS:
        raise NotConvertibleError(f"The alternatives would require more than {MOST_GLOBS} rules.")
    if len(variants) > 1:
        differences.append(f"Split into {len(variants)} rules, one for each alternative. They fire independently.")
    shared = {"name": source.name, "broker": broker, "severity": get_severity(source), "note": build_note(source)}
    try:
        # Prometheus notifies every time an alert fires.
        rules = [RuleDocument.model_validate({**shared, **fields, "mute_recurring": False}) for fields in variants]
    except ValidationError as error:
        errors = (f"{name}: {text}" if name else text for name, text in get_field_errors(error).items())
        raise NotConvertibleError(" ".join(errors)) from None
    return rules, [*differences, *list_metadata_differences(source)]


def _convert_condition(threshold: Threshold, for_s: float) -> tuple[dict[str, Any], str]:
    threshold, for_s, note = replace_range(threshold, for_s)
    series = threshold.series
    if series.measure == STATE_MEASURE:
        return {"measure": STATE_MEASURE, "is": "stopped", "for": for_s}, note
    if series.measure == STALENESS:
        if threshold.is_above:
            raise NotConvertibleError("Warren can alert when a broker is down, but not when it is up.")
        note = (
            f"Fires when Warren, not the exporter, has had no response from the cluster for at least a minute. {note}"
        )
        return {"measure": STALENESS, "above": max(for_s, _SHORTEST_OUTAGE_S)}, note.strip()
    if threshold.was_inclusive:
        note = f"Warren doesn't fire exactly at the threshold. {note}".strip()
    comparison = "above" if threshold.is_above else "below"
    return {"measure": series.measure, comparison: threshold.level, "for": for_s, "predict": series.predict_s}, note


def _convert_scope(series: Series, broker: str) -> tuple[list[dict[str, str]], list[str]]:
    kind, notes = series.kind, [series.unsummed_note, series.unscoped_note]
    is_scoped = series.is_grouped or series.extreme or any(item.label in DATA_LABELS for item in series.matchers)
    if kind is Kind.EXCHANGE and series.unsummed_note and not is_scoped:
        # By default, the plugin reports these counters without an exchange.
        kind, notes = Kind.BROKER, ["Warren checks the cluster's total, not each node, exchange or channel."]
    if kind is Kind.EXCHANGE and series.measure not in {"publish_rate", "route_rate"}:
        notes.append("Warren has this metric for an exchange only on RabbitMQ 4.0 or later.")
    if kind is not Kind.QUEUE and series.measure in {"ready", "unacked", "total", "growth"}:
        notes.append("Warren's total excludes streams.")
    scopes, dropped = convert_matchers(kind, series.matchers)
    if dropped:
        nodes = "all nodes of " if any(item.label in NODE_LABELS for item in dropped) else ""
        brokers = f"the broker {broker}" if broker else "every broker, unless you choose one"
        notes.insert(0, f"Dropped {', '.join(map(str, dropped))}. The rule applies to {nodes}{brokers}.")
    # Without a pattern, Warren would skip streams or dead-letter queues.
    everything = {"object": "*"} if kind is Kind.QUEUE and series.measure in {"ready", "total", "time_lag"} else {}
    return [{"kind": kind, **everything, **scope} for scope in scopes], notes


def _skip_duplicates(conversions: Sequence[Conversion]) -> Iterator[Conversion]:
    first_by_rules: dict[str, Conversion] = {}
    for item in conversions:
        first = first_by_rules.setdefault(repr(item.rules), item)
        if item.rules and first is not item:
            yield replace(
                item, rules=(), differences=(), reason=f"The result duplicates the rule at line {first.line}."
            )
        else:
            yield item


def _assign_unique_names(conversions: Sequence[Conversion]) -> Iterator[Conversion]:
    """Name same-named rules after the fields that differ, so that reordering the file doesn't rename them."""
    fields = ("vhost", "object", "measure", "severity")
    values: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for rule in (rule for item in conversions for rule in item.rules):
        for field in fields:
            values[rule.name, field].add(getattr(rule, field))
    uses: Counter[str] = Counter()
    for item in conversions:
        rules = []
        for rule in item.rules:
            distinct = (getattr(rule, field) for field in fields if len(values[rule.name, field]) > 1)
            suffix = ", ".join(filter(None, (rule.broker, *distinct)))
            name = base = shorten(f"{rule.name} ({suffix})" if suffix else rule.name, _LONGEST_NAME)
            while name in uses:
                uses[base] += 1
                name = f"{base} {uses[base]}"
            uses[name] = 1
            rules.append(rule.model_copy(update={"name": name}))
        yield replace(item, rules=tuple(rules))
