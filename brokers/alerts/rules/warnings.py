"""Warns about valid rules that can't work as intended: patterns that match nothing, and impossible conditions."""

from collections.abc import Iterable
from typing import Final

from brokers.alerts.models import RESERVED_LABELS, OnMissing
from brokers.alerts.rules.document import MAY_EXCEED_ONE, RuleDocument, get_metric_unit
from brokers.core.text.formats import format_size
from brokers.core.text.names import describe_hidden_character
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.registry.pattern_check import PatternCheck

_SIGNED: Final = {"growth", "confirm_gap"}
# Memory can exceed its watermark, and ratios of separately sampled values can exceed 100% for a moment.
_AT_MOST_ONE: Final = {"capacity", "fd_share", "processes_share", "failure_ratio", "redeliver_ratio"}
_NODE_SIZES: Final = {"disk_free", "disk_limit", "memory_used", "memory_limit"}
_NODE_USAGE: Final = {"memory_share", "fd_share", "processes_share"}
# The form reads a bare size as MiB. RabbitMQ's default disk limit is 50 MB, and an idle node uses more memory.
_MIB: Final = 2**20
_SMALLEST_NODE_SIZE: Final = 50_000_000
_LARGEST_SIZE: Final = 10 * 2**40
_HIGHEST_RATE: Final = 100_000_000


def list_import_warnings(documents: Iterable[RuleDocument]) -> tuple[str, ...]:
    """Return the warnings for several rules, each starting with its rule's name."""
    check = PatternCheck()
    return tuple(
        f"{rule.name}: {warning}"
        for rule in documents
        for warning in (*list_rule_warnings(rule, check), rule.describe_missing_unit())
        if warning
    )


def list_rule_warnings(rule: RuleDocument, check: PatternCheck | None = None) -> list[str]:
    """Return a rule's warnings. Show them only to a user who may view the rule."""
    check = check or PatternCheck()
    warnings = (
        find_pattern_warning(rule, check),
        _find_queue_warning(rule, check),
        find_threshold_warning(rule),
        *rule.decimal_warnings,
        _find_label_warning(rule),
        _find_name_warning(rule),
    )
    return [warning for warning in warnings if warning]


def find_pattern_warning(rule: RuleDocument, check: PatternCheck) -> str:
    return check.find_warning(rule.kind, rule.broker, rule.vhost, rule.selection, "rule")


def _find_queue_warning(rule: RuleDocument, check: PatternCheck) -> str:
    """Return a warning if the condition doesn't work for the kind of queue that the rule selects, or else ""."""
    metric = get_metric_definition(rule.kind, rule.measure)
    needs_backlog, counts_publishes = bool(metric and metric.span_s), rule.measure in {"publish_rate", "published"}
    is_affected = rule.dead_letters or (rule.selection.include and (needs_backlog or counts_publishes or rule.is_))
    if rule.kind is not Kind.QUEUE or not is_affected:
        return ""
    named = check.list_queue_details(rule.broker, rule.vhost, rule.selection)
    queues = [queue for queue in named if queue.is_dead_letter_queue or not rule.dead_letters]
    if not queues:
        is_mistake = named and rule.selection.include
        return "This rule can never fire, because none of its queues is a dead-letter queue." if is_mistake else ""
    if all(queue.is_dead_letter_queue for queue in queues):
        # Libraries publish to their error queues, and RabbitMQ counts those messages.
        if counts_publishes and any(queue.dead_letters_of for queue in queues):
            return f"{rule.measure} doesn't count dead-lettered messages. To alert on those, use growth above 0."
        if rule.is_ == ["stopped"]:
            return "This rule can never fire, because a dead-letter queue needs no consumers. Use consumers below 1."
    if needs_backlog and all(queue.type == "stream" for queue in queues):
        return f"Streams have no {rule.measure}. Use publish_rate instead."
    return ""


def _find_name_warning(rule: RuleDocument) -> str:
    problem = describe_hidden_character(rule.name)
    return problem and f"The name {problem}, so it differs from a name that looks the same."


def _find_label_warning(rule: RuleDocument) -> str:
    reserved = ", ".join(sorted(RESERVED_LABELS.intersection(rule.labels)))
    return reserved and f"Alertmanager gets Warren’s own value for {reserved}. Use another label name."


def find_threshold_warning(rule: RuleDocument) -> str:
    """Return a warning if the threshold can never be crossed or was probably meant in another unit, or else ""."""
    is_above, level = rule.above is not None, rule.above if rule.above is not None else rule.below
    is_only_for_missing_data = rule.below == 0 and rule.on_missing in {OnMissing.FIRE, OnMissing.FIRE_IF_GONE}
    if level is None or rule.usual or is_only_for_missing_data:
        return ""
    unit, outcome = get_metric_unit(rule.kind, rule.measure), "always fires" if is_above else "can never fire"
    if unit.endswith("/s") and abs(level) > _HIGHEST_RATE:
        return f"{rule.measure} never reaches {level:g}. Write a realistic threshold."
    # A forecast can reach zero, or pass 100%.
    if not rule.predict:
        if rule.measure not in _SIGNED and (level < 0 or (level == 0 and not is_above)):
            return f"This rule {outcome}, because {rule.measure} is never below 0. Raise the threshold."
        if rule.measure in _NODE_SIZES and 0 < level <= 10_000:
            return (
                f"This rule {outcome} in practice, because its threshold is {level:g} bytes. Write a size such as 5 GB."
            )
        if rule.measure == "disk_margin" and not is_above and level < 1:
            return "The disk alarm blocks publishers at 100%, before this rule fires. Write a multiple such as 2x."
        if is_above and level == 1 and rule.measure in _AT_MOST_ONE:
            return f"This rule can never fire, because {rule.measure} is never above 100%. Lower the threshold."
    if unit == "ratio" and level > 1 and rule.measure not in MAY_EXCEED_ONE:
        outcome = "can never fire" if is_above else "always fires"
        return f"This rule {outcome}, because its threshold is {level:,.0%}. Write {level:g}%."
    if unit in {"messages", "offsets", "count", "bytes"} and 0 < level < 1 and not rule.window:
        return f"The threshold is {level:g}, not {level * 100:g}%: {rule.measure} is not a ratio. Write a whole number."
    return _find_unit_warning(rule.measure, unit, level)


def _find_unit_warning(measure: str, unit: str, level: float) -> str:
    if measure in _NODE_USAGE and 0 < level < 0.01:
        return f"The threshold is {level * 100:g}%. If you meant {level * 10_000:g}%, write that instead."
    if measure in _NODE_SIZES and 10_000 < level < _SMALLEST_NODE_SIZE:
        meant = format_size(level * 1024)
        return f"The threshold is only {format_size(level)}. If you meant {meant}, write that with its unit."
    if unit == "bytes" and level >= _LARGEST_SIZE:
        meant = format_size(level / _MIB)
        return f"The threshold is {format_size(level)}. If you meant {meant}, write that with its unit."
    return ""
