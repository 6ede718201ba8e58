"""Forms for mapping single sign-on groups to roles and teams, and for previewing the result."""

from typing import Any

from django import forms

from brokers.teams.models import Team
from dashboard.accounts.forms.members import GrantForm
from dashboard.accounts.sso import mappings
from dashboard.accounts.sso.claims import clean_group_names, is_storable_claim
from dashboard.accounts.sso.models import MAX_LENGTH, GroupMapping, Identity
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Text


class _GroupForm(forms.Form):
    group = forms.CharField(
        label="Group",
        help_text="Enter the group's name or ID exactly as the identity provider sends it.",
        max_length=MAX_LENGTH,
        widget=forms.TextInput({"class": "mono", "autofocus": True, "list": "known-groups"}),
        error_messages={"required": "Enter a group."},
    )

    def clean_group(self) -> str:
        group: str = self.cleaned_data["group"]
        if not is_storable_claim(group):
            raise forms.ValidationError("A group name can't contain control characters.")
        return group


class RoleMappingForm(_GroupForm, GrantForm):
    def build_mapping(self) -> GroupMapping:
        """Return an unsaved mapping from the entered group to the selected role."""
        return mappings.build_role_mapping(self.cleaned_data["group"], *self.scope)


class TeamMappingForm(_GroupForm):
    team = forms.ModelChoiceField(
        Team.objects.order_by("name"),
        empty_label=None,
        error_messages={"required": "Choose a team.", "invalid_choice": "This team no longer exists."},
    )

    def build_mapping(self) -> GroupMapping:
        """Return an unsaved mapping from the entered group to the selected team."""
        return GroupMapping(group=self.cleaned_data["group"], team=self.cleaned_data["team"])


class PreviewForm(Form):
    """Previews the roles and teams that an existing member, a list of groups, or both would get."""

    member = Text(label="Member", required=False, max_length=150)
    groups = Text(label="Groups", required=False, rows=3, mono=True, help_text="Enter one group per line.")

    def clean_member(self) -> Identity | None:
        """Return the single sign-on identity of the user whose name was entered, or None if the field is blank."""
        name = self.cleaned_data["member"]
        identity = Identity.objects.select_related("user").filter(user__username__iexact=name).first()
        if name and identity is None:
            raise forms.ValidationError("No member with this name uses single sign-on. Enter their groups instead.")
        return identity

    def clean(self) -> dict[str, Any] | None:
        if not self.errors and not self.cleaned_data["member"] and not self.cleaned_data["groups"]:
            self.add_error("groups", "Enter a member or at least one group.")
        return super().clean()

    def get_member_and_entered_groups(self) -> tuple[str, ...]:
        """Return the selected user's single sign-on groups, plus the groups that were entered in the form."""
        identity = self.cleaned_data["member"]
        entered = [line.strip() for line in self.cleaned_data["groups"].splitlines()]
        return clean_group_names([*(identity.groups if identity else ()), *entered])
