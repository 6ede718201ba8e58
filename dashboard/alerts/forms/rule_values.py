"""Converts stored rules and URL parameters to the values of the rule form."""

import json
import re
from collections.abc import Mapping
from typing import Any

from django.http import QueryDict

from brokers.alerts.models import OnMissing, Rule
from brokers.alerts.rules.compiled_rule import is_alertable_metric
from brokers.alerts.text.rule_descriptions import describe_condition
from brokers.core.text.formats import format_display_name
from brokers.core.units.durations import format_rule_duration
from brokers.metrics.series.metrics import Kind
from dashboard.alerts.queries.thresholds import (
    KINDS,
    USUAL_SCALES,
    ThresholdUnit,
    get_default_metric,
    get_threshold_unit,
)
from dashboard.common.queues.selection_form import build_selection_values

# The form fields that are copied to the document unchanged.
PLAIN = ("name", "broker", "vhost", "note", "severity", "notify", "dead_letters")
ROUTING = ("notify_owners", "escalate_to", "mute_recurring")
USUAL = "_usual"
# The usual range consists of 10-minute averages, so shorter spikes exceed it all the time.
DEFAULT_FOR, USUAL_FOR = "5m", "10m"
_QUOTED = r'"(?:\\["\\t]|[^"\\\n])*"'
# A value ends with its line, or at the next `name=`. A URL has no spaces, but can have commas.
_LABEL = re.compile(
    rf"(?=\S)(?P<name>[^=\n]*)=?[ \t]*(?P<value>{_QUOTED}|\w+://\S*?(?=[,;]?(?:\s|\Z))|.*?)"
    r"(?:[,;]?\r?$|[,; \t]++(?=\w+ *=))",
    re.MULTILINE,
)


def clear_dependent_fields(params: QueryDict, changed: str) -> QueryDict:
    """Return the form data without what editing `changed` made obsolete, such as the threshold of another metric."""
    values = params.copy()
    if changed != "compare":
        outdated = ["threshold", "clear", "compare", "predict", "window", "is"]
    elif params.get("compare", "").endswith(USUAL):
        outdated = ["threshold", "clear", "predict", "window", *(["for"] if params.get("for") == DEFAULT_FOR else [])]
    else:
        outdated = ["threshold", "clear", "window"] if params.get("was_usual") else []
    for name in outdated:
        values.pop(name, None)
    return values


def get_comparison_choice(rule: Rule) -> str:
    return f"{'below' if rule.below is not None else 'above'}{USUAL if rule.usual else ''}"


def get_rule_threshold_unit(rule: Rule) -> ThresholdUnit:
    side = "below" if rule.below is not None else "above"
    return USUAL_SCALES[side] if rule.usual else get_threshold_unit(Kind(rule.kind), rule.measure)


def build_initial_values(rule: Rule) -> dict[str, Any]:
    scale = get_rule_threshold_unit(rule)
    threshold = rule.above if rule.above is not None else rule.below
    return {name: getattr(rule, name) for name in (*PLAIN, *ROUTING)} | {
        **build_selection_values(rule.selection),
        "window": rule.window_ms or None,
        "sum": rule.sum,
        "resolve_after": rule.resolve_after_ms,
        # A built-in rule that isn't saved yet gets the form's default.
        "on_missing": rule.on_missing if rule.pk or rule.on_missing != OnMissing.KEEP else "",
        "labels": format_labels(rule.labels),
        "escalate_after": rule.escalate_after_ms,
        "object_type": rule.kind,
        "measure": f"{rule.kind}.{rule.measure}",
        "compare": get_comparison_choice(rule),
        "threshold": "" if threshold is None else scale.format_for_input(threshold),
        "clear": "" if rule.clear is None else scale.format_for_input(rule.clear),
        "is": rule.states,
        "for": rule.for_ms,
        "predict": format_rule_duration(rule.predict_ms) if rule.predict_ms else "",
    }


def parse_metric(params: QueryDict) -> tuple[Kind, str]:
    """Return the object kind and the metric selected in the form's parameters."""
    kind, dot, name = params.get("measure", "").rpartition(".")
    try:
        subject = Kind(params.get("object_type") or (kind if dot else params.get("kind", "queue")))
    except ValueError:
        subject = Kind.QUEUE
    subject = subject if subject in KINDS else Kind.QUEUE
    return subject, name if is_alertable_metric(subject, name) else get_default_metric(subject)


def generate_rule_name(draft: Rule, stored: Rule | None) -> str:
    """Generate a name for an alert rule from its condition.

    If the name is taken, the rule's selection, vhost and broker are appended as needed to make it unique. A rule with
    the same scope doesn't count, so that saving twice is refused.
    """
    condition = describe_condition(draft)
    name = f"{condition[:1].upper()}{condition[1:]}"
    selection = draft.selection
    scope = (selection, draft.vhost, draft.broker)
    others = Rule.objects.exclude(pk=stored.pk if stored and stored.pk else 0).filter(name__startswith=name)
    taken = {other.name for other in others if (other.selection, other.vhost, other.broker) != scope}
    selected = "".join(selection.include) if selection.is_one_pattern else selection.describe(f"{draft.kind}s")
    parts = [format_display_name(part) for part in (selected, draft.vhost, draft.broker) if part] or ["all"]
    candidates = [name, *(f"{name} ({', '.join(parts[: count + 1])})" for count in range(len(parts)))]
    name = next((one for one in candidates if one not in taken), candidates[-1])
    return name if len(name) <= 200 else f"{name[:199]}…"


def format_labels(labels: Mapping[str, str]) -> str:
    """Return one label per line. A value is quoted if it could be read in another way."""
    return "\n".join(
        f"{name}={json.dumps(value, ensure_ascii=False) if re.search('[="]', value) else value}"
        for name, value in labels.items()
    )


def parse_labels(text: str) -> dict[str, str]:
    """Parse `name=value` pairs, separated by line breaks, commas or spaces. Raises ValueError."""
    labels: dict[str, str] = {}
    for pair in _LABEL.finditer(text):
        name, value = pair["name"].strip(), pair["value"].strip()
        if re.fullmatch(_QUOTED, value):
            value = json.loads(value, strict=False)
        if not (name and value):
            raise ValueError("Write one label per line, such as service=checkout.")
        if name in labels:
            raise ValueError(f"The label {name[:80]} is listed twice. Remove one.")
        labels[name] = value
    return labels
