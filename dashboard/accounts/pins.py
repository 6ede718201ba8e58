"""A member's favorites and saved views."""

from __future__ import annotations

from urllib.parse import parse_qs, urlsplit

from django.http import Http404, HttpRequest
from django.urls import resolve

from brokers.registry.models import Broker
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.models import Pin, User
from dashboard.accounts.rights import Rights, rights_for

# For favorites and for saved views, each.
MAX_PINS = 50
_MAX_VHOST_LENGTH = 255


class PinError(Exception):
    """The pin was not saved. The message is for the member."""


def visible_pins(rights: Rights) -> list[Pin]:
    """Return the pins that the member may still see, by name, in one query."""
    if rights.user_id is None:
        return []
    pins = Pin.objects.filter(user_id=rights.user_id).select_related("broker")
    pins = pins.only("kind", "vhost", "name", "path", "broker__name", "broker__production")
    return sorted((pin for pin in pins if _is_visible(rights, pin)), key=lambda pin: (pin.name.casefold(), pin.pk))


def pins_for(request: HttpRequest) -> list[Pin]:
    """Return `visible_pins`, read once per request."""
    pins: list[Pin] | None = getattr(request, "_warren_pins", None)
    if pins is None:
        pins = request._warren_pins = visible_pins(rights_for(request))  # type: ignore[attr-defined] # noqa: SLF001
    return pins


def add_favorite(user: User, rights: Rights, kind: str, broker: Broker, vhost: str, name: str) -> None:
    """Add a queue or an exchange, unless it is a favorite already. Raises PinError and Http404."""
    check_vhost(rights, broker, vhost)
    others = [
        pin
        for pin in visible_pins(rights)
        if pin.kind != Pin.Kind.VIEW
        and (pin.kind, pin.broker_id, pin.vhost, pin.name) != (kind, broker.pk, vhost, name)
    ]
    if len(others) >= MAX_PINS:
        raise PinError(f"You can have up to {MAX_PINS} favorites. Remove one first.")
    Pin.objects.get_or_create(user=user, kind=kind, broker=broker, vhost=vhost, name=name)


def save_view(user: User, rights: Rights, name: str, path: str) -> None:
    """Save a local path under a name, replacing the member's view with that name. Raises PinError."""
    if sum(pin.kind == Pin.Kind.VIEW and pin.name != name for pin in visible_pins(rights)) >= MAX_PINS:
        raise PinError(f"You can have up to {MAX_PINS} saved views. Remove one first.")
    url = urlsplit(path)
    vhost = parse_qs(url.query).get("vhost", [""])[-1]
    try:
        broker_id = resolve(url.path).kwargs.get("broker_id")
        broker = None if broker_id is None else broker_or_404(rights, broker_id)
        if broker and vhost:
            check_vhost(rights, broker, vhost)
    except Http404 as error:
        raise PinError("This page can't be saved as a view.") from error
    if len(vhost) > _MAX_VHOST_LENGTH or "\0" in vhost:
        raise PinError("This page can't be saved as a view.")
    values = {"broker": broker, "vhost": vhost, "path": path}
    Pin.objects.update_or_create(user=user, kind=Pin.Kind.VIEW, name=name, defaults=values)


def _is_visible(rights: Rights, pin: Pin) -> bool:
    if pin.broker_id is None:
        return True
    return rights.sees_vhost(pin.broker_id, pin.vhost) if pin.vhost else rights.sees_broker(pin.broker_id)
