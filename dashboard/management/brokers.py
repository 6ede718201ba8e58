"""Brokers by their names, for commands."""

from __future__ import annotations

from django.core.management.base import CommandError

from brokers.registry.models import Broker

_MOST_NAMED = 20


def broker_named(name: str) -> Broker:
    """Return a broker by its name in Warren. Raises CommandError that lists the names there are."""
    broker = Broker.objects.filter(name=name).first()
    if broker is None:
        names = list(Broker.objects.order_by("name").values_list("name", flat=True)[: _MOST_NAMED + 1])
        more = ", …" if len(names) > _MOST_NAMED else ""
        hint = f"There are: {', '.join(names[:_MOST_NAMED])}{more}." if names else "Warren has no broker yet."
        raise CommandError(f"There is no broker named {name}. {hint}")
    return broker
