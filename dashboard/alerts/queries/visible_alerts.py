"""Decides which alerts a user can see.

To see an alert about a vhost or an object in it, the user needs access to that vhost. For any other alert, the user
needs access to the whole broker.
"""

from django.db.models import Case, F, QuerySet, When

from brokers.alerts.models import Alert
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights

# A query expression for an alert's vhost, which is empty for nodes and brokers.
PLACE = Case(When(kind=Kind.VHOST.value, then=F("object")), default=F("vhost"))


def get_visible_brokers(rights: Rights) -> dict[int, Broker]:
    """Return the brokers that a user can see, by ID."""
    return {broker.pk: broker for broker in Broker.objects.order_by("name") if rights.can_see_broker(broker.pk)}


def can_view_alert(rights: Rights, alert: Alert) -> bool:
    vhost = alert.object if alert.kind == Kind.VHOST else alert.vhost
    return can_view_alerts_in_vhost(rights, alert.broker_id, vhost)


def can_view_alerts_in_vhost(rights: Rights, broker_id: int, vhost: str) -> bool:
    """An empty `vhost` stands for the alerts about the broker itself and its nodes."""
    return rights.can_see_whole_broker(broker_id) or (bool(vhost) and rights.can_see_vhost(broker_id, vhost))


def list_visible_alert_ids(rights: Rights, alerts: QuerySet[Alert]) -> list[int]:
    """Return the IDs of the alerts in a queryset that the user can see, without loading the models."""
    rows = alerts.annotate(place=PLACE).values_list("pk", "broker_id", "place")
    return [pk for pk, broker_id, vhost in rows.iterator() if can_view_alerts_in_vhost(rights, broker_id, vhost)]
