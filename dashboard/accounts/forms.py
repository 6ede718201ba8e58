"""What people type: sign-in, passwords, tokens, people and their grants. Errors are sentences."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, ClassVar

from django import forms
from django.contrib.auth import authenticate
from django.contrib.auth.forms import AuthenticationForm, PasswordChangeForm
from django.contrib.auth.validators import UnicodeUsernameValidator
from django.core.exceptions import ValidationError
from django.core.validators import MaxLengthValidator
from django.http import HttpRequest
from django.utils import timezone

from brokers.registry.models import Broker
from dashboard.accounts.models import ApiToken, Power, Role, User
from dashboard.accounts.rights import Rights

TOKENS_MOST = 50
USERNAME_MOST = 150


class SignInForm(AuthenticationForm):
    """Name and password."""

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
        # PostgreSQL can't note a failed try with a name longer than a column.
        too_long = MaxLengthValidator(USERNAME_MOST, message=self.error_messages["invalid_login"])
        self.fields["username"].validators.append(too_long)


class PasswordForm(PasswordChangeForm):
    """The present password and the new one, twice. Wrong present passwords count against the sign-in's limit."""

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
        """Check the present password through the throttled door."""
        old: str = self.cleaned_data["old_password"]
        if authenticate(self.request, username=self.user.get_username(), password=old) is None:
            raise ValidationError(self.error_messages["password_incorrect"], code="password_incorrect")
        return old

    def clean(self) -> dict[str, Any] | None:
        """Refuse the old password as the new one."""
        cleaned = super().clean()
        old, new = self.cleaned_data.get("old_password"), self.cleaned_data.get("new_password1")
        if old and old == new:
            self.add_error("new_password1", self.error_messages["same"])
        return cleaned


# Django's class takes no type argument when it runs.
if TYPE_CHECKING:
    _Choice = forms.ModelChoiceField[Broker]
else:
    _Choice = forms.ModelChoiceField


class BrokerChoice(_Choice):
    """A broker by its name; none stands for all of them."""

    def label_from_instance(self, obj: Any) -> str:
        """Return the broker's name."""
        return str(obj.name)


class TokenForm(forms.Form):
    """A token's name, how long it is good for, and what it may do of what its person may."""

    LIFETIMES = [("30", "30 days"), ("90", "90 days"), ("365", "1 year"), ("0", "Never")]
    ROLES = [
        (Role.ADMINISTRATOR.value, "Same as yours"),
        (Role.OPERATOR.value, "Up to operator"),
        (Role.VIEWER.value, "Read-only"),
    ]

    name = forms.CharField(label="Name", max_length=80, error_messages={"required": "Enter a name for the token."})
    lifetime = forms.ChoiceField(label="Expires after", choices=LIFETIMES, initial="90")
    # Not required: a script that sends the form of earlier versions gets what it got.
    role = forms.ChoiceField(label="Permissions", choices=ROLES, initial=Role.ADMINISTRATOR.value, required=False)
    broker = BrokerChoice(
        Broker.objects.none(),
        label="Brokers",
        required=False,
        empty_label="All brokers",
        error_messages={"invalid_choice": "This broker no longer exists. Choose another one."},
    )
    assistants_act = forms.BooleanField(
        label="Allow actions by AI assistants",
        help_text=(
            "Assistants can replay and purge messages with your permissions. An assistant must show a preview before "
            "each action."
        ),
        required=False,
    )

    def __init__(self, user: User, rights: Rights, data: Any = None) -> None:
        self.user = user
        super().__init__(data)
        rows = Broker.objects.only("id", "name").order_by("name")
        visible_ids = rights.broker_ids_seen(rows.values_list("id", flat=True))
        self.fields["broker"].queryset = rows.filter(pk__in=visible_ids)  # type: ignore[attr-defined]

    def clean_role(self) -> Role:
        """Return the most that the token may do."""
        return Role(self.cleaned_data["role"] or Role.ADMINISTRATOR)

    def clean(self) -> dict[str, Any] | None:
        """Bound how many tokens one person has."""
        if ApiToken.objects.filter(user=self.user).count() >= TOKENS_MOST:
            raise ValidationError(f"You can have up to {TOKENS_MOST} tokens. Revoke one first.")
        return super().clean()

    def expires(self) -> datetime | None:
        """Return the moment chosen, or None for *until revoked*."""
        days = int(self.cleaned_data["lifetime"])
        return timezone.now() + timedelta(days=days) if days else None


