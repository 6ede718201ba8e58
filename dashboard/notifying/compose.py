"""From alerts to notifications: one for each channel about what one rule found on one broker.

Whoever writes notifications marks their alerts as told in the same transaction, on the condition that nobody did
before: two that compose at once neither lose an alert nor tell it twice.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from django.db import transaction
from django.db.models import Max, Min, Q, QuerySet
from django.db.models.fields.json import KT

from brokers.alerts import silences
from brokers.alerts.causes import Causes, may_be_causes
from brokers.alerts.delivery import new_key
from brokers.alerts.habits import Habits
from brokers.alerts.message import Message, incident_of, stored
from brokers.alerts.models import OPEN, Alert, AlertPhase, Channel, Notification, Rule, Silence
from brokers.alerts.receivers import receivers
from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard.notifying import messages
from dashboard.notifying.due_check import failing, just_over, not_notified, notified, to_remind_of, to_tell_again
from dashboard.queries.alerts.current_values import update_values

# The names that a rule and a broker had when a message was written.
_RULE, _BROKER = KT("message__rule"), KT("message__broker")
# Rows in one statement; SQLite takes some 32,000 values.
_BATCH = 5000

# Objects that follow the first within seconds come in the same message. Where none came for a tick, all are there.
WAIT_MS, SETTLED_MS = 10_000, 6_000
# What joins a group that was told is told together, at most this often.
AGAIN_MS = 300_000
# While others still fire, ends of so short a time are told together.
ENDS_WAIT_MS = 180_000


def compose(now: int | None = None) -> int:
    """Write the notifications that are to be sent now; return how many."""
    now = now_ms() if now is None else now
    _look_at_silences(now)
    _remind(now)
    return _tell_firing(now) + _tell_ends(now) + _tell_failures(now)


@dataclass(frozen=True, slots=True)
class _Suppression:
    """What keeps alerts from being told now: silences, alerts that explain others, and what a queue does regularly."""

    now_ms: int
    silences: Sequence[Silence]
    causes: Causes
    habits: Habits

    def lets_pass(self, alert: Alert) -> bool:
        if silences.silenced_by(alert, self.silences) is not None:
            return False
        return self.causes.of(alert, self.now_ms) is None and not self.habits.has(alert)


def _suppression(now: int) -> _Suppression:
    causes = Alert.objects.filter(may_be_causes(now)).select_related("rule")
    return _Suppression(now, list(silences.in_force(now)), Causes(causes), Habits(now))


def _tell_firing(now: int) -> int:
    due = not_notified(), to_tell_again()
    waiting = (rows.order_by().values_list("rule_id", "broker_id").distinct() for rows in due)
    groups = sorted({group for rows in waiting for group in rows})
    channels = list(Channel.objects.filter(enabled=True)) if groups else []
    if not channels:
        return 0
    # What was told ahead of now was told before our clock was set back.
    last = (
        notified()
        .filter(state__in=OPEN, told_ms__lte=now)
        .order_by()
        .values_list("rule_id", "broker_id")
        .annotate(Max("told_ms"))
    )
    told_ms = {(rule_id, broker_id): at_ms for rule_id, broker_id, at_ms in last}
    suppression, written = _suppression(now), 0
    for rule_id, broker_id in groups:
        rule = Rule.objects.get(pk=rule_id)
        to = receivers(rule, channels)
        if not to:
            continue
        firing = {alert.pk: alert for rows in due for alert in read_group(rows, rule, broker_id)}
        alerts = [alert for alert in firing.values() if suppression.lets_pass(alert)]
        fired = [alert.fired_ms or now for alert in alerts]
        if alerts and is_time(min(fired), max(fired), told_ms.get((rule_id, broker_id)), now):
            update_values(alerts, now)
            message = messages.firing(alerts, now, messages.context_of(alerts))
            written += _write(Notification.Kind.FIRING, message, alerts, to, now)
    return written


def _look_at_silences(now: int) -> None:
    """Where a silence has ended, notify again of the alerts that it covered and that are still open."""
    for silence in just_over(now):
        with transaction.atomic():
            if not Silence.objects.filter(pk=silence.pk, done=False).update(done=True):
                continue
            if silence.ends_ms <= silence.starts_ms:  # taken back before it began
                continue
            alerts = notified().filter(state__in=OPEN, told_ms__lt=silence.ends_ms).select_related("rule", "broker")
            ids = [alert.pk for alert in alerts if silences.covers(silence, alert)]
            for first in range(0, len(ids), _BATCH):
                Alert.objects.filter(pk__in=ids[first : first + _BATCH]).update(tell_again=True)


def _remind(now: int) -> None:
    """Notify again of what still fires after hours, unless it was acknowledged or silenced."""
    for group in list(to_remind_of(now)):
        firing = notified().filter(state=AlertPhase.FIRING, rule=group["rule_id"], broker=group["broker_id"])
        firing.filter(acknowledged_ms=None).update(tell_again=True)


def _tell_ends(now: int) -> int:
    """Say of each group what ended, to whoever was told that it fired: at once where nothing of it fires any more."""
    over = notified().exclude(state__in=OPEN)
    groups = over.order_by().values_list("rule_id", "broker_id").annotate(Min("ended_ms"))
    written = 0
    for rule_id, broker_id, first_ms in list(groups):
        group = Alert.objects.filter(rule=rule_id, broker=broker_id)
        open_yet = group.filter(state__in=OPEN, told_ms__isnull=False)
        still = [at_ms for at_ms in open_yet.values_list("told_ms", flat=True) if at_ms is not None]
        if still:
            told_ms = group.filter(end_told_ms__lte=now).aggregate(last=Max("end_told_ms"))["last"]
            if not is_time_for_ends(first_ms or now, told_ms, now):
                continue
        alerts = read_group(over, Rule.objects.get(pk=rule_id), broker_id)
        if not alerts:
            continue
        message = messages.resolved(alerts, now, incidents(alerts, set(still)), len(still))
        written += _write(Notification.Kind.RESOLVED, message, alerts, notified_channels(alerts), now)
    return written


def _tell_failures(now: int) -> int:
    """Tell through other channels of each that keeps failing, and of what it did not deliver, the newest first."""
    written = 0
    for channel in failing(now):
        others = list(Channel.objects.filter(enabled=True, fallback=True).exclude(pk=channel.pk))
        if not others:
            continue
        waiting = Notification.objects.filter(channel=channel, outcome=Notification.Outcome.DUE).order_by("-pk")
        titles = [row.message["title"] for row in waiting[: messages.MOST_LINES]]
        message = messages.channel_fails(channel, titles, waiting.count(), now)
        with transaction.atomic():
            if failing(now).filter(pk=channel.pk).update(failure_told_ms=now):
                written += notify(Notification.Kind.CHANNEL, message, others, now)
    return written


def notified_channels(alerts: Sequence[Alert]) -> QuerySet[Channel]:
    """Return the channels that were told that a group's alerts fire."""
    return Channel.objects.filter(enabled=True, pk__in=beginnings(alerts).values("channel"))


