"""The forms that name dashboards, add and rename panels, and apply files."""

from collections.abc import Mapping
from typing import Any

from django import forms

from brokers.alerts.files.rules_file import LARGEST, RulesFileError, decode_file
from brokers.alerts.rules.document_fields import validate_single_line
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import PROSE, Checkbox, Choice, Text
from dashboard.dashboards.files import parse_panel_chart, read_dashboards
from dashboard.dashboards.models import AREAS, NAME_LENGTH, ProblemFilter
from dashboard.dashboards.queries import Viewer


class _Title(Text):
    """One line of text that is also valid in a dashboards file."""

    default_error_messages = {"required": "Enter a name."}

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, max_length=NAME_LENGTH, attrs=PROSE, **kwargs)

    def validate(self, value: str) -> None:
        super().validate(value)
        try:
            validate_single_line(value)
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None


class NameForm(Form):
    name = _Title("Name", required=True)


class PanelTitleForm(Form):
    title = _Title("Panel title", "Leave it empty to name the panel after its content.")


class ProblemPanelForm(PanelTitleForm):
    """The problems that a panel lists."""

    area = Choice("Problems of", choices=[*(AREAS | {"all": "Everything"}).items()], required=True)

    def __init__(self, viewer: Viewer, data: Mapping[str, Any] | None, **kwargs: Any) -> None:
        super().__init__(data, **kwargs)
        self.has_teams = bool(viewer.team_names)
        self.fields["team"] = Choice("Team", choices=[("", "Any"), *viewer.team_names.items()])

    @property
    def problem_filter(self) -> ProblemFilter:
        team = self.cleaned_data["team"]
        return ProblemFilter(self.cleaned_data["area"], int(team) if team else None)


class AddPanelForm(PanelTitleForm):
    """A chart, and the existing or new dashboard to add it to."""

    dashboard = Choice("Dashboard")
    name = _Title("Dashboard name", "The dashboard is private until you share it.")

    def __init__(self, viewer: Viewer, query: str, data: Mapping[str, Any] | None, **kwargs: Any) -> None:
        super().__init__(data, **kwargs)
        self._viewer, self._query = viewer, query
        editable = sorted(filter(viewer.may_edit, viewer.list_saved()), key=lambda one: one.changed_at, reverse=True)
        choices = [(one.key, f"{one.name} (shared)" if one.shared else one.name) for one in editable]
        own = next((one.key for one in editable if viewer.owns(one)), "")
        self.fields["dashboard"] = Choice("Dashboard", choices=[("", "New dashboard"), *choices], initial=own)

    def clean(self) -> None:
        if self.cleaned_data.get("dashboard") == "" and not self.cleaned_data.get("name"):
            self.add_errors({"name": "Enter a name."})
        try:
            self.cleaned_data["chart"] = parse_panel_chart(self._viewer, self._query)
        except ValueError as error:
            self.add_error(None, str(error))


class FileForm(Form):
    """A dashboards file, uploaded or pasted. An upload replaces the text, so that errors can be fixed in place."""

    file = forms.FileField(label="File", required=False)
    text = Text("YAML", rows=10, strip=False)
    shared = Checkbox("Apply as shared dashboards", "Otherwise, they are your private dashboards.")

    def clean(self) -> None:
        text = self.cleaned_data.get("text", "")
        try:
            if upload := self.cleaned_data.get("file"):
                text = decode_file(upload.read(LARGEST + 1))
                self.data = {"text": text, "shared": self.cleaned_data["shared"]}
            self.cleaned_data["documents"] = read_dashboards(text.encode())
        except RulesFileError as error:
            raise forms.ValidationError(list(error.problems)) from None
        if not self.cleaned_data["documents"]:
            raise forms.ValidationError("There are no dashboards to apply. Choose a file, or paste its content.")
