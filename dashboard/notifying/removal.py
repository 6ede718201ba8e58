"""When a rule or a broker is deleted with its alerts, channels that heard that they fire hear that they are over.

Nobody could do so afterwards, and an incident that a notification opened elsewhere would stay open for ever.
"""

from __future__ import annotations

from typing import Any

from django.db.models import Q
from django.db.models.signals import pre_delete
from django.dispatch import receiver

from brokers import leases
from brokers.alerts.models import OPEN, Notification, Rule
from brokers.leases import now_ms
from brokers.registry.models import Broker


@receiver(pre_delete, sender=Rule)
@receiver(pre_delete, sender=Broker)
def tell_end(instance: Rule | Broker, **_: Any) -> None:
    """Write the ends of what still fires, in the transaction that deletes it."""
    # Each process of Django imports this module, few delete anything.
    from brokers.alerts.delivery import LEASE_MS  # noqa: PLC0415
    from dashboard.notifying import messages  # noqa: PLC0415
    from dashboard.notifying.compose import beginnings, incidents, notified_channels, notify, read_group  # noqa: PLC0415
    from dashboard.notifying.due_check import notified  # noqa: PLC0415

    now, is_rule = now_ms(), isinstance(instance, Rule)
    groups = notified().filter(**{"rule" if is_rule else "broker": instance})
    for rule_id, broker_id in list(groups.order_by().values_list("rule_id", "broker_id").distinct()):
        alerts = read_group(notified(), Rule.objects.get(pk=rule_id), broker_id)
        for alert in alerts:
            if alert.state in OPEN:
                alert.ended_ms, alert.ended_by = now, "rule" if is_rule else "broker"
        # The notification must not name what is about to go. Without that nothing would keep the messages in order, so
        # that those who have not heard of the beginning hear nothing.
        waiting = beginnings(alerts).filter(leases.free(now, LEASE_MS), outcome=Notification.Outcome.DUE)
        # One that is being sent now may arrive.
        heard = beginnings(alerts).filter(Q(tries__gt=0) | ~leases.free(now, LEASE_MS)).values("channel")
        to = list(notified_channels(alerts).filter(pk__in=heard))
        waiting.update(outcome=Notification.Outcome.GIVEN_UP, next_try_ms=None)
        notify(Notification.Kind.RESOLVED, messages.resolved(alerts, now, incidents(alerts)), to, now)
