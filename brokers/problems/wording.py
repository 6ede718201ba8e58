"""Builds a problem's title and detail text, and the name and URL of the affected object."""

import math
import re
from functools import partial

from django.urls import reverse

from brokers.alerts.models import AlertPhase
from brokers.alerts.text.effective_threshold import describe_effective_threshold
from brokers.alerts.text.rule_descriptions import describe_condition_with_duration, format_current_metric_value
from brokers.alerts.text.words import describe_missing, describe_selection, get_missing_title
from brokers.alerts.values.current_values import get_current_value, get_metric_name_to_display
from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url, build_exchange_url, build_queue_url
from brokers.core.text.wording import format_quantity
from brokers.detection.registry import get_detectors
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.optional_text import OptionalText
from brokers.problems.problem import THRESHOLD_METRICS, AlertReport, Problem, ProblemStatus
from brokers.status.broker_facts import BrokerFacts
from brokers.status.nodes import build_node_name_shortener

_BROKER_PAGES: dict[str, str] = {Code.PROBE_FAILED: "pages:flow_probe", Code.ADDED_TWICE: "pages:broker"}


def describe_problem(facts: BrokerFacts, problem: Problem, occurrence: Occurrence | None = None) -> tuple[str, str]:
    """Return a problem's title and detail text, taken from its most severe health check or alert."""
    alert = problem.alert
    if problem.is_unchecked and alert is None:
        return problem.title, "A check is failing or late, so Warren can’t confirm whether this problem is resolved."
    if problem.lacks_data:
        return problem.title, "Warren has no current data from the broker, so this problem may still be open."
    if alert and problem.finding is None:
        return get_missing_title(alert.rule, alert.missing) or problem.title, _describe_alert(facts, problem, alert)
    if problem.finding is None:
        return problem.title, occurrence.detail if occurrence else ""
    title, detail = describe_detection(facts, problem)
    if alert is None:
        return title, detail
    if problem.is_named_by_finding:
        detail += f" The rule “{alert.rule.name}” is firing."
    else:
        detail = detail if title.casefold() in problem.title.casefold() else f"{title}. {detail}"
        title = problem.title
    if alert.rule.measure in THRESHOLD_METRICS or alert.missing:
        detail += f" {_describe_alert(facts, problem, alert, known=f'{title} {detail}')}"
    return title, detail.strip()


def describe_detection(facts: BrokerFacts, problem: Problem) -> tuple[str, str]:
    """Return the title and detail text of what Warren detected, regardless of any alerts."""
    return describe_finding(facts.snapshot, problem.finding) if problem.finding else (problem.title, "")


def describe_finding(snapshot: LatestSnapshot | None, finding: Finding) -> tuple[str, str]:
    """Return a finding's title and detail text, including the text that its detector builds on demand."""
    detector = get_detectors().get(finding.detector)
    if snapshot is None or finding.slot is None or detector is None or detector.describe is None:
        return finding.title, finding.detail
    row = snapshot.table(Kind.QUEUE).find_row(finding.slot)
    if row is None:
        return finding.title, finding.detail
    describe = partial(detector.describe, finding, snapshot, row)
    title, detail = OptionalText.DESCRIPTION.build(snapshot.broker_id, describe, default=(finding.title, ""))
    parts = (detail, finding.detail) if finding.verdict else (finding.detail, detail)
    return title, " ".join(parts).strip()


def get_advice(problem: Problem) -> str:
    """Return what to do about the fault that Warren detected, or ""."""
    return problem.finding.advice if problem.finding else ""


def _describe_alert(facts: BrokerFacts, problem: Problem, alert: AlertReport, known: str = "") -> str:
    """Describe an alert's condition and value, unless the text `known` already has them."""
    rule = alert.rule
    condition = describe_condition_with_duration(rule)
    if alert.missing and alert.state != AlertPhase.RECOVERING:
        condition = describe_missing(rule, alert.slot, alert.missing)
    elif rule.sum:
        condition += f", across {describe_selection(rule)}"
    # "Above 20" is not part of "above 200" or "above 20.5".
    is_named = re.search(re.escape(condition.partition(" for ")[0]) + r"(?![.,]?\w)", known, re.IGNORECASE)
    parts = [] if is_named else [f"{condition[:1].upper()}{condition[1:]}."]
    if threshold := describe_effective_threshold(rule, facts.id, alert.slot, facts.at_ms or 0):
        parts.append(threshold)
    if rule.is_aggregated:
        value = math.nan if alert.aggregate is None else alert.aggregate
    else:
        value = get_current_value(facts.snapshot, Kind(rule.kind), alert.slot, get_metric_name_to_display(rule.measure))
    text = format_current_metric_value(rule, value) if facts.has_fresh_data and not math.isnan(value) else ""
    if text and f" {text} waiting" not in known:
        label = "Current average" if rule.window_ms else "Current value"
        parts.append(f"{format_quantity(value, 'message')} ready." if rule.states else f"{label}: {text}.")
    if problem.status is ProblemStatus.SUPPRESSED and alert.cause:
        parts.append(f"Caused by “{alert.cause}”, which was sent instead.")
    return " ".join(parts)


def get_problem_object_name(facts: BrokerFacts, problem: Problem) -> str:
    fault = problem.fault
    if fault.kind == Kind.NODE:
        return build_node_name_shortener([fault.name, *(node.name for node in facts.nodes)])(fault.name)
    if fault.kind == Kind.BROKER:
        return problem.broker.name
    if fault.kind == Kind.EXCHANGE and not fault.name:
        return "(default exchange)"
    return formats.format_display_name(problem.subject)


def get_problem_object_url(problem: Problem, *, sees_nodes: bool = True) -> str:
    broker_id, kind, vhost, name, _ = problem.fault
    match kind:
        case "queue" if problem.fault.is_failure_group:
            return build_dead_letters_url(broker_id, vhost, name)
        case "queue":
            is_dead_letters = problem.failed_health_check is Code.DEAD_LETTERS_GROW or any(
                alert.rule.dead_letters for alert in problem.alerts
            )
            return (build_dead_letters_url if is_dead_letters else build_queue_url)(broker_id, vhost, name)
        case "exchange":
            return build_exchange_url(broker_id, vhost, name)
        case "vhost":
            return reverse("pages:broker", args=[broker_id], query={"vhost": vhost})
        case "node":
            return reverse("pages:node", args=[broker_id], query={"name": name})
        case "policy":
            return reverse("pages:policy", args=[broker_id], query={"vhost": vhost, "name": name})
        case "shovel" | "federation_link":
            return reverse("pages:broker_shovels", args=[broker_id], query={"vhost": vhost})
        case "client":
            return reverse("pages:broker_connections", args=[broker_id], query={"vhost": vhost, "client": name})
        case "user":
            return reverse("pages:access_user", args=[broker_id], query={"name": name})
    return reverse(
        _BROKER_PAGES.get(problem.fault.code, "pages:cluster") if sees_nodes else "pages:broker", args=[broker_id]
    )
