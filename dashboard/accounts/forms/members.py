"""Forms for signing in and for managing passwords, API tokens, members and grants."""

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar

from django import forms
from django.contrib.auth import authenticate
from django.contrib.auth.forms import AuthenticationForm, PasswordChangeForm, SetPasswordForm
from django.core.exceptions import ValidationError
from django.core.validators import MaxLengthValidator
from django.db.models import Q
from django.http import HttpRequest

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.grant_labels import describe_invalid_team_limit
from dashboard.accounts.members import USERNAME_MAX_LENGTH, clean_username
from dashboard.accounts.models import ApiToken, Permission, Role, User
from dashboard.accounts.rights import Rights
from dashboard.accounts.tokens import MAX_PER_MEMBER


class SignInForm(AuthenticationForm):
    error_messages = {
        "invalid_login": "Incorrect username or password.",
        "inactive": "Incorrect username or password.",
    }

    def __init__(self, request: HttpRequest | None = None, *args: Any, **kwargs: Any) -> None:
        super().__init__(request, *args, **kwargs)
        for name, field in self.fields.items():
            field.error_messages["required"] = f"Enter your {name}."
        self.fields["username"].label = "Username"
        if self["username"].value():
            self.fields["username"].widget.attrs["autofocus"] = False
            self.fields["password"].widget.attrs["autofocus"] = True
        # PostgreSQL can't record a failed attempt if the username is longer than the column.
        too_long = MaxLengthValidator(USERNAME_MAX_LENGTH, message=self.error_messages["invalid_login"])
        self.fields["username"].validators.append(too_long)


class PasswordForm(PasswordChangeForm):
    """The form for changing a password. A wrong current password counts as a failed sign-in."""

    error_messages = {
        **PasswordChangeForm.error_messages,
        "password_incorrect": "This is not your current password.",
        "password_mismatch": "The new passwords do not match.",
        "same": "This is your current password. Choose another one.",
    }

    def __init__(self, user: User, request: HttpRequest, data: Any = None) -> None:
        self.request = request
        super().__init__(user, data)
        labels = {"old_password": "Current password", "new_password2": "Confirm new password"}
        for name, field in self.fields.items():
            field.label, field.help_text = labels.get(name, field.label), ""

    def clean_old_password(self) -> str:
        """Check the current password with `authenticate`, so that attempts are throttled."""
        old: str = self.cleaned_data["old_password"]
        if authenticate(self.request, username=self.user.get_username(), password=old) is None:
            raise ValidationError(self.error_messages["password_incorrect"], code="password_incorrect")
        return old

    def clean(self) -> dict[str, Any] | None:
        cleaned = super().clean()
        old, new = self.cleaned_data.get("old_password"), self.cleaned_data.get("new_password1")
        if old and old == new:
            self.add_error("new_password1", self.error_messages["same"])
        return cleaned


class InvitationForm(SetPasswordForm):  # type: ignore[type-arg] # generic only in the stubs
    error_messages = {"password_mismatch": "The passwords do not match."}

    def __init__(self, user: User, data: Any = None) -> None:
        super().__init__(user, data)
        first, second = self.fields["new_password1"], self.fields["new_password2"]
        first.label, first.help_text = "Password", "Use at least 10 characters."
        second.label, second.help_text = "Confirm password", ""


# Django's class is generic only in the type stubs.
if TYPE_CHECKING:
    _Choice = forms.ModelChoiceField[Broker]
else:
    _Choice = forms.ModelChoiceField


class BrokerChoiceField(_Choice):
    """A field for selecting a broker by name. An empty selection means all brokers."""

    def label_from_instance(self, obj: Any) -> str:
        return str(obj.name)


def _build_team_field() -> forms.Field:
    return forms.ModelChoiceField(
        Team.objects.order_by("name"),
        label="Queues",
        help_text="With a team, only that team’s queues can be read and changed. Metrics stay visible.",
        required=False,
        empty_label="All queues",
        error_messages={"invalid_choice": "This team no longer exists. Choose another one."},
    )


class TokenForm(forms.Form):
    LIFETIMES = [("30", "30 days"), ("90", "90 days"), ("365", "1 year"), ("0", "Never")]
    ROLES = [
        (Role.ADMINISTRATOR.value, "Same as yours"),
        (Role.OPERATOR.value, "Up to operator"),
        (Role.VIEWER.value, "Read-only"),
    ]

    name = forms.CharField(label="Name", max_length=80, error_messages={"required": "Enter a name for the token."})
    lifetime = forms.ChoiceField(label="Expires after", choices=LIFETIMES, initial="90")
    role = forms.ChoiceField(label="Permissions", choices=ROLES, initial=Role.ADMINISTRATOR.value)
    broker = BrokerChoiceField(
        Broker.objects.none(),
        label="Brokers",
        required=False,
        empty_label="All brokers",
        error_messages={"invalid_choice": "This broker no longer exists. Choose another one."},
    )
    team = _build_team_field()
    assistants_act = forms.BooleanField(
        label="Allow actions by AI assistants",
        help_text=(
            "An AI assistant that has this token can replay and purge messages as you. An AI assistant must "
            "preview each action before running it."
        ),
        required=False,
    )
    allow_message_loss = forms.BooleanField(
        label="Allow message loss through the gateway",
        help_text=(
            "Tools such as rabbitmqadmin can publish to full queues, set policies that delete messages, and remove "
            "dead-letter routes. Otherwise, Warren refuses these requests."
        ),
        required=False,
    )

    def __init__(self, user: User, rights: Rights, data: Any = None) -> None:
        self.user = user
        super().__init__(data)
        rows = Broker.objects.only("id", "name").order_by("name")
        visible_ids = rights.filter_visible_broker_ids(rows.values_list("id", flat=True))
        self.fields["broker"].queryset = rows.filter(pk__in=visible_ids)  # type: ignore[attr-defined]
        if not rights.has_role(Role.VIEWER):
            own = Team.objects.filter(Q(members=user) | Q(grants__user=user)).distinct().order_by("name")
            self.fields["team"].queryset = own  # type: ignore[attr-defined]

    def clean_role(self) -> Role:
        return Role(self.cleaned_data["role"])

    def clean(self) -> dict[str, Any] | None:
        if ApiToken.objects.filter(user=self.user).count() >= MAX_PER_MEMBER:
            raise ValidationError(f"You can have up to {MAX_PER_MEMBER} tokens. Revoke one first.")
        return super().clean()

    def get_expiry(self) -> datetime | None:
        """Return the time at which the token expires, or None if it never does."""
        days = int(self.cleaned_data["lifetime"])
        return clock.now() + timedelta(days=days) if days else None


