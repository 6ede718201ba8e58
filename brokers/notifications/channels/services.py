"""Creates, updates and deletes channels. All settings are encrypted, since URLs can hold secrets."""

from collections.abc import Collection, Mapping, Sequence

import msgspec
from cryptography.fernet import InvalidToken
from django.db import IntegrityError, transaction
from django.db.models import F

from brokers.alerts.models import AlertPhase, Channel, Notification, Recipient, Rule, WeeklyReport
from brokers.core import clock
from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.notifications.channels.base import DeliveryError, Settings
from brokers.notifications.channels.form import FormError, parse_settings, redact_settings
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.text.public_url import load_link_origin
from brokers.registry.credentials import get_fernet

_NAME_MOST = 200
_NO_LINKS = "Notifications have no links. Confirm Warren’s URL in Settings › Setup, or set WARREN_TRUSTED_ORIGINS."


def create_channel(
    name: str, kind: str, settings: Mapping[str, object], *, by_whom: str = "", **columns: object
) -> Channel:
    """Create a channel with the model fields in `columns`. Raises FormError if the input is invalid."""
    if kind not in KINDS:
        raise FormError({"kind": f"Enter one of {', '.join(KINDS)}."})
    channel = Channel(kind=kind, fallback=not Channel.objects.exists(), problems=has_problem_notifications())
    return update_channel(channel, settings, by_whom=by_whom, name=name, **columns)


def update_channel(
    channel: Channel, settings: Mapping[str, object] | None = None, *, by_whom: str = "", **columns: object
) -> Channel:
    """Update a channel and its `columns`. Omitted settings and blank secrets keep their values. Raises FormError."""
    problems: dict[str, str] = {}
    old_name = channel.name
    old_report = channel.weekly_report
    for name, value in columns.items():
        setattr(channel, name, value.strip() if isinstance(value, str) else value)
    if not channel.name or not channel.name.isprintable() or len(channel.name) > _NAME_MOST:
        problems["name"] = f"The name must be one line of at most {_NAME_MOST} characters."
    if channel.least not in ALERT_SEVERITIES:
        problems["least"] = f"Enter one of {', '.join(ALERT_SEVERITIES)}."
    if settings is not None:
        problems |= _apply_settings(channel, settings)
    if problems := problems or _check_weekly_report(channel):
        raise FormError(problems)
    channel.changed_ms, channel.changed_by = clock.now_ms(), by_whom[:150]
    try:
        with transaction.atomic():
            is_renamed = channel.pk is not None and old_name != channel.name
            channel.save()
            if is_renamed:
                _rename_channel_in_rules(old_name, channel.name)
            if not channel.enabled:
                _abandon_pending_notifications(channel)
            if channel.weekly_report != old_report:
                # The channel may have become a pager or a team's channel while a report was waiting for a retry.
                waiting = channel.notifications.filter(kind=Notification.Kind.REPORT, next_try_ms__isnull=False)
                waiting.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
            # The edit may have fixed the channel.
            channel.notifications.filter(outcome=Notification.Outcome.DUE).update(next_try_ms=channel.changed_ms)
    except IntegrityError:
        raise FormError({"name": f"A channel named {channel.name} already exists."}) from None
    return channel


def check_channel(channel: Channel) -> None:
    """Check whether an enabled channel can reach its receiver, and store the result in `last_error`.

    Nobody is notified. This takes up to ten seconds, so don't call it in a transaction.
    """
    if not channel.enabled:
        return
    try:
        decrypt_settings(channel).check()
    except DeliveryError as error:
        channel.last_error = error.detail
    else:
        # A delivery can fail for reasons that the check doesn't see.
        channel.last_error = "" if channel.has_failed_check else channel.last_error
    unchanged = Channel.objects.filter(pk=channel.pk, changed_ms=channel.changed_ms, last_ms=channel.last_ms)
    unchanged.update(last_error=channel.last_error)


def repeat_failed_checks(names: Collection[str]) -> None:
    """Check these channels again if their last check failed, because the fix may have been outside their settings."""
    for channel in Channel.objects.filter(name__in=names):
        if channel.has_failed_check:
            check_channel(channel)


def list_channel_warnings(channel: Channel) -> list[str]:
    """Return a warning if an enabled channel's last check or delivery failed."""
    if not (channel.enabled and channel.last_error):
        return []
    if channel.failing_since_ms and (channel.last_ms or 0) < channel.changed_ms:
        return [f"The channel “{channel.name}” is failing until a delivery or test succeeds. {channel.last_error}"]
    return [f"The channel “{channel.name}” can’t send. {channel.last_error}"]


def list_saved_channel_warnings(channel: Channel) -> list[str]:
    """Return everything that the user who saved a channel should still fix."""
    warnings = [*list_channel_warnings(channel), get_deprecation_warning(channel)]
    if not load_link_origin():
        warnings.append(_NO_LINKS)
    return list(filter(None, warnings))


