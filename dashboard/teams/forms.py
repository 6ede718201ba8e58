"""Forms for editing a team, its members and its queue patterns, and for assigning a queue to a team."""

from collections.abc import Iterable
from typing import Any

import pydantic
from django import forms
from django.http import QueryDict

from brokers.alerts.files.rules_file import get_field_errors
from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS
from brokers.teams.document import (
    PatternDocument,
    TeamDocument,
    validate_runbook_url,
)
from brokers.teams.models import URL_LENGTH, QueueProfile, Team
from dashboard.accounts.models import User
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

_URL: dict[str, Any] = {"example": "https://wiki.example.org/runbook", "attrs": {"inputmode": "url"}}


class TeamForm(Form):
    """A team's name, runbook and channels, which are in `document` after validation."""

    name = fields.Text("Name", attrs={"maxlength": 100, **fields.PROSE})
    runbook = fields.Text("Runbook URL", **_URL)
    notify = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)
    escalate_to = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)
    escalate_after = fields.Minutes("Escalate after", default_ms=DEFAULT_ESCALATE_AFTER_MS)

    def __init__(self, data: QueryDict | None, team: Team | None = None) -> None:
        super().__init__(data)
        if team is not None:
            self.initial = {name: getattr(team, name) for name in ("name", "runbook", "notify", "escalate_to")}
            self.initial["escalate_after"] = team.escalate_after_ms

    def clean(self) -> None:
        """Build the team's settings and validate them as the API does."""
        if self.errors:
            return
        values = self.cleaned_data | {"escalate_after": self.cleaned_data["escalate_after"] / 1000}
        try:
            self.document = TeamDocument.model_validate(values)
        except pydantic.ValidationError as error:
            self.add_errors(get_field_errors(error))


class PatternForm(SelectionForm):
    """Assigns a selection of queues to a team. After validation, the result is in `pattern`."""

    vhost = fields.Name("Vhost", example="All vhosts")
    broker = fields.Name("Broker", example="All brokers")

    def clean(self) -> None:
        """Build the pattern from the form's values, and validate it in the same way as the API does."""
        if self.errors:
            return
        try:
            self.pattern = PatternDocument.model_validate(self.cleaned_data | self.selection.to_fields("name"))
        except pydantic.ValidationError as error:
            errors = get_field_errors(error)
            self.add_errors({"include" if name in {"", "name"} else name: text for name, text in errors.items()})


class MemberForm(Form):
    def __init__(self, data: QueryDict | None, team: Team) -> None:
        super().__init__(data)
        users = User.objects.filter(is_active=True).exclude(teams=team).order_by("username")
        self.usernames = list(users.values_list("username", flat=True))
        hint = "Team membership doesn’t grant access to brokers or queues."
        self.fields["username"] = fields.Choice(
            "Member", hint, choices={name: name for name in self.usernames}, required=True
        )


class QueueProfileForm(Form):
    description = fields.Text("Description", max_length=500, attrs=fields.PROSE)
    runbook = fields.Text("Runbook URL", "Leave blank to use the team’s runbook.", max_length=URL_LENGTH, **_URL)

    def __init__(
        self, data: QueryDict | None, teams: Iterable[Team], profile: QueueProfile | None, automatic: Team | None
    ) -> None:
        super().__init__(data)
        self.teams = {str(team.pk): team for team in teams}
        choices = {"": f"Automatic ({automatic.name if automatic else 'no owner'})"}
        self.fields["team"] = fields.Choice(
            "Owner",
            choices=choices | {key: team.name for key, team in self.teams.items()},
        )
        self.order_fields(["team"])
        if profile is not None:
            self.initial = {name: profile.serializable_value(name) for name in self.fields}

    def clean_team(self) -> Team | None:
        """Return the selected team, or None if the queue's team should be determined by name patterns."""
        return self.teams.get(self.cleaned_data["team"])

    def clean_runbook(self) -> str:
        try:
            return validate_runbook_url(self.cleaned_data["runbook"])
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None
