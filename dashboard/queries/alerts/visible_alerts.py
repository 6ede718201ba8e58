"""Which alerts a person sees: those of a vhost's objects with the vhost, all others with the whole broker."""

from __future__ import annotations

from django.db.models import Case, F, QuerySet, When

from brokers.alerts.models import Alert, AlertPhase
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights, Role

# An alert that recovers still fires: it is over when it has ended.
FIRING = (AlertPhase.FIRING, AlertPhase.RECOVERING)
# The vhost that an alert is about, in a query; empty for nodes and brokers.
PLACE = Case(When(kind=Kind.VHOST.value, then=F("object")), default=F("vhost"))


def visible_brokers(rights: Rights) -> dict[int, Broker]:
    """Return the brokers that a user can see, by ID."""
    return {broker.pk: broker for broker in Broker.objects.order_by("name") if rights.sees_broker(broker.pk)}


def vhost_of(alert: Alert) -> str:
    """Return the vhost that an alert is about, empty for a node or a broker."""
    return alert.object if alert.kind == Kind.VHOST else alert.vhost


def sees(rights: Rights, alert: Alert) -> bool:
    """Tell whether a person sees an alert."""
    return sees_place(rights, alert.broker_id, vhost_of(alert))


def sees_place(rights: Rights, broker_id: int, vhost: str) -> bool:
    """Tell whether a person sees alerts about a vhost, or (empty) about what is in none."""
    return rights.sees_whole(broker_id) or (bool(vhost) and rights.sees_vhost(broker_id, vhost))


def ids_seen(rights: Rights, alerts: QuerySet[Alert]) -> list[int]:
    """Return the ids of those alerts of a query that a person sees, in its order: there may be very many."""
    rows = alerts.annotate(place=PLACE).values_list("pk", "broker_id", "place")
    return [pk for pk, broker_id, vhost in rows.iterator() if sees_place(rights, broker_id, vhost)]


def reads_rules(rights: Rights) -> bool:
    """Tell whether a person may read rules and channels: they are about all brokers."""
    return rights.may(Role.VIEWER)
