"""Favorites and saved views as links, for the sidebar and the command palette."""

from __future__ import annotations

from dashboard.accounts.models import Pin
from dashboard.formats import visible
from dashboard.queries.queues.addresses import exchange_url, queue_url


def pin_url(pin: Pin) -> str:
    """Return the URL that a pin opens."""
    if pin.kind == Pin.Kind.VIEW or pin.broker_id is None:
        return pin.path
    return (queue_url if pin.kind == Pin.Kind.QUEUE else exchange_url)(pin.broker_id, pin.vhost, pin.name)


def pin_label(pin: Pin) -> str:
    """Return the text of a pin's link."""
    return visible(pin.name) if pin.name else "(AMQP default)"
