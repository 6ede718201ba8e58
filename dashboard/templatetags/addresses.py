"""Tag `link`: the address of a page with its query. Every template has it without `load`."""

from __future__ import annotations

from urllib.parse import quote

from django import template
from django.urls import reverse

register = template.Library()
# Operations whose form is a page of its own.
_PAGES = {"queue.declare": "pages:new_queue"}


@register.simple_tag
def link(page: str, *place: object, **query: object) -> str:
    """Return the address of a page: `place` are the arguments of its path, `query` what stands behind the `?`."""
    parameters = "&".join(f"{name}={quote(str(value), safe='')}" for name, value in query.items())
    return f"{reverse(page, args=place)}?{parameters}"


@register.simple_tag
def declare_url(broker_id: int, operation: str, **values: object) -> str:
    """Return the address of an operation's form, filled with some values."""
    page = _PAGES.get(operation)
    query = {name: value for name, value in values.items() if value}
    return link(page, broker_id, **query) if page else link("pages:operation", broker_id, operation, **query)
