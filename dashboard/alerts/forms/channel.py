"""The form for a notification channel. Its fields depend on the channel's type, and are validated on save."""

from contextlib import suppress
from itertools import chain, count
from typing import Any

from django import forms
from django.http import QueryDict

from brokers.alerts.models import Channel, WeeklyReport
from brokers.core.severity import Severity
from brokers.notifications.channels.base import Settings
from brokers.notifications.channels.form import Field, FormError, list_form_fields, parse_settings
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import get_redacted_settings, has_problem_notifications
from brokers.notifications.text.public_url import load_link_origin
from dashboard.accounts.audit import Actor
from dashboard.alerts.actions import channels as acting
from dashboard.common.public_url import PublicUrlField, set_public_url
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

_LEAST = {"notice": "All severities", "warning": "Warning and critical", "critical": "Critical only"}


class ChannelForm(Form):
    """Each channel type adds its own fields, with the prefix `s-` so that they can't clash with the common ones."""

    name = fields.Name("Name", mono=False, attrs={"maxlength": 200})
    least = fields.OpenChoice("Severities", choices=_LEAST)
    weekly_report = fields.OpenChoice(
        "Weekly report",
        "A summary of the previous week, sent on Mondays (UTC). Don’t use it if the receiver pages for every message.",
        choices=WeeklyReport.choices,
    )
    problems = fields.Checkbox(
        "Send problem notifications",
        "Includes what Warren detects without a rule, such as failing consumers, if this is a team’s channel or a "
        "fallback channel.",
    )
    message_text = fields.Checkbox(
        "Include message text",
        "Notifications about new failures include the masked exception. Everyone who can read this channel sees it, "
        "even without the peek permission.",
    )
    fallback = fields.Checkbox(
        "Use as a fallback channel",
        "Gets the problems that have no team or rule channel, and Warren’s own. If no fallback channel works, Warren’s "
        "critical problems go to all channels.",
    )
    enabled = fields.Checkbox("Enabled")

    def __init__(
        self, kind: type[Settings], channel: Channel | None, data: QueryDict | None = None, suggested_url: str = ""
    ) -> None:
        super().__init__(data)
        self.kind, self.channel = kind, channel
        stored: dict[str, object] = {}
        if channel is None:
            # The first channel becomes the fallback for rules without a channel.
            self.initial = {"least": Severity.NOTICE, "enabled": True, "fallback": not Channel.objects.exists()}
            self.initial["problems"] = has_problem_notifications()
            if not load_link_origin():
                self.fields["public_url"] = PublicUrlField("Link to Warren", initial=suggested_url)
        else:
            self.initial = {name: getattr(channel, name) for name in self.fields}
            stored = get_redacted_settings(channel)
        self.settings = {f"s-{one.name}": one for one in list_form_fields(kind)}
        for name, setting in self.settings.items():
            self.fields[name] = _build_setting_field(setting, stored.get(setting.name, setting.default))
        self.order_fields(["name", *self.settings, "public_url"])

    def save(self, actor: Actor) -> bool:
        """Save the channel, and return whether that succeeded. On failure, the errors are added to the form."""
        data, settings = self.cleaned_data, self._get_settings()
        columns = {name: data[name] for name in ("enabled", "fallback", "problems", "message_text")}
        columns["least"] = data["least"] or Severity.NOTICE
        columns["weekly_report"] = data["weekly_report"] or WeeklyReport.OFF
        try:
            self.channel = acting.save_channel(actor, data["name"], self.kind.name, settings, columns, self.channel)
        except FormError as error:
            names = {setting.name: name for name, setting in self.settings.items()}
            self.add_errors({names.get(name, name): message for name, message in error.problems.items()})
            return False
        if origin := data.get("public_url"):
            set_public_url(actor, origin)
        return True

    def _get_settings(self) -> dict[str, Any]:
        return {setting.name: self.cleaned_data[name] for name, setting in self.settings.items()}


class InlineChannelForm(ChannelForm):
    """A new channel inside the rule form. It has only the receiver's settings, and its name is optional."""

    prefix = "channel"
    name = fields.Name("Channel name", example="Optional", mono=False, attrs={"maxlength": 200})
    fallback = fields.Checkbox("Also send all other problems here")
    send_test = fields.Checkbox("Send a test")

    @classmethod
    def from_data(
        cls, data: QueryDict, *, is_submitted: bool = True, suggested_url: str = ""
    ) -> InlineChannelForm | None:
        """Return the form for the selected channel type, or None if no channel is being added."""
        kind = KINDS.get(data.get("channel-kind", ""))
        return cls(kind, None, data if is_submitted else None, suggested_url) if kind else None

    @property
    def main_fields(self) -> list[forms.BoundField]:
        return [self[name] for name, setting in self.settings.items() if setting.required]

    @property
    def more_fields(self) -> list[forms.BoundField]:
        optional = (name for name, setting in self.settings.items() if not setting.required)
        return [self[name] for name in ("name", *optional)]

    @property
    def has_more_errors(self) -> bool:
        return any(field.errors for field in self.more_fields)

    def clean(self) -> None:
        if self.errors:
            return
        self.cleaned_data |= {"enabled": True, "problems": self.initial["problems"]}
        self.cleaned_data["name"] = self.cleaned_data["name"].strip() or _make_name_unique(self._generate_name())

    def _generate_name(self) -> str:
        # Saving reports invalid settings.
        with suppress(FormError):
            settings, errors = parse_settings(self.kind, self._get_settings())
            if not errors:
                return settings.describe().removeprefix("https://").removeprefix("http://")[:190]
        return self.kind.label


def _make_name_unique(name: str) -> str:
    taken = set(Channel.objects.values_list("name", flat=True))
    numbered = (f"{name} ({number})" for number in count(2))
    return next(one for one in chain([name], numbered) if one not in taken)


def _build_setting_field(setting: Field, value: object) -> forms.Field:
    """`value` is the initial value, or None for a secret that has already been saved."""
    if setting.input == "secret":
        return fields.Secret(setting.label, setting.help, kept=value is None)
    if setting.input == "choice":
        return fields.OpenChoice(
            setting.label, setting.help, choices={one: one for one in setting.choices}, initial=value
        )
    # A port of 0 selects the default, as a blank field does.
    initial = ", ".join(value) if isinstance(value, list | tuple) else value or ""
    return fields.Text(setting.label, setting.help, rows=4 * (setting.input == "long"), strip=False, initial=initial)
