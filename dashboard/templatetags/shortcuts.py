"""Tags for favorites, saved views and copying. Templates need no `load` for them."""

from __future__ import annotations

from collections import Counter
from typing import Any

from django import template

from dashboard.accounts.models import Pin
from dashboard.accounts.pins import pins_for
from dashboard.queries.find.pins import pin_label, pin_url

register = template.Library()


@register.inclusion_tag("components/favorite_button.html", takes_context=True)
def favorite_button(context: template.Context, kind: str, broker_id: int, vhost: str, name: str) -> dict[str, Any]:
    """Render the star for the title of a `queue` or an `exchange`."""
    target = (kind, broker_id, vhost, name)
    pressed = any((pin.kind, pin.broker_id, pin.vhost, pin.name) == target for pin in pins_for(context["request"]))
    url = pin_url(Pin(kind=kind, broker_id=broker_id, vhost=vhost, name=name))
    return {"kind": kind, "broker_id": broker_id, "vhost": vhost, "name": name, "url": url, "pressed": pressed}


@register.inclusion_tag("components/copy_button.html")
def copy_button(text: str, what: str = "") -> dict[str, str]:
    """Render a button that copies `text`. `what` names the text for screen readers: "token"."""
    return {"text": text, "what": what}


@register.simple_tag(takes_context=True)
def pin_groups(context: template.Context) -> list[tuple[str, list[dict[str, Any]]]]:
    """Return the sidebar's non-empty groups of pins. Favorites with the same name also show where they are."""
    pins = pins_for(context["request"])
    names = Counter((pin.kind, pin.name) for pin in pins)
    on_broker = Counter((pin.kind, pin.name, pin.broker_id) for pin in pins)
    groups: dict[str, list[dict[str, Any]]] = {"Favorites": [], "Saved views": []}
    for pin in pins:
        place = ""
        if pin.broker and names[pin.kind, pin.name] > 1:
            place = pin.vhost if on_broker[pin.kind, pin.name, pin.broker_id] > 1 else pin.broker.name
        link = {"pin": pin, "label": pin_label(pin), "url": pin_url(pin), "place": place}
        groups["Saved views" if pin.kind == Pin.Kind.VIEW else "Favorites"].append(link)
    return [(title, links) for title, links in groups.items() if links]
