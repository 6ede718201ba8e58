"""The states that the list of alert rules shows."""

from dashboard.accounts.rule_access import RuleAccess
from dashboard.alerts.queries.rule_list import build_rule_rows
from dashboard.alerts.queries.rule_recipients import RuleRecipients
from tests.support.builders import EVERYTHING


def list_rule_states(rules, now_ms):
    reader = RuleRecipients(RuleAccess.from_rights(EVERYTHING))
    return [row.word for row in build_rule_rows(reader, rules, now_ms)]