class PowersForm(forms.Form):
    """What an operator may do with messages and clients."""

    MEANINGS: ClassVar[dict[Power, str]] = {
        Power.LOOK: "Read, search and export message bodies and headers.",
        Power.REPLAY: "Replay, move and publish messages.",
        Power.PURGE: "Purge queues and delete dead-lettered messages.",
        Power.CLOSE: "Close client connections. Closing a connection requeues its unacked messages.",
    }

    may = forms.MultipleChoiceField(choices=Power.choices, required=False, widget=forms.CheckboxSelectMultiple)

    @property
    def switches(self) -> list[dict[str, Any]]:
        """Each power with its label, its meaning, and whether it is on."""
        on = self["may"].value() or ()
        return [
            {"value": power.value, "label": power.label, "meaning": self.MEANINGS[power], "on": power.value in on}
            for power in Power
        ]

    @property
    def powers(self) -> frozenset[Power]:
        """The powers that are on in a valid form."""
        return frozenset(map(Power, self.cleaned_data["may"]))


class GrantForm(PowersForm):
    """A role on a scope."""

    role = forms.ChoiceField(choices=Role.choices, initial=Role.VIEWER.value)
    broker = BrokerChoice(
        Broker.objects.only("id", "name"),
        required=False,
        empty_label="All brokers",
        error_messages={"invalid_choice": "This broker no longer exists. Choose another one."},
    )
    vhost_pattern = forms.CharField(
        label="Vhost pattern",
        help_text="Leave blank for the whole broker. The pattern is case-sensitive and must match the whole name. "
        "Wildcards: “*” matches any text, “?” matches one character, and “[ab]” matches a or b. To match an "
        "opening bracket, enter “[[]”.",
        max_length=255,
        required=False,
        strip=False,
        widget=forms.TextInput({"class": "mono"}),
    )

    def clean(self) -> dict[str, Any] | None:
        """Refuse a pattern without a broker, and viewers with powers over messages."""
        cleaned = super().clean()
        if self.cleaned_data.get("vhost_pattern") and self.cleaned_data.get("broker") is None:
            self.add_error("vhost_pattern", "Choose a broker, or leave the vhost pattern blank.")
        if self.cleaned_data.get("may") and self.cleaned_data.get("role") == Role.VIEWER:
            self.add_error("may", "Viewers can't have these permissions. Clear them or choose the operator role.")
        return cleaned

    @property
    def scope(self) -> tuple[Role, Broker | None, str, frozenset[Power]]:
        """Role, broker (None: all), vhost pattern and powers of a valid form."""
        data = self.cleaned_data
        return Role(data["role"]), data["broker"], data["vhost_pattern"], self.powers


class PersonForm(GrantForm):
    """A new person and their first grant."""

    username = forms.CharField(
        label="Username",
        help_text="Alphanumeric characters and @ . + - _",
        widget=forms.TextInput({"autofocus": True}),
        max_length=USERNAME_MOST,
        validators=[UnicodeUsernameValidator(message="Use only alphanumeric characters and @ . + - _")],
        error_messages={"required": "Enter a username."},
    )
    field_order = ["username", "role", "broker", "vhost_pattern", "may"]

    def clean_username(self) -> str:
        """Refuse a name that is taken, by letters of any case, since people tell names apart by eye."""
        username: str = User.normalize_username(self.cleaned_data["username"])
        if User.objects.filter(username__iexact=username).exists():
            raise ValidationError(f"A member named {username} already exists.")
        return username
