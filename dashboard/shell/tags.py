"""Template tags for favorites, saved views, copy buttons and page headings. They need no `{% load %}`."""

from collections import Counter
from typing import Any

from django import template
from django.template.loader import render_to_string
from django.utils.safestring import SafeString

from dashboard.accounts.models import Pin
from dashboard.accounts.pins import get_cached_favorites_and_saved_views
from dashboard.shell.queries.pins import get_pin_label, get_pin_url

register = template.Library()


@register.inclusion_tag("core/components/favorite_button.html", takes_context=True)
def favorite_button(context: template.Context, kind: str, broker_id: int, vhost: str, name: str) -> dict[str, Any]:
    """Render the star button that marks a queue or exchange as a favorite. `kind` is "queue" or "exchange"."""
    target = (kind, broker_id, vhost, name)
    pressed = any(
        (pin.kind, pin.broker_id, pin.vhost, pin.name) == target
        for pin in get_cached_favorites_and_saved_views(context["request"])
    )
    url = get_pin_url(Pin(kind=kind, broker_id=broker_id, vhost=vhost, name=name))
    return {"kind": kind, "broker_id": broker_id, "vhost": vhost, "name": name, "url": url, "pressed": pressed}


@register.inclusion_tag("core/components/copy_button.html")
def copy_button(text: str, what: str = "") -> dict[str, str]:
    """Render a button that copies `text`. `what` tells screen readers what is copied, such as "token"."""
    return {"text": text, "what": what}


@register.filter
def in_path(vhost: str) -> str:
    """Return a vhost's name for use between slashes, where the name "/" would look like another separator."""
    return {"/": "(default vhost)", "": "(unnamed vhost)"}.get(vhost, vhost)


@register.simple_block_tag
def part_header(content: SafeString, title: str, anchor: str, manual: str, summary: str = "") -> SafeString:
    """Render the heading of one part of a page, with a link to its manual page. The content is the part's buttons."""
    actions = SafeString(content.strip())
    context = {"title": title, "anchor": anchor, "manual": manual, "summary": summary, "actions": actions}
    return render_to_string("shell/part_header.html", context)


@register.simple_tag(takes_context=True)
def pin_groups(context: template.Context) -> list[tuple[str, list[dict[str, Any]]]]:
    """Return the sidebar's "Favorites" and "Saved views" as (heading, links) pairs, omitting empty groups.

    If two favorites have the same name, their links also show the broker or vhost.
    """
    pins = get_cached_favorites_and_saved_views(context["request"])
    names = Counter((pin.kind, pin.name) for pin in pins)
    on_broker = Counter((pin.kind, pin.name, pin.broker_id) for pin in pins)
    groups: dict[str, list[dict[str, Any]]] = {"Favorites": [], "Saved views": []}
    for pin in pins:
        place = ""
        if pin.broker and names[pin.kind, pin.name] > 1:
            place = pin.vhost if on_broker[pin.kind, pin.name, pin.broker_id] > 1 else pin.broker.name
        link = {"pin": pin, "label": get_pin_label(pin), "url": get_pin_url(pin), "place": place}
        groups["Saved views" if pin.kind == Pin.Kind.VIEW else "Favorites"].append(link)
    return [(title, links) for title, links in groups.items() if links]
