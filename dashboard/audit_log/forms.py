"""The filters of the audit log page."""

from collections.abc import Mapping

from brokers.core.nul_characters import remove_nul_characters
from dashboard.audit_log.queries import search as audit_queries
from dashboard.audit_log.queries.labels import get_action_label
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Choice, OpenChoice, Text
from dashboard.core.time_range.period import Period


class AuditFilterForm(Form):
    who = OpenChoice("Member")
    action = OpenChoice("Action")
    object = Text("Object", example="Name contains", max_length=255)
    broker = OpenChoice("Broker")
    outcome = Choice("Outcome", choices=[("", "All outcomes"), *audit_queries.OUTCOMES.items()])

    def __init__(self, query: Mapping[str, str], choices: audit_queries.Choices) -> None:
        super().__init__({name: remove_nul_characters(value) for name, value in query.items()})
        for name, empty_label, values, label in (
            ("who", "All members", choices.people, str),
            ("action", "All actions", choices.actions, get_action_label),
            ("broker", "All brokers", choices.brokers, str),
        ):
            offered = sorted({*values, self.data.get(name, "")} - {""}, key=label)
            self.fields[name].widget.choices = [("", empty_label), *((value, label(value)) for value in offered)]

    def to_filter(self, period: Period) -> audit_queries.Filter:
        """Build an audit log filter from the form's values, ignoring any that are invalid."""
        self.is_valid()
        values = self.cleaned_data
        return audit_queries.Filter(
            who=values.get("who", ""),
            broker=values.get("broker", ""),
            action=values.get("action", ""),
            subject=values.get("object", ""),
            outcome=values.get("outcome", ""),
            start_ms=period.start_ms,
            end_ms=period.end_ms,
        )
