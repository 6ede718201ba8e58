"""The forms for acknowledging and silencing a problem."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from brokers.alerts.silences import SilenceError
from brokers.core import clock
from brokers.core.severity import Severity
from brokers.problems.incidents.problem import Problem
from dashboard.accounts.audit import Actor
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.problems.actions import problems as acting

CUSTOM = "custom"
# Durations in minutes. Advice and permission findings last longer than incidents.
_SHORT = (("30", "30 min"), ("60", "1 h"), ("240", "4 h"), ("1440", "1 d"))
_LONG = (("1440", "1 d"), ("10080", "7 d"), ("43200", "30 d"), ("129600", "90 d"))


class AcknowledgeForm(Form):
    """The form for acknowledging a problem.

    The fields `severity` and `until` describe the problem as the user saw it. They keep the acknowledgment from
    covering a problem that has since become worse or recurred.
    """

    comment = fields.Text("Comment", max_length=2000, attrs={"autofocus": True})
    severity = fields.Choice(choices=[("", ""), *((severity.value, severity.value) for severity in Severity)])
    until = fields.WholeNumber()


class SilenceProblemForm(Form):
    """The form for silencing a problem.

    The user can widen the silence to cover the whole object, vhost or broker that has the problem.
    """

    scope = fields.Choice(choices=acting.SilenceScope.choices, required=True, initial=acting.SilenceScope.PROBLEM.value)
    ends = fields.DateTime("End", latest=True)
    reason = fields.Text("Reason", attrs={"maxlength": 2000, "autofocus": True})

    def __init__(self, problems: Sequence[Problem], data: Mapping[str, Any] | None = None) -> None:
        super().__init__(data)
        self.problems = problems
        is_incident = problems[0].failed_health_check or not problems[0].is_recommendation
        self.durations = (*(_SHORT if is_incident else _LONG), (CUSTOM, "Custom"))
        initial = "60" if is_incident else "43200"
        self.fields["minutes"] = fields.Choice("Duration", choices=self.durations, required=True, initial=initial)

    def clean(self) -> None:
        """Require an end time if the user selected a custom duration."""
        if self.cleaned_data.get("minutes") == CUSTOM and self.cleaned_data.get("ends") is None:
            self.add_errors({"ends": "Enter a date and time."})

    def save(self, actor: Actor) -> int | None:
        """Create the silence and return its end time. On failure, add form errors and return None."""
        data = self.cleaned_data
        ends_ms: int = data["ends"] if data["minutes"] == CUSTOM else clock.now_ms() + int(data["minutes"]) * 60_000
        try:
            acting.silence_problems(actor, self.problems, acting.SilenceScope(data["scope"]), ends_ms, data["reason"])
        except SilenceError as error:
            self.add_errors(error.problems)
            return None
        return ends_ms
