"""Where a user may send messages to: brokers, and the vhosts and queues that are known of them."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Power, Rights

# A field suggests so many names; others can be typed.
_SUGGESTED = 500


@dataclass(frozen=True, slots=True)
class Places:
    """Brokers by id and name, and names of vhosts to suggest."""

    brokers: tuple[tuple[str, str], ...]
    vhosts: tuple[str, ...]


def places(rights: Rights) -> Places:
    """Return the places that a user may replay messages to. Two queries."""
    able = {scope.broker_id for scope in rights.scopes if scope.has(Power.REPLAY)}
    rows = Broker.objects.order_by("name").values_list("id", "name", "production")
    brokers = [
        (pk, f"{name} [Production]" if production else name)
        for pk, name, production in rows
        if None in able or pk in able
    ]
    tests = {pk: rights.can_test(pk, Power.REPLAY) for pk, _ in brokers}
    vhosts = BrokerObject.objects.filter(kind=Kind.VHOST, gone_ms=None, broker_id__in=tests).order_by("name")
    names = dict.fromkeys(name for pk, name in vhosts.values_list("broker_id", "name").iterator() if tests[pk](name))
    return Places(tuple((str(pk), name) for pk, name in brokers), tuple(names)[:_SUGGESTED])


def queue_names(broker_id: int, vhost: str, source: str | None = None) -> list[str]:
    """Return queues of a vhost to which messages can go, by name, without the one that they are from. One query."""
    rows = BrokerObject.objects.filter(kind=Kind.QUEUE, gone_ms=None, broker_id=broker_id, vhost=vhost)
    return list(rows.exclude(name=source).order_by("name").values_list("name", flat=True)[:_SUGGESTED])
