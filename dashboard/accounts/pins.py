"""A member's favorites and saved views."""

from urllib.parse import parse_qs, urlsplit

from django.http import Http404, HttpRequest
from django.urls import resolve

from brokers.registry.models import Broker
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.models import Pin, User
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.core.config.base_path import BASE_PATH

# The limit applies separately to favorites and to saved views.
MAX_PINS = 50
_MAX_VHOST_LENGTH = 255


class PinError(Exception):
    """A favorite or saved view could not be saved. The error message is shown to the user."""


def list_favorites_and_saved_views(rights: Rights) -> list[Pin]:
    """Return the user's pins sorted by name, except those on brokers or vhosts that they can no longer access."""
    if rights.user_id is None:
        return []
    pins = Pin.objects.filter(user_id=rights.user_id).select_related("broker")
    pins = pins.only("kind", "vhost", "name", "path", "broker__name", "broker__production")
    return sorted((pin for pin in pins if _is_visible(rights, pin)), key=lambda pin: (pin.name.casefold(), pin.pk))


def get_cached_favorites_and_saved_views(request: HttpRequest) -> list[Pin]:
    """Return the current user's favorites and saved views, cached on the request."""
    pins: list[Pin] | None = getattr(request, "_warren_pins", None)
    if pins is None:
        pins = request._warren_pins = list_favorites_and_saved_views(get_request_rights(request))  # type: ignore[attr-defined] # noqa: SLF001
    return pins


def add_favorite(user: User, rights: Rights, kind: str, broker: Broker, vhost: str, name: str) -> None:
    """Add a queue or an exchange to the user's favorites, unless it is already there.

    Raises PinError if the user has too many favorites, and Http404 if the user can't see the vhost.
    """
    require_vhost_access(rights, broker, vhost)
    others = [
        pin
        for pin in list_favorites_and_saved_views(rights)
        if pin.kind != Pin.Kind.VIEW
        and (pin.kind, pin.broker_id, pin.vhost, pin.name) != (kind, broker.pk, vhost, name)
    ]
    if len(others) >= MAX_PINS:
        raise PinError(f"You can have up to {MAX_PINS} favorites. Remove one first.")
    Pin.objects.get_or_create(user=user, kind=kind, broker=broker, vhost=vhost, name=name)


def save_view(user: User, rights: Rights, name: str, path: str) -> None:
    """Save a page's URL path as one of the user's saved views, replacing any view with the same name.

    Raises PinError if the page can't be saved or the user has too many views.
    """
    if (
        sum(pin.kind == Pin.Kind.VIEW and pin.name != name for pin in list_favorites_and_saved_views(rights))
        >= MAX_PINS
    ):
        raise PinError(f"You can have up to {MAX_PINS} saved views. Remove one first.")
    url = urlsplit(path)
    vhost = parse_qs(url.query).get("vhost", [""])[-1]
    try:
        broker_id = resolve(url.path).kwargs.get("broker_id")
        broker = None if broker_id is None else get_broker_or_404(rights, broker_id)
        if broker and vhost:
            require_vhost_access(rights, broker, vhost)
    except Http404 as error:
        raise PinError("This page can't be saved as a view.") from error
    if len(vhost) > _MAX_VHOST_LENGTH or "\0" in vhost:
        raise PinError("This page can't be saved as a view.")
    # Saved views keep working if the base path changes.
    values = {"broker": broker, "vhost": vhost, "path": path.removeprefix(BASE_PATH)}
    Pin.objects.update_or_create(user=user, kind=Pin.Kind.VIEW, name=name, defaults=values)


def _is_visible(rights: Rights, pin: Pin) -> bool:
    if pin.broker_id is None:
        return True
    return rights.can_see_vhost(pin.broker_id, pin.vhost) if pin.vhost else rights.can_see_broker(pin.broker_id)
