"""Identifies the problem that an alert is about."""

from brokers.alerts.models import Alert, Rule
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.findings.faults import ProblemIdentity, get_problem_code_for_alert_rule


def get_problem_code_for_rule(rule: Rule, slot: int) -> str:
    if slot == RULE_SLOT:
        # Only the rule knows which objects this is about.
        return f"rule.{rule.pk}"
    return get_problem_code_for_alert_rule(rule.kind, rule.measure, "above" if rule.below is None else "below")


def build_problem_identity(broker_id: int, kind: str, vhost: str, name: str, code: str) -> ProblemIdentity:
    return ProblemIdentity(broker_id, kind, name if kind == "vhost" else vhost, "" if kind == "broker" else name, code)


def get_problem_identity_for_alert(alert: Alert) -> ProblemIdentity:
    """The alert's rule must already be loaded."""
    code = get_problem_code_for_rule(alert.rule, alert.slot)
    return build_problem_identity(alert.broker_id, alert.kind, alert.vhost, alert.object, code)
