"""Announces firing alerts as resolved when their rule or broker is deleted.

Otherwise, the incidents that they opened in external services would stay open forever.
"""

from __future__ import annotations

from typing import Any

from django.db.models import Q
from django.db.models.signals import pre_delete
from django.dispatch import receiver

from brokers import clock, leases
from brokers.alerts.models import OPEN, Notification, Rule
from brokers.registry.models import Broker


@receiver(pre_delete, sender=Rule)
@receiver(pre_delete, sender=Broker)
def send_resolved_notifications_on_delete(instance: Rule | Broker, **_: Any) -> None:
    """Queue "resolved" notifications for the alerts of a rule or broker that is being deleted."""
    # Import lazily: every Django process loads this module, but few delete anything.
    from brokers.alerts.delivery import LEASE_MS  # noqa: PLC0415
    from dashboard.notifying import messages  # noqa: PLC0415
    from dashboard.notifying.due_check import GROUP, get_alerts_announced_as_firing  # noqa: PLC0415
    from dashboard.notifying.groups import (  # noqa: PLC0415
        enqueue_notifications,
        get_channels_notified_of_alerts,
        get_firing_notifications_for_alerts,
        list_incidents_to_close,
        load_alerts_for_rule_and_broker,
    )

    now, is_rule = clock.now_ms(), isinstance(instance, Rule)
    groups = get_alerts_announced_as_firing().filter(**{"rule" if is_rule else "broker": instance})
    for rule_id, broker_id, team_id in list(groups.order_by().values_list(*GROUP).distinct()):
        alerts = load_alerts_for_rule_and_broker(
            get_alerts_announced_as_firing().filter(team_id=team_id), Rule.objects.get(pk=rule_id), broker_id
        )
        for alert in alerts:
            if alert.state in OPEN:
                alert.ended_ms, alert.ended_by = now, "rule" if is_rule else "broker"
        # The resolution can't reference the deleted row, so nothing would keep it ordered after the firing
        # notification. Channels that haven't received that notification therefore get neither.
        waiting = get_firing_notifications_for_alerts(alerts).filter(
            leases.build_available_lease_filter(now, LEASE_MS), outcome=Notification.Outcome.DUE
        )
        # A notification that is being sent right now may still arrive.
        heard = (
            get_firing_notifications_for_alerts(alerts)
            .filter(Q(tries__gt=0) | ~leases.build_available_lease_filter(now, LEASE_MS))
            .values("channel")
        )
        to = list(get_channels_notified_of_alerts(alerts).filter(pk__in=heard))
        waiting.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
        enqueue_notifications(
            Notification.Kind.RESOLVED,
            messages.build_resolved_message(alerts, now, list_incidents_to_close(alerts)),
            to,
            now,
        )
