"""Announces open problems as resolved when their rule or broker is deleted.

Otherwise, the incidents that they opened in external services would stay open forever.
"""

from collections import defaultdict
from typing import Any

from django.db.models import Q
from django.db.models.signals import pre_delete
from django.dispatch import receiver

from brokers.alerts.models import OPEN, Notification, Rule
from brokers.core import clock, leases
from brokers.registry.models import Broker


@receiver(pre_delete, sender=Rule)
@receiver(pre_delete, sender=Broker)
def send_resolved_notifications_on_delete(instance: Rule | Broker, **_: Any) -> None:
    """Queue "resolved" notifications for the alerts of a rule or broker that is being deleted."""
    # Import lazily: every Django process loads this module, but few delete anything.
    from brokers.alerts.text.words import ENDS  # noqa: PLC0415
    from brokers.notifications.delivery import LEASE_MS  # noqa: PLC0415
    from brokers.notifications.due_check import get_open_recipients  # noqa: PLC0415
    from brokers.notifications.outbox import enqueue_resolved_notification  # noqa: PLC0415
    from brokers.notifications.routing.resolutions import build_resolution  # noqa: PLC0415
    from brokers.notifications.text import layout  # noqa: PLC0415

    now, reason = clock.now_ms(), "deleted" if isinstance(instance, Rule) else "broker"
    notified = get_open_recipients().filter(Q(alert__rule=instance) if reason == "deleted" else Q(broker=instance))
    groups = defaultdict(list)
    for row in notified.exclude(sent_ms=None).order_by("pk").prefetch_related("broker"):
        groups[row.channel_id, row.group].append(row)
    is_idle = leases.build_available_lease_filter(now, LEASE_MS)
    for (channel_id, group), rows in groups.items():
        alerts = layout.load_alerts(rows)
        for alert in alerts:
            if alert.state in OPEN:
                alert.ended_ms, alert.ended_by = now, reason
        members = get_open_recipients().filter(channel_id=channel_id, group=group).exclude(sent_ms=None)
        if isinstance(instance, Rule) and (still := list(members.exclude(alert__rule=instance))):
            # The other symptoms of a failing queue keep its notifications and its pager incident.
            enqueue_resolved_notification(build_resolution(rows, alerts, still, now), rows)
            continue
        firing = Notification.objects.filter(
            kind=Notification.Kind.FIRING,
            channel_id=channel_id,
            group=group,
            created_ms__gte=min(row.first_sent_ms or 0 for row in rows),
        )
        # A channel that can't have received anything gets neither notification. One that is being sent may arrive.
        may_know = firing.filter(Q(tries__gt=0) | ~is_idle).exists()
        firing.filter(is_idle, outcome=Notification.Outcome.DUE).update(
            outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None
        )
        if may_know:
            enqueue_resolved_notification(build_resolution(rows, alerts, (), now, ENDS[reason]), rows)