class PermissionsForm(forms.Form):
    MEANINGS: ClassVar[dict[Permission, str]] = {
        Permission.PEEK: "The member can read, search and export message bodies and headers.",
        Permission.REPLAY: "The member can replay, move, archive and publish messages.",
        Permission.PURGE: "The member can purge queues and delete dead-lettered messages.",
        Permission.CLOSE: (
            "The member can close client connections. Closing a connection requeues its unacked messages."
        ),
        Permission.REVEAL: (
            "The member can reveal masked values, but must enter a reason. The member also needs permission to peek "
            "at messages."
        ),
    }

    may = forms.MultipleChoiceField(choices=Permission.choices, required=False, widget=forms.CheckboxSelectMultiple)

    @property
    def permission_checkboxes(self) -> list[dict[str, Any]]:
        on = self["may"].value() or ()
        return [
            {
                "value": permission.value,
                "label": permission.label,
                "meaning": self.MEANINGS[permission],
                "on": permission.value in on,
            }
            for permission in Permission
        ]

    @property
    def selected_permissions(self) -> frozenset[Permission]:
        """The selected permissions. The form must be valid."""
        return frozenset(map(Permission, self.cleaned_data["may"]))


class GrantForm(PermissionsForm):
    """The form for granting a role on all brokers, one broker, or some of its vhosts."""

    role = forms.ChoiceField(choices=Role.choices, initial=Role.VIEWER.value)
    broker = BrokerChoiceField(
        Broker.objects.only("id", "name"),
        required=False,
        empty_label="All brokers",
        error_messages={"invalid_choice": "This broker no longer exists. Choose another one."},
    )
    vhost_pattern = forms.CharField(
        label="Vhost pattern",
        help_text="Leave blank for the whole broker. Use “*” as a wildcard, as in “tenant-*”. Patterns are "
        "case-sensitive.",
        max_length=255,
        required=False,
        strip=False,
        widget=forms.TextInput({"class": "mono"}),
    )
    team = _build_team_field()

    def clean(self) -> dict[str, Any] | None:
        cleaned = super().clean()
        if self.cleaned_data.get("vhost_pattern") and self.cleaned_data.get("broker") is None:
            self.add_error("vhost_pattern", "Choose a broker, or leave the vhost pattern blank.")
        if self.cleaned_data.get("may") and self.cleaned_data.get("role") == Role.VIEWER:
            self.add_error("may", "Viewers can't have these permissions. Clear them or choose the operator role.")
        error = describe_invalid_team_limit(self.cleaned_data.get("role"), self.cleaned_data.get("may", ()))
        if error and self.cleaned_data.get("team"):
            self.add_error("team", error)
        return cleaned

    @property
    def scope(self) -> tuple[Role, Broker | None, str, frozenset[Permission], Team | None]:
        """The role, broker (None for all), vhost pattern, permissions and team. The form must be valid."""
        data = self.cleaned_data
        return Role(data["role"]), data["broker"], data["vhost_pattern"], self.selected_permissions, data["team"]


class ServiceTokenForm(TokenForm):
    def __init__(self, user: User, rights: Rights, data: Any = None) -> None:
        super().__init__(user, rights, data)
        self.fields["role"].choices = [(Role.ADMINISTRATOR.value, "Same as the account"), *self.ROLES[1:]]  # type: ignore[attr-defined]
        self.fields["assistants_act"].help_text = "Assistants can replay and purge messages if this account can."


class NewMemberForm(GrantForm):
    CREDENTIALS = [
        ("invitation", "Invitation link"),
        ("password", "Temporary password"),
        ("service", "API tokens only (service account)"),
    ]

    username = forms.CharField(
        label="Username",
        help_text="Alphanumeric characters and @ . + - _",
        widget=forms.TextInput({"autofocus": True}),
        max_length=USERNAME_MAX_LENGTH,
        error_messages={"required": "Enter a username."},
    )
    credential = forms.ChoiceField(label="Sign-in method", choices=CREDENTIALS, initial="invitation")
    field_order = ["username", "credential", "role", "broker", "vhost_pattern", "team", "may"]

    def clean_username(self) -> str:
        return clean_username(self.cleaned_data["username"])
