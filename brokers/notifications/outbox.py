"""Queues notifications, in the same transaction that marks their recipients, so that none is lost or sent twice."""

import uuid
from collections import defaultdict
from collections.abc import Mapping, Sequence

from django.db import transaction

from brokers.alerts.models import Channel, Notification, Recipient, Rule
from brokers.notifications.message import Message, serialize_notification
from brokers.registry.slots import BATCH

_NOT_DUE: dict[str, object] = {"due_ms": None, "hold": "", "cause": ""}


class _ConcurrentUpdateError(Exception):
    """Another process has just notified the same recipients. The next run tries again."""


def enqueue_notification(message: Message, channel_id: int, **about: object) -> Notification:
    """Queue a message for a channel. `about` holds the notification's group, broker, rule and team, if any."""
    return Notification.objects.create(
        key=uuid.uuid4().hex,
        channel_id=channel_id,
        kind=message.status,
        message=serialize_notification(message),
        created_ms=message.at_ms,
        next_try_ms=message.at_ms,
        **about,
    )


def enqueue_firing_notification(message: Message, rows: Sequence[Recipient], group: str, rule: Rule | None) -> int:
    """Queue a message for the channel of `rows`, and return the number of notifications queued."""
    first = rows[0]
    # A reminder's incident stays with the rows that opened it, and closes with them.
    opened = set(message.incidents).difference(*(row.incidents for row in rows))
    alike = defaultdict(list)
    for row in rows:
        # The symptoms of a queue keep their own titles.
        title = row.title if row.source_queue else message.rule
        alike[row.sent_ms, row.first_sent_ms, tuple(row.incidents), title, tuple(row.labels.items())].append(row)
    updates = []
    try:
        with transaction.atomic():
            if not _lock_enabled_channel(first.channel_id):
                return 0
            notification = enqueue_notification(
                message, first.channel_id, group=group, broker_id=first.broker_id, rule=rule, team_id=first.team_id
            )
            for (sent_ms, first_sent_ms, incidents, title, labels), own in alike.items():
                values = _NOT_DUE | {
                    "notification_id": notification.pk,
                    "group": group,
                    "title": title,
                    "sent_ms": message.at_ms,
                    "first_sent_ms": first_sent_ms or message.at_ms,
                    "incidents": [*incidents, *opened],
                    "labels": dict(labels),
                }
                _update_all(own, values, sent_ms=sent_ms)
                updates.append((own, values))
    except _ConcurrentUpdateError:
        return 0
    for own, values in updates:
        _set_all(own, values)
    return 1


def join_notification(rows: Sequence[Recipient], notified: Recipient) -> bool:
    """Let `rows` share the notification, reminders and resolution of `notified`. Return False after a conflict."""
    values = _NOT_DUE | {
        "notification_id": notified.notification_id,
        "group": notified.group,
        "sent_ms": notified.sent_ms,
        "first_sent_ms": notified.first_sent_ms,
        "incidents": notified.incidents[-1:],
    }
    try:
        with transaction.atomic():
            _update_all([notified], {"closed_ms": None})  # fails if its resolution was just queued
            _update_all(rows, values, sent_ms=None)
    except _ConcurrentUpdateError:
        return False
    _set_all(rows, values)
    return True


def enqueue_resolved_notification(message: Message, rows: Sequence[Recipient], **about: object) -> int:
    """Close `rows`, queue a message if their channel is enabled, and return the number of notifications queued."""
    first = rows[0]
    try:
        with transaction.atomic():
            is_enabled = _lock_enabled_channel(first.channel_id)
            _update_all(rows, {"closed_ms": message.at_ms})
            if is_enabled:
                enqueue_notification(message, first.channel_id, group=first.group, team_id=first.team_id, **about)
    except _ConcurrentUpdateError:
        return 0
    return int(is_enabled)


def _lock_enabled_channel(channel_id: int) -> bool:
    """A channel that was just disabled would never send the message."""
    return Channel.objects.select_for_update().filter(pk=channel_id, enabled=True).first() is not None


def _set_all(rows: Sequence[Recipient], values: Mapping[str, object]) -> None:
    for row in rows:
        for name, value in values.items():
            setattr(row, name, value)


def _update_all(rows: Sequence[Recipient], values: Mapping[str, object], **unchanged: object) -> None:
    for first in range(0, len(rows), BATCH):
        ids = [row.pk for row in rows[first : first + BATCH]]
        if Recipient.objects.filter(pk__in=ids, closed_ms=None, **unchanged).update(**values) != len(ids):
            raise _ConcurrentUpdateError
