"""Audited actions on notification channels."""

from collections.abc import Mapping

from django.db import transaction
from msgspec.structs import asdict

from brokers.alerts.models import Channel, Rule
from brokers.core.text.wording import format_truncated_list
from brokers.notifications.channels import services
from brokers.notifications.channels.base import DeliveryResult
from brokers.notifications.delivery import send_test
from brokers.teams import storage as team_storage
from brokers.teams.models import Team
from dashboard.accounts.audit import HIDDEN, ActionRefusedError, Actor, AuditedAction, act
from dashboard.accounts.rights import Role

_NAMED = 5
_AUDITED_COLUMNS = ("name", "enabled", "fallback", "least", "problems", "message_text", "weekly_report")


def save_channel(
    actor: Actor,
    name: str,
    kind: str,
    settings: Mapping[str, object] | None,
    columns: Mapping[str, object] | None = None,
    channel: Channel | None = None,
) -> Channel:
    """Add or update a notification channel. Raises FormError if the input is invalid.

    `settings` is left out of the audit log, because it contains secrets. New settings are checked after saving, and
    so is a channel that is being enabled. If the check fails, the result's `last_error` has the reason.
    """
    action = "channel.change" if channel is not None else "channel.add"
    with act(actor, action, needs=Role.ADMINISTRATOR, subject=name, intent={"kind": kind, **(columns or {})}) as done:
        if channel is None:
            channel = services.create_channel(name, kind, settings or {}, by_whom=actor.who, **(columns or {}))
        else:
            old_name, before = channel.name, _read_fields(channel)
            with transaction.atomic():
                services.update_channel(channel, settings, by_whom=actor.who, name=name, **(columns or {}))
                team_storage.update_teams_for_renamed_channel(old_name, channel.name)
            _record_change(done, before, _read_fields(channel))
    if settings is not None or (columns or {}).get("enabled"):
        services.check_channel(channel)
    return channel


def _read_fields(channel: Channel) -> dict[str, object]:
    fields = {name: getattr(channel, name) for name in _AUDITED_COLUMNS}
    # If the key is lost, all settings count as new.
    if settings := services.try_decrypting_settings(channel):
        fields |= {f"settings.{name}": value for name, value in asdict(settings).items()}
    return fields


def _record_change(done: AuditedAction, before: Mapping[str, object], after: Mapping[str, object]) -> None:
    """Record the old and new columns, but only the names of the changed settings."""
    changed = [name for name in after if before.get(name) != after[name]]
    done.record_change(
        {name: before[name] if name in _AUDITED_COLUMNS else HIDDEN for name in changed},
        {name: after[name] if name in _AUDITED_COLUMNS else "changed" for name in changed},
    )


def delete_channel(actor: Actor, channel: Channel) -> None:
    """Delete a channel and its queued notifications. Raises ActionRefusedError if a rule or team still uses it."""
    with act(actor, "channel.delete", needs=Role.ADMINISTRATOR, subject=channel.name):
        for label, model in (("rules", Rule), ("teams", Team)):
            rows = model.objects.order_by("name").values_list("name", "notify", "escalate_to")
            users = [name for name, notify, escalate_to in rows if channel.name in (*notify, *escalate_to)]
            if users:
                names = format_truncated_list(users[:_NAMED], len(users))
                raise ActionRefusedError(f"Remove the channel from these {label} first: {names}.")
        services.delete_channel(channel)


def send_test_notification(actor: Actor, channel: Channel) -> DeliveryResult:
    with act(actor, "channel.test", needs=Role.ADMINISTRATOR, subject=channel.name) as done:
        receipt = send_test(channel)
        done.detail = receipt.detail
    return receipt
