"""Previews what a draft rule or a rule template would currently match."""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from brokers.alerts.models import Rule
from brokers.alerts.rules.built_in import NUMBERED_TEMPLATES, TEMPLATES
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import document_to_rule
from brokers.alerts.text.rule_descriptions import (
    ConditionText,
    format_alert_value,
    format_rule_condition,
)
from brokers.alerts.values.current_values import RuleMatches, ScopeCache, evaluate_rule_now
from brokers.core.text.formats import format_display_name
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker

_NAMED = 3


@dataclass(frozen=True, slots=True)
class RulePreview:
    """The objects that an alert rule covers, and how many of them currently meet its condition."""

    kind: Kind
    count: int
    names: tuple[str, ...]
    unknown: int
    hit: int
    hits: tuple[tuple[str, str], ...]
    # The hits of a sum are brokers.
    is_sum: bool = False

    @property
    def scope_description(self) -> str:
        """A sentence such as `This rule applies to 7 queues: payments.capture and 6 more.`"""
        if not self.count:
            return f"No matching {self.kind}s."
        names = format_truncated_list(self.names, self.count)
        return f"This rule applies to {format_quantity(self.count, self.kind)}: {names}."

    @property
    def current_matches_description(self) -> str:
        if self.hit:
            return f"The condition is currently met by {self._current_matches_text}."
        return "The condition is not currently met." if self.count > self.unknown else ""

    @property
    def current_matches_label(self) -> str:
        if not self.count:
            return f"No matching {self.kind}s"
        if self.unknown == self.count:
            return "No data"
        if not self.hit:
            return "No current matches"
        return f"Currently matches {self._current_matches_text}"

    @property
    def _current_matches_text(self) -> str:
        named = [f"{name} ({value})" if value else name for name, value in self.hits]
        if self.is_sum:
            return f"the sum on {format_truncated_list(named, self.hit)}"
        return f"{format_quantity(self.hit, self.kind)}: {format_truncated_list(named, self.hit)}"


def preview_rule(rule: Rule, brokers: Iterable[Broker], now_ms: int, scopes: ScopeCache | None = None) -> RulePreview:
    """Evaluate a saved or unsaved rule against the current metrics. Several previews can share `scopes`."""
    count = unknown = hit = 0
    names: list[str] = []
    hits: list[tuple[str, str]] = []
    for watched in evaluate_rule_now(compile_rule(rule), brokers, now_ms, {} if scopes is None else scopes):
        count += len(watched.objects)
        unknown += int(np.isnan(watched.values).sum()) * (len(watched.objects) if rule.sum else 1)
        hit += int(watched.met.sum())
        names += [_get_object_name(watched, place) for place in range(min(len(watched.objects), _NAMED - len(names)))]
        met = np.flatnonzero(watched.met)[: _NAMED - len(hits)].tolist()
        texts = ["" if rule.states else format_alert_value(rule, float(watched.values[place])) for place in met]
        hit_names = [watched.broker.name if rule.sum else _get_object_name(watched, place) for place in met]
        hits += zip(hit_names, texts, strict=True)
    return RulePreview(Kind(rule.kind), count, tuple(names), unknown, hit, tuple(hits), rule.sum)


def _get_object_name(watched: RuleMatches, place: int) -> str:
    candidate = watched.objects[place]
    return format_display_name(candidate.name) if candidate else watched.broker.name


@dataclass(frozen=True, slots=True)
class TemplateSuggestion:
    """An unused rule template. `number` is its index in the list of templates."""

    number: int
    why: str
    rule: Rule
    fires: ConditionText

    @property
    def group_heading(self) -> str:
        return {Kind.QUEUE: "Queues", Kind.NODE: "Nodes"}.get(Kind(self.rule.kind), "Brokers and vhosts")


def suggest_rule_templates(*, health_checks: bool) -> list[TemplateSuggestion]:
    """Return the templates whose name no rule has: those that duplicate a health check, or the others."""
    used = set(Rule.objects.values_list("name", flat=True))
    unused = []
    for template in TEMPLATES:
        if template.duplicates_health_check == health_checks and template.document.name not in used:
            number, rule = NUMBERED_TEMPLATES.index(template), document_to_rule(template.document)
            unused.append(TemplateSuggestion(number, template.why, rule, format_rule_condition(rule)))
    return sorted(unused, key=lambda offer: offer.group_heading, reverse=True)