def decrypt_settings(channel: Channel, keys: Sequence[str] | None = None) -> Settings:
    """Return a channel's settings, including secrets. Raises DeliveryError if they can't be decrypted."""
    try:
        return msgspec.json.decode(get_fernet(keys).decrypt(bytes(channel.sealed)), type=KINDS[channel.kind])
    except InvalidToken, msgspec.DecodeError:
        raise DeliveryError(
            f"The settings of channel {channel.name} were encrypted with a key that is no longer in the key list. "
            "Add the old key after the new one, or enter the settings again."
        ) from None


def try_decrypting_settings(channel: Channel) -> Settings | None:
    """Return None if the channel is new, or its key is lost. Then all settings must be entered."""
    try:
        return decrypt_settings(channel)
    except DeliveryError:
        return None


def get_redacted_settings(channel: Channel) -> dict[str, object]:
    """Return a channel's settings for display, with each non-empty secret replaced by None."""
    settings = try_decrypting_settings(channel)
    return redact_settings(settings) if settings else {}


def describe_channel_destination(channel: Channel) -> str:
    """Return a channel's destination without secrets, or an empty string if decryption fails."""
    settings = try_decrypting_settings(channel)
    return settings.describe() if settings else ""


def get_deprecation_warning(channel: Channel) -> str:
    settings = try_decrypting_settings(channel)
    return settings.get_deprecation_warning() if settings else ""


@transaction.atomic
def delete_channel(channel: Channel) -> None:
    """Delete a channel and its pending notifications."""
    # Wait for transactions that are creating notifications for this channel.
    Channel.objects.select_for_update().filter(pk=channel.pk).first()
    _abandon_pending_notifications(channel)
    channel.delete()


def requeue_undelivered_alerts(channel_id: int) -> None:
    """Schedule new notifications for the open problems whose notification to this channel was given up."""
    rows = Recipient.objects.filter(
        channel=channel_id, closed_ms=None, ended_ms=None, notification__outcome=Notification.Outcome.GIVEN_UP
    ).exclude(alert__state=AlertPhase.ENDED)
    again = {"due_ms": F("sent_ms"), "notification": None}
    rows.filter(first_sent_ms=F("sent_ms")).update(**again, sent_ms=None, first_sent_ms=None, incidents=[])
    # The rest missed only a reminder, so they still need the resolution.
    rows.update(**again)


def has_problem_notifications() -> bool:
    """Return False if the installation has channels, but none of them gets the problems that Warren detects."""
    settings = set(Channel.objects.values_list("problems", flat=True))
    return settings != {False}


def _abandon_pending_notifications(channel: Channel) -> None:
    """Cancel a disabled channel's pending notifications, because they would become outdated.

    Open problems are then routed to the remaining channels.
    """
    waiting = Notification.objects.filter(channel=channel, outcome=Notification.Outcome.DUE)
    waiting.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
    # A resolved notification may still be waiting for some recipients.
    ends = Notification.objects.filter(channel=channel, kind=Notification.Kind.RESOLVED, next_try_ms__isnull=False)
    ends.update(next_try_ms=None)
    requeue_undelivered_alerts(channel.pk)


def _check_weekly_report(channel: Channel) -> dict[str, str]:
    if channel.weekly_report not in WeeklyReport.values:
        return {"weekly_report": f"Enter one of {', '.join(WeeklyReport.values)}."}
    settings = try_decrypting_settings(channel)
    can_page = channel.least == Severity.CRITICAL or (settings is not None and settings.is_pager())
    if can_page and channel.weekly_report != WeeklyReport.OFF:
        return {"weekly_report": "A report must not page anyone, so pagers and critical-only channels can’t get it."}
    return {}


def _rename_channel_in_rules(before: str, now: str) -> None:
    for rule in Rule.objects.select_for_update():
        if before in (*rule.notify, *rule.escalate_to):
            Rule.objects.filter(pk=rule.pk).update(
                notify=[now if name == before else name for name in rule.notify],
                escalate_to=[now if name == before else name for name in rule.escalate_to],
            )


def _apply_settings(channel: Channel, settings: Mapping[str, object]) -> dict[str, str]:
    """Encrypt the submitted settings into the channel, and return their errors."""
    entered, errors = parse_settings(KINDS[channel.kind], settings, try_decrypting_settings(channel))
    channel.sealed = get_fernet().encrypt(msgspec.json.encode(entered))
    # A failed check or test doesn't apply to the new settings. A failing channel has to deliver first.
    if channel.failing_since_ms is None and channel.last_error:
        channel.last_ms = channel.last_ms if channel.has_failed_check else None
        channel.last_error = ""
    return errors
