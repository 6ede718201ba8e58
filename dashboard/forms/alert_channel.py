"""An alert channel. The fields of its settings come from its kind, and are checked when it is saved."""

from __future__ import annotations

from contextlib import suppress

from django import forms
from django.http import QueryDict

from brokers.alerts.channels.base import ChannelKind, DeliveryError
from brokers.alerts.channels.form import Field, FormError, fields_of
from brokers.alerts.channels.services import shown_settings
from brokers.alerts.models import AlertSeverity, Channel
from dashboard.accounts.audit import Actor
from dashboard.acting import alerts as acting
from dashboard.forms import fields
from dashboard.forms.base import Form

_LEAST = {"notice": "All alerts", "warning": "Warning and critical alerts", "critical": "Critical alerts only"}


class ChannelForm(Form):
    """A setting's field is named `s-NAME`, so that it can't collide with the channel's own fields."""

    name = fields.Name("Name", mono=False, attrs={"maxlength": 200})
    least = fields.OpenChoice("Send", choices=_LEAST)
    fallback = fields.Checkbox(
        "Use as a fallback channel",
        "A fallback channel receives alerts from rules that have no channel. Warren also notifies the fallback "
        "channel when another channel fails.",
    )
    enabled = fields.Checkbox("Enabled")

    def __init__(self, kind: ChannelKind, channel: Channel | None, data: QueryDict | None = None) -> None:
        super().__init__(data)
        self.kind, self.channel = kind, channel
        stored: dict[str, object] = {}
        if channel is None:
            # The first channel gets the alerts of rules that name none.
            self.initial = {"least": AlertSeverity.NOTICE, "enabled": True, "fallback": not Channel.objects.exists()}
        else:
            self.initial = {name: getattr(channel, name) for name in self.fields}
            # If their key is lost, the settings must be entered again.
            with suppress(DeliveryError):
                stored = shown_settings(channel)
        self.settings = {one.name: f"s-{one.name}" for one in fields_of(kind)}
        self.fields |= {
            self.settings[one.name]: _field(one, stored.get(one.name, one.usual)) for one in fields_of(kind)
        }
        self.order_fields(["name", *self.settings.values()])

    def save(self, actor: Actor) -> bool:
        """Save the channel of a valid form. If it is refused, add the errors and return False."""
        data = self.cleaned_data
        settings = {name: data[field] for name, field in self.settings.items()}
        columns = {name: data[name] for name in ("enabled", "fallback")}
        columns["least"] = data["least"] or AlertSeverity.NOTICE
        try:
            acting.save_channel(actor, data["name"], self.kind.name, settings, columns, self.channel)
        except FormError as error:
            self.add_problems({self.settings.get(name, name): message for name, message in error.problems.items()})
        return not self.errors


def _field(setting: Field, value: object) -> forms.Field:
    """Return the field of a setting. The value of a stored secret is None."""
    if setting.input == "secret":
        return fields.Secret(setting.label, setting.help, kept=value is None)
    if setting.input == "choice":
        return fields.OpenChoice(
            setting.label, setting.help, choices={one: one for one in setting.choices}, initial=value
        )
    initial = ", ".join(value) if isinstance(value, list | tuple) else value
    return fields.Text(setting.label, setting.help, rows=4 * (setting.input == "long"), strip=False, initial=initial)
