"""Converts Prometheus rules to Warren rules. Each rule gets a list of differences, or a reason why it was left out."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from pydantic import ValidationError

from brokers.alerts.files.prometheus.conditions import Threshold, read_thresholds
from brokers.alerts.files.prometheus.equivalents import suggest_equivalent
from brokers.alerts.files.prometheus.metadata import (
    build_note,
    get_labels,
    get_severity,
    list_metadata_differences,
    shorten,
)
from brokers.alerts.files.prometheus.names import LONGEST_NAME, assign_unique_names
from brokers.alerts.files.prometheus.promql import UNRENDERED_REASON, NotConvertibleError, parse_expression
from brokers.alerts.files.prometheus.result import Conversion
from brokers.alerts.files.prometheus.scope import convert_scope
from brokers.alerts.files.prometheus.sources import SourceRule
from brokers.alerts.files.rules_file import MOST_RULES, RulesFileError, get_field_errors
from brokers.alerts.models import OnMissing
from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.alerts.rules.document import LONGEST_WINDOW_MS, STATE_MEASURE, RuleDocument
from brokers.alerts.values.broker_outages import STEP_MS
from brokers.core import clock
from brokers.core.units.durations import format_rule_duration, parse_duration_seconds
from brokers.metrics.derived_metrics import NOW_SPAN_S

_TIME_LIMIT_S: Final = 20
_MOST_VARIANTS: Final = 20
_OUTAGE_NOTE: Final = "An outage means that the cluster doesn't respond to Warren, whatever Prometheus sees."
_AVERAGES: Final = {"rate", "increase", "avg_over_time", "deriv"}
# Warren's current rate already covers this time.
_SHORTEST_WINDOW_S: Final = 10


@dataclass(frozen=True, slots=True)
class Timing:
    """A rule's `for`, `resolve_after` and `window`. `note` says how its timing differs from the original."""

    for_s: float
    resolve_after_s: float
    window_s: float = 0
    note: str = ""


def convert_rules(sources: Sequence[SourceRule], broker: str = "") -> list[Conversion]:
    """Convert rules, and limit them to the brokers that match `broker`. Raises RulesFileError."""
    deadline, conversions, count = clock.monotonic() + _TIME_LIMIT_S, [], 0
    for source in sources:
        name, expr = shorten(" ".join(source.name.split()), LONGEST_NAME), shorten(source.expr, 2000)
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
    return list(assign_unique_names(list(_skip_duplicates(conversions))))


def _convert_rule(source: SourceRule, broker: str) -> tuple[list[RuleDocument], list[str]]:
    if source.problem:
        raise NotConvertibleError(source.problem)
    if "{{" in source.name:
        raise NotConvertibleError(UNRENDERED_REASON)
    timing = Timing(_read_duration(source, "for"), _read_duration(source, "keep_firing_for"))
    variants, differences = [], []
    for threshold in read_thresholds(parse_expression(source.expr)):
        condition, condition_notes = _convert_condition(threshold, _apply_range(threshold, timing))
        scopes, scope_notes = convert_scope(threshold, broker)
        variants += [fields for scope in scopes if (fields := condition | scope) not in variants]
        differences += [*scope_notes, *threshold.series.notes, *condition_notes]
        if len(variants) > _MOST_VARIANTS:
            raise NotConvertibleError(f"The alternatives would require more than {_MOST_VARIANTS} rules.")
    if len(variants) > 1:
        differences.append(f"Split into {len(variants)} rules, which fire independently.")
    shared = {
        "name": source.name,
        "broker": broker,
        "severity": get_severity(source),
        "labels": get_labels(source),
        "note": build_note(source),
    }
    try:
        # Prometheus notifies every time an alert fires.
        rules = [RuleDocument.model_validate({**shared, **fields, "mute_recurring": False}) for fields in variants]
    except ValidationError as error:
        errors = (f"{name}: {text}" if name else text for name, text in get_field_errors(error).items())
        raise NotConvertibleError(" ".join(errors)) from None
    return rules, [*differences, *list_metadata_differences(source)]


