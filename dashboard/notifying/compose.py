"""Creates notifications from alerts.

Alerts with the same rule, broker and team share one notification per channel. A transaction keeps concurrent runs from
losing or duplicating notifications.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from django.db import transaction
from django.db.models import BigIntegerField, Case, Max, Min, Q, Value, When

from brokers import clock
from brokers.alerts import silences
from brokers.alerts.causes import RootCauseIndex, build_root_cause_filter
from brokers.alerts.models import OPEN, Alert, AlertPhase, Channel, Notification, Rule, Silence
from brokers.alerts.recurring import RecurringAlertDetector
from brokers.teams.models import Team
from brokers.teams.ownership import Owners, load_owners
from brokers.teams.routing import NotificationRoute, choose_notification_channels
from dashboard.notifying import messages
from dashboard.notifying.due_check import (
    GROUP,
    get_alert_groups_needing_reminder,
    get_alerts_announced_as_firing,
    get_alerts_awaiting_notification,
    get_alerts_to_escalate,
    get_alerts_to_renotify,
    get_ended_silences,
    get_failing_channels,
)
from dashboard.notifying.groups import (
    BATCH,
    enqueue_notification_once,
    enqueue_notifications,
    get_channels_notified_of_alerts,
    list_incidents_to_close,
    load_alerts_for_rule_and_broker,
)
from dashboard.queries.alerts.current_values import refresh_alert_values

# Alerts that fire within seconds share a message. The group is complete once a poll adds no more.
WAIT_MS, SETTLED_MS = 10_000, 6_000
# Alerts that join an already notified group are batched and sent at most this often.
AGAIN_MS = 300_000
# While other alerts in the group still fire, resolutions are batched for this long.
ENDS_WAIT_MS = 180_000


def create_due_notifications(now: int | None = None) -> int:
    """Create the notifications that are due, and return how many were created."""
    now = clock.now_ms() if now is None else now
    _renotify_after_silences_end(now)
    _schedule_reminders(now)
    return (
        _notify_about_firing_alerts(now)
        + _escalate_alerts(now)
        + _notify_about_resolved_alerts(now)
        + _notify_about_failing_channels(now)
    )


@dataclass(frozen=True, slots=True)
class _Suppression:
    """Decides whether the notification for an alert is suppressed.

    It is suppressed if the alert is silenced, is caused by another alert, or is muted because it recurs regularly.
    """

    now_ms: int
    silences: Sequence[Silence]
    causes: RootCauseIndex
    recurrences: RecurringAlertDetector

    def allows_notification(self, alert: Alert) -> bool:
        if silences.find_silence_for_alert(alert, self.silences) is not None:
            return False
        return (
            self.causes.find_root_cause_alert(alert, self.now_ms) is None
            and self.recurrences.find_mute_for_alert(alert) is None
        )


def _load_suppression_rules(now: int) -> _Suppression:
    causes = Alert.objects.filter(build_root_cause_filter(now)).select_related("rule")
    return _Suppression(
        now, list(silences.get_active_silences(now)), RootCauseIndex(causes), RecurringAlertDetector(now)
    )


def _notify_about_firing_alerts(now: int) -> int:
    due = get_alerts_awaiting_notification(), get_alerts_to_renotify()
    waiting = (rows.order_by().values_list("rule_id", "broker_id").distinct() for rows in due)
    groups = sorted({group for rows in waiting for group in rows})
    channels = list(Channel.objects.filter(enabled=True)) if groups else []
    if not channels:
        return 0
    # Ignore notification times in the future, which mean that the clock was set back.
    last = (
        get_alerts_announced_as_firing()
        .filter(state__in=OPEN, told_ms__lte=now)
        .order_by()
        .values_list(*GROUP)
        .annotate(Max("told_ms"))
    )
    told_ms = {tuple(group): at_ms for *group, at_ms in last}
    suppression, owners, written = _load_suppression_rules(now), load_owners(), 0
    for rule_id, broker_id in groups:
        rule = Rule.objects.get(pk=rule_id)
        if not rule.notify_owners and not choose_notification_channels(rule, None, channels).channels:
            continue
        firing = {alert.pk: alert for rows in due for alert in load_alerts_for_rule_and_broker(rows, rule, broker_id)}
        passing = [alert for alert in firing.values() if suppression.allows_notification(alert)]
        for team_id, alerts in _group_alerts_by_team(passing, owners, channels).items():
            route = choose_notification_channels(rule, owners.teams.get(team_id), channels)
            fired = [alert.fired_ms or now for alert in alerts]
            if route.channels and is_notification_due(
                min(fired), max(fired), told_ms.get((rule_id, broker_id, team_id)), now
            ):
                written += _enqueue_firing_notification(alerts, route, owners, now)
    return written


def _group_alerts_by_team(
    alerts: Sequence[Alert], owners: Owners, channels: Sequence[Channel]
) -> dict[int, list[Alert]]:
    """Assign each alert to a team, and return the alerts grouped by team ID.

    An alert is never reassigned after its first notification, so that the same team is notified when it resolves.
    """
    groups: dict[int, list[Alert]] = {}
    routed_to: dict[Team | None, int] = {}
    for alert in alerts:
        if alert.told_ms is None:
            place = alert.broker, alert.kind, alert.vhost, alert.object
            owner = owners.get_object_ownership(*place).team if alert.rule.notify_owners else None
            if owner not in routed_to:
                routed_to[owner] = choose_notification_channels(alert.rule, owner, channels).team_id
            alert.team_id = routed_to[owner]
        groups.setdefault(alert.team_id, []).append(alert)
    return groups


def _enqueue_firing_notification(alerts: Sequence[Alert], route: NotificationRoute, owners: Owners, now: int) -> int:
    refresh_alert_values(alerts, now)
    mark: dict[str, object] = {"told_ms": now, "tell_again": False, "team_id": alerts[0].team_id}
    if route.escalate_to:
        # A reminder doesn't restart a running delay. The end of a silence restarts one that has run out.
        mark["escalate_at_ms"] = Case(
            When(Q(escalated_ms__isnull=False) | Q(escalate_at_ms__gt=now), then="escalate_at_ms"),
            default=Value(now + route.escalate_after_ms),
            output_field=BigIntegerField(),
        )
    pending = Q(told_ms=None) | Q(tell_again=True)
    return enqueue_notification_once(
        messages.build_firing_message(alerts, now, owners), alerts, route.channels, pending=pending, mark=mark
    )


def _escalate_alerts(now: int) -> int:
    """Escalate the critical alerts that nobody acknowledged or silenced in time."""
    groups = list(get_alerts_to_escalate(now).order_by().values_list(*GROUP).distinct())
    if not groups:
        return 0
    channels, quiet = list(Channel.objects.filter(enabled=True)), list(silences.get_active_silences(now))
    owners, written = load_owners(), 0
    for rule_id, broker_id, team_id in groups:
        rule, due = Rule.objects.get(pk=rule_id), get_alerts_to_escalate(now).filter(team_id=team_id)
        to = choose_notification_channels(rule, owners.teams.get(team_id), channels).second
        if not to:
            due.filter(rule=rule, broker=broker_id).update(escalate_at_ms=None)
        elif alerts := [
            one
            for one in load_alerts_for_rule_and_broker(due, rule, broker_id)
            if not silences.find_silence_for_alert(one, quiet)
        ]:
            refresh_alert_values(alerts, now)
            message = messages.build_firing_message(alerts, now, owners, escalated=True)
            pending, mark = Q(escalated_ms=None, acknowledged_ms=None), {"escalated_ms": now, "escalate_at_ms": None}
            written += enqueue_notification_once(message, alerts, to, pending=pending, mark=mark)
    return written


def _renotify_after_silences_end(now: int) -> None:
    """Schedule a new notification for open alerts whose silence has ended."""
    for silence in get_ended_silences(now):
        with transaction.atomic():
            if not Silence.objects.filter(pk=silence.pk, done=False).update(done=True):
                continue
            if silence.ends_ms <= silence.starts_ms:  # canceled before it started
                continue
            alerts = (
                get_alerts_announced_as_firing()
                .filter(state__in=OPEN, told_ms__lt=silence.ends_ms)
                .select_related("rule", "broker")
            )
            ids = [alert.pk for alert in alerts if silences.is_alert_matched_by_silence(silence, alert)]
            for first in range(0, len(ids), BATCH):
                Alert.objects.filter(pk__in=ids[first : first + BATCH]).update(tell_again=True)


def _schedule_reminders(now: int) -> None:
    """Schedule reminders for unacknowledged alerts that have been firing for hours."""
    for group in list(get_alert_groups_needing_reminder(now)):
        firing = get_alerts_announced_as_firing().filter(
            state=AlertPhase.FIRING, **{name: group[name] for name in GROUP}
        )
        firing.filter(acknowledged_ms=None).update(tell_again=True)


def _notify_about_resolved_alerts(now: int) -> int:
    """Send "resolved" notifications to the channels that were notified when the alerts fired.

    The notification is delayed if other alerts with the same rule, broker and team are still firing.
    """
    over = get_alerts_announced_as_firing().exclude(state__in=OPEN)
    groups = over.order_by().values_list(*GROUP).annotate(Min("ended_ms"))
    written = 0
    for rule_id, broker_id, team_id, first_ms in list(groups):
        group = Alert.objects.filter(rule=rule_id, broker=broker_id, team_id=team_id)
        open_yet = group.filter(state__in=OPEN, told_ms__isnull=False)
        still = list(open_yet.values_list("told_ms", "escalated_ms"))
        if still:
            told_ms = group.filter(end_told_ms__lte=now).aggregate(last=Max("end_told_ms"))["last"]
            if not is_resolved_notification_due(first_ms or now, told_ms, now):
                continue
        alerts = load_alerts_for_rule_and_broker(over.filter(team_id=team_id), Rule.objects.get(pk=rule_id), broker_id)
        if not alerts:
            continue
        still_ms = {at_ms for times in still for at_ms in times if at_ms is not None}
        message = messages.build_resolved_message(alerts, now, list_incidents_to_close(alerts, still_ms), len(still))
        written += enqueue_notification_once(
            message, alerts, get_channels_notified_of_alerts(alerts), pending=Q(), mark={"end_told_ms": now}
        )
    return written


def _notify_about_failing_channels(now: int) -> int:
    """Report each failing notification channel, with its undelivered messages, to the fallback channels."""
    written = 0
    for channel in get_failing_channels(now):
        others = list(Channel.objects.filter(enabled=True, fallback=True).exclude(pk=channel.pk))
        if not others:
            continue
        waiting = Notification.objects.filter(channel=channel, outcome=Notification.Outcome.DUE).order_by("-pk")
        titles = [row.message["title"] for row in waiting[: messages.MOST_LINES]]
        message = messages.build_channel_failure_message(channel, titles, waiting.count(), now)
        with transaction.atomic():
            if get_failing_channels(now).filter(pk=channel.pk).update(failure_told_ms=now):
                written += enqueue_notifications(Notification.Kind.CHANNEL, message, others, now)
    return written


def is_notification_due(first_ms: int, last_ms: int, told_ms: int | None, now_ms: int) -> bool:
    """Return whether it is time to send a notification for a group of new alerts.

    Notifications are delayed briefly, so that alerts that fire close together share one notification.

    - `first_ms`, `last_ms`: when the group's first and last new alerts fired.
    - `told_ms`: when the group's previous notification was sent, or None.
    """
    if told_ms is not None and abs(now_ms - told_ms) < AGAIN_MS:
        return False
    return abs(now_ms - last_ms) >= SETTLED_MS or abs(now_ms - first_ms) >= WAIT_MS


def is_resolved_notification_due(first_ms: int, told_ms: int | None, now_ms: int) -> bool:
    """Return whether it is time to send a "resolved" notification for a partly resolved group of alerts.

    - `first_ms`: when the first of the alerts resolved.
    - `told_ms`: when the group's previous "resolved" notification was sent, or None.
    """
    return abs(now_ms - first_ms) >= ENDS_WAIT_MS and (told_ms is None or abs(now_ms - told_ms) >= AGAIN_MS)
