"""The forms for acknowledging and silencing a problem."""

from collections.abc import Mapping, Sequence
from typing import Any

from brokers.core.severity import Severity
from brokers.findings.silences.periods import SilenceError
from brokers.problems.problem import Problem
from dashboard.accounts.audit import Actor
from dashboard.alerts.forms.silence_period import CUSTOM, FOR_A_TIME, UNTIL_WORSE, WEEKLY, SilencePeriodForm
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form
from dashboard.problems.actions import problems as acting

# In minutes. A recommendation lasts longer than an incident.
_LONG_DURATIONS = {"1440": "1 d", "10080": "7 d", "43200": "30 d", "129600": "90 d", CUSTOM: "Custom"}


class AcknowledgeForm(Form):
    """`severity` and `until` describe what the user saw, so that a worse or later problem isn't acknowledged."""

    comment = fields.Text("Comment", max_length=2000, attrs={"autofocus": True})
    severity = fields.Choice(choices=[("", ""), *((severity.value, severity.value) for severity in Severity)])
    until = fields.WholeNumber()


class SilenceProblemForm(SilencePeriodForm):
    """Silences a problem, or its whole object, vhost or broker. `ExpectForm` handles "Until it gets worse"."""

    scope = fields.Choice(choices=acting.SilenceScope.choices, required=True, initial=acting.SilenceScope.PROBLEM.value)

    def __init__(self, problems: Sequence[Problem], data: Mapping[str, Any] | None, *, can_get_worse: bool) -> None:
        super().__init__(data)
        self.problems = problems
        self.fields["reason"].widget.attrs["autofocus"] = True
        periods = {FOR_A_TIME: "For a time"}
        if problems[0].failed_health_check or not problems[0].is_recommendation:
            periods[WEEKLY] = "Every week"
        else:
            self.fields["minutes"] = fields.Choice(choices=_LONG_DURATIONS, initial="43200")
        if can_get_worse:
            periods[UNTIL_WORSE] = "Until it gets worse"
        self.fields["period"] = fields.Choice(choices=periods, initial=FOR_A_TIME)

    def save(self, actor: Actor) -> bool:
        """Create the silence, and return whether that succeeded. On failure, the errors are added to the form."""
        scope = acting.SilenceScope(self.cleaned_data["scope"])
        reason = self.cleaned_data["reason"]
        try:
            acting.silence_problems(actor, self.problems, scope, self.ends_ms, reason, weekly=self.weekly)
        except SilenceError as error:
            self.add_errors(error.problems)
        return not self.errors