def _read_duration(source: SourceRule, name: str) -> float:
    text = source.options.get(name, "")
    if "{{" in text:
        raise NotConvertibleError(UNRENDERED_REASON)
    try:
        return parse_duration_seconds(text or 0)
    except ValueError as error:
        raise NotConvertibleError(f"{name}: {error}") from None


def _apply_range(threshold: Threshold, timing: Timing) -> Timing:
    """Return the timing that has the effect of the expression's range. Raises NotConvertibleError."""
    function, range_s = threshold.series.function, threshold.series.window_s
    length = format_rule_duration(round(range_s * 1000))
    if function in _AVERAGES:
        if range_s * 1000 > LONGEST_WINDOW_MS:
            raise NotConvertibleError(f"Warren averages over at most 1 day, not {length}.")
        if function != "deriv":
            return replace(timing, window_s=range_s if range_s >= _SHORTEST_WINDOW_S else 0)
        if range_s <= NOW_SPAN_S:
            return replace(timing, note="" if range_s == NOW_SPAN_S else f"Warren's growth covers 1m, not {length}.")
        return replace(timing, window_s=range_s, note="Warren smooths growth, so it can react up to a minute later.")
    if function == ("min_over_time" if threshold.is_above else "max_over_time"):
        # Every sample in the range must cross the threshold.
        return replace(timing, for_s=timing.for_s + range_s)
    if function in {"min_over_time", "max_over_time"}:
        return _apply_any_sample(timing, range_s, length)
    if function == "predict_linear" and length != "1h":
        return replace(timing, note=f"Warren's forecast uses the last hour, not {length}.")
    return timing


def _apply_any_sample(timing: Timing, range_s: float, length: str) -> Timing:
    """One sample that crosses the threshold keeps the original true for the whole range."""
    timing = replace(timing, resolve_after_s=timing.resolve_after_s + range_s)
    if timing.for_s > range_s:
        return replace(timing, note=f"One spike every {length} fires the original. In Warren, the condition must last.")
    note = "One spike fires the original after `for`. Warren fires at once." if timing.for_s else ""
    return replace(timing, for_s=0, note=note)


def _convert_condition(threshold: Threshold, timing: Timing) -> tuple[dict[str, Any], list[str]]:
    series, notes = threshold.series, [timing.note]
    fields: dict[str, Any] = {"measure": series.measure, "resolve_after": timing.resolve_after_s}
    if series.measure == STALENESS:
        if threshold.is_above:
            raise NotConvertibleError("Warren can alert when a broker is down, but not when it is up.")
        # Downtime counts from the second failed poll and in steps, so one step less fires after an outage of `for`.
        level = timing.for_s - STEP_MS / 1000
        delay = "Warren needs about 30 seconds to confirm an outage." if level < 0 else ""
        return fields | {"above": max(level, 0.0)}, [_OUTAGE_NOTE, delay, *notes]
    if series.is_gauge_rate and not threshold.is_above:
        raise NotConvertibleError("A backlog is not a counter, so a low rate doesn't mean low growth. Use deriv().")
    # Prometheus resolves an alert whose series has no value.
    fields |= {"for": timing.for_s, "on_missing": OnMissing.FIRE if threshold.fires_if_missing else OnMissing.RESOLVE}
    if series.measure == STATE_MEASURE:
        return fields | {"is": "stopped"}, notes
    comparison = "above" if threshold.is_above else "below"
    return fields | {comparison: threshold.level, "window": timing.window_s, "predict": series.predict_s}, notes


def _skip_duplicates(conversions: Sequence[Conversion]) -> Iterator[Conversion]:
    first_by_rules: dict[str, Conversion] = {}
    for item in conversions:
        first = first_by_rules.setdefault(repr(item.rules), item)
        if item.rules and first is not item:
            reason = f"The result duplicates the rule at line {first.line}."
            yield replace(item, rules=(), differences=(), reason=reason)
        else:
            yield item
