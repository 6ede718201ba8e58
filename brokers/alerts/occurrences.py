"""Identifies the problem that an alert is about."""

from brokers.alerts.models import Alert, Rule
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.findings.faults import ProblemIdentity, get_problem_code_for_alert_rule


def get_problem_code_for_rule(rule: Rule, slot: int) -> str:
    """Return the code for the type of problem that a rule detects on an object."""
    if slot == RULE_SLOT:
        # Only the rule knows which objects this is about.
        return f"rule.{rule.pk}"
    return get_problem_code_for_alert_rule(rule.kind, rule.measure, "above" if rule.below is None else "below")


def build_problem_identity(broker_id: int, kind: str, vhost: str, name: str, code: str) -> ProblemIdentity:
    """Identify a problem by the affected object and the problem type (`code`)."""
    return ProblemIdentity(broker_id, kind, name if kind == "vhost" else vhost, "" if kind == "broker" else name, code)


def get_problem_identity_for_alert(alert: Alert) -> ProblemIdentity:
    """Return the affected object and the type of problem that an alert is about.

    The alert's rule must already be loaded.
    """
    code = get_problem_code_for_rule(alert.rule, alert.slot)
    return build_problem_identity(alert.broker_id, alert.kind, alert.vhost, alert.object, code)