def beginnings(alerts: Sequence[Alert]) -> QuerySet[Notification]:
    """Return the notifications that a group's alerts fire: some are told more than once."""
    return Notification.objects.filter(
        kind=Notification.Kind.FIRING,
        rule=alerts[0].rule_id,
        broker=alerts[0].broker_id,
        # An alert that was told before it fired was told after our clock had been set back.
        created_ms__gte=min(
            moment for alert in alerts for moment in (alert.fired_ms, alert.told_ms) if moment is not None
        ),
    )


def incidents(alerts: Sequence[Alert], still_ms: Collection[int] = ()) -> list[str]:
    """Return the names of the incidents that the beginnings of a group's alerts opened, oldest first.

    Those stay open with which others were told that still fire, at `still_ms`.
    """
    rows = (
        beginnings(alerts)
        .exclude(created_ms__in=still_ms)
        .order_by("created_ms")
        .values_list(KT("message__incidents__0"), _RULE, _BROKER)
    )
    return list(dict.fromkeys(name or incident_of(rule, broker) for name, rule, broker in rows))


def read_group(rows: QuerySet[Alert], rule: Rule, broker_id: int) -> list[Alert]:
    """Read a group's alerts, which share one rule and one broker in memory, too."""
    alerts = list(rows.filter(rule=rule, broker=broker_id).order_by("pk"))
    broker = Broker.objects.get(pk=broker_id)
    for alert in alerts:
        alert.rule, alert.broker = rule, broker
    return alerts


class _OvertakenError(Exception):
    """Some of these alerts were told, or a channel was switched off, meanwhile. The next look finds what is left."""


def _write(kind: Notification.Kind, message: Message, alerts: Sequence[Alert], to: Iterable[Channel], now: int) -> int:
    open_yet, now_told = Q(end_told_ms=None), {"end_told_ms": now}
    if kind == Notification.Kind.FIRING:
        open_yet &= Q(told_ms=None) | Q(tell_again=True)
        now_told = {"told_ms": now, "tell_again": False}
    ids, channels = [alert.pk for alert in alerts], list(to)
    try:
        with transaction.atomic():
            # One that is switched off meanwhile would never send it, and no other channel would hear of it.
            on = Channel.objects.select_for_update().filter(pk__in=[channel.pk for channel in channels], enabled=True)
            if len(on) != len(channels):
                raise _OvertakenError
            for first in range(0, len(ids), _BATCH):
                some = ids[first : first + _BATCH]
                if Alert.objects.filter(open_yet, pk__in=some).update(**now_told) != len(some):
                    raise _OvertakenError
            return notify(kind, message, channels, now, rule=alerts[0].rule, broker=alerts[0].broker)
    except _OvertakenError:
        return 0


def notify(
    kind: Notification.Kind,
    message: Message,
    to: Iterable[Channel],
    now: int,
    rule: Rule | None = None,
    broker: Broker | None = None,
) -> int:
    """Write a message for each channel; return how many."""
    rows = [
        Notification(
            key=new_key(),
            channel=channel,
            rule=rule,
            broker=broker,
            kind=kind,
            message=stored(message),
            created_ms=now,
            next_try_ms=now,
        )
        for channel in to
    ]
    Notification.objects.bulk_create(rows)
    return len(rows)


def is_time(first_ms: int, last_ms: int, told_ms: int | None, now_ms: int) -> bool:
    """Tell whether a group's new alerts, which fired between two moments, are told now.

    `told_ms` is when the group was last told; None where nothing of what was told fires any more. Moments that lie
    ahead are of a clock that was set back, and count by their distance.
    """
    if told_ms is not None and abs(now_ms - told_ms) < AGAIN_MS:
        return False
    return abs(now_ms - last_ms) >= SETTLED_MS or abs(now_ms - first_ms) >= WAIT_MS


def is_time_for_ends(first_ms: int, told_ms: int | None, now_ms: int) -> bool:
    """Tell whether some ends are told though other objects of the group still fire.

    `first_ms` is when the first of them was over, `told_ms` when ends of the group were told last.
    """
    return abs(now_ms - first_ms) >= ENDS_WAIT_MS and (told_ms is None or abs(now_ms - told_ms) >= AGAIN_MS)
