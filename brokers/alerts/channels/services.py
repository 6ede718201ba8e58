"""Keeping channels: their settings are sealed as a whole, since addresses hold secrets, too."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec
from cryptography.fernet import InvalidToken
from django.db import IntegrityError, transaction
from django.db.models import Exists, OuterRef

from brokers.alerts.channels.base import ChannelKind, DeliveryError, Settings
from brokers.alerts.channels.form import FormError, enter, visible
from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.models import OPEN, Alert, AlertSeverity, Channel, Notification, Rule
from brokers.leases import now_ms
from brokers.registry.credentials import fernet

_NAME_MOST = 200


def create(name: str, kind: str, settings: Mapping[str, object], *, by_whom: str = "", **columns: object) -> Channel:
    """Make a channel. `columns` are as in `change`. Raises FormError."""
    if kind not in KINDS:
        raise FormError({"kind": f"Enter one of {', '.join(KINDS)}."})
    return _save(Channel(kind=kind), {"name": name, **columns}, settings, by_whom)


def change(
    channel: Channel, settings: Mapping[str, object] | None = None, *, by_whom: str = "", **columns: object
) -> Channel:
    """Change a channel: `name`, `enabled`, `fallback`, `least`, and of its settings those that are given.

    A secret that is not given, or empty, stays. Raises FormError with a sentence for each field.
    """
    return _save(channel, columns, settings, by_whom)


def settings_of(channel: Channel, keys: Sequence[str] | None = None) -> Settings:
    """Return a channel's settings, secrets included. Raises DeliveryError where they can't be opened."""
    try:
        return msgspec.json.decode(fernet(keys).decrypt(bytes(channel.sealed)), type=_kind(channel).settings)
    except (InvalidToken, msgspec.DecodeError):
        raise DeliveryError(
            f"The settings of channel {channel.name} were encrypted with a key that is no longer in the key list. "
            "Add the old key after the new one, or enter the settings again."
        ) from None


def shown_settings(channel: Channel) -> dict[str, object]:
    """Return a channel's settings for people: of a secret only whether it is there (None)."""
    return visible(_kind(channel), settings_of(channel))


def receiver(channel: Channel) -> str:
    """Return where a channel leads, on a line without secrets; empty where its settings can't be opened."""
    try:
        return _kind(channel).describe(settings_of(channel))
    except DeliveryError:
        return ""


def reseal_all() -> list[str]:
    """Encrypt the settings of all channels anew under the first key; name those that open under no key."""
    lost = []
    for channel in Channel.objects.order_by("name"):
        try:
            fresh = fernet().rotate(bytes(channel.sealed))
        except InvalidToken:
            lost.append(channel.name)
            continue
        Channel.objects.filter(pk=channel.pk, sealed=bytes(channel.sealed)).update(sealed=fresh)
    return lost


@transaction.atomic
def remove(channel: Channel) -> None:
    """Delete a channel with what it still had to deliver."""
    # Whoever writes notifications for it now ends first.
    Channel.objects.select_for_update().filter(pk=channel.pk).first()
    _give_up(channel)
    channel.delete()


def tell_undelivered(channel_id: int, told_by_ms: int | None = None) -> None:
    """Have open alerts notified again where this channel gave up, and no other delivered them or still tries to.

    `told_by_ms`: only those whose notification was written by then.
    """
    about = Notification.objects.filter(
        kind=Notification.Kind.FIRING,
        rule=OuterRef("rule"),
        broker=OuterRef("broker"),
        created_ms=OuterRef("told_ms"),
    )
    delivered_or_due = about.exclude(outcome=Notification.Outcome.GIVEN_UP)
    alerts = Alert.objects.filter(state__in=OPEN, told_ms__isnull=False, end_told_ms=None)
    if told_by_ms is not None:
        alerts = alerts.filter(told_ms__lte=told_by_ms)
    alerts.filter(Exists(about.filter(channel=channel_id)), ~Exists(delivered_or_due)).update(
        told_ms=None, tell_again=False
    )


def _give_up(channel: Channel) -> None:
    """Drop the waiting notifications: if the channel is switched on again next week, they are out of date.

    Other channels get the open alerts in it.
    """
    waiting = Notification.objects.filter(channel=channel, outcome=Notification.Outcome.DUE)
    waiting.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
    # Some of its recipients may still miss an end.
    ends = Notification.objects.filter(channel=channel, kind=Notification.Kind.RESOLVED, next_try_ms__isnull=False)
    ends.update(next_try_ms=None)
    tell_undelivered(channel.pk)


def _try_now(channel: Channel) -> None:
    """Send what waits without delay: the change may have mended what failed."""
    waiting = Notification.objects.filter(channel=channel, outcome=Notification.Outcome.DUE)
    waiting.update(next_try_ms=channel.changed_ms)


def _rename(before: str, now: str) -> None:
    """Let the rules that name a channel follow it."""
    for rule in Rule.objects.select_for_update().exclude(notify=[]):
        if before in rule.notify:
            Rule.objects.filter(pk=rule.pk).update(notify=[now if name == before else name for name in rule.notify])


def _kind(channel: Channel) -> ChannelKind:
    return KINDS[channel.kind]


def _save(
    channel: Channel, columns: Mapping[str, object], settings: Mapping[str, object] | None, by_whom: str
) -> Channel:
    problems: dict[str, str] = {}
    old_name = channel.name
    for name, value in columns.items():
        setattr(channel, name, value.strip() if isinstance(value, str) else value)
    if not channel.name or not channel.name.isprintable() or len(channel.name) > _NAME_MOST:
        problems["name"] = f"The name must be one line of at most {_NAME_MOST} characters."
    if channel.least not in AlertSeverity.values:
        problems["least"] = f"Enter one of {', '.join(AlertSeverity.values)}."
    if settings is not None:
        try:
            before = settings_of(channel) if channel.sealed else None
        except DeliveryError:
            # Their key is lost, so the person enters them again.
            before = None
        entered, wrong = enter(_kind(channel), settings, before)
        problems |= wrong
        channel.sealed = fernet().encrypt(msgspec.json.encode(entered))
        # What failed before says nothing of these settings.
        channel.last_error, channel.failing_since_ms, channel.failure_told_ms = "", None, None
    if problems:
        raise FormError(problems)
    channel.changed_ms, channel.changed_by = now_ms(), by_whom[:150]
    try:
        with transaction.atomic():
            is_renamed = channel.pk is not None and old_name != channel.name
            channel.save()
            if is_renamed:
                _rename(old_name, channel.name)
            if not channel.enabled:
                _give_up(channel)
            _try_now(channel)
    except IntegrityError:
        raise FormError({"name": f"A channel named {channel.name} already exists."}) from None
    return channel
