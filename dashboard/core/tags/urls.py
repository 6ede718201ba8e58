"""Template tags that build URLs. They are available without `load`."""

from urllib.parse import quote

from django import template
from django.urls import reverse

from dashboard.core.config.base_path import API_ROOT

register = template.Library()
# Operations whose form has its own page.
_PAGES = {"queue.declare": "pages:new_queue"}


@register.simple_tag
def link(page: str, *place: object, **query: object) -> str:
    """Return a page's URL, with `place` as its path arguments and `query` as its query parameters."""
    parameters = "&".join(f"{name}={quote(str(value), safe='')}" for name, value in query.items())
    return f"{reverse(page, args=place)}?{parameters}"


@register.simple_tag
def declare_url(broker_id: int, operation: str, **values: object) -> str:
    """Return the URL of the form for a broker operation, such as declaring a queue, prefilled with the given values."""
    page = _PAGES.get(operation)
    query = {name: value for name, value in values.items() if value}
    return link(page, broker_id, **query) if page else link("pages:operation", broker_id, operation, **query)


@register.simple_tag(takes_context=True)
def access_tab_url(context: template.Context, page: str, *, tab: str | None = None) -> str:
    """Return the URL of an Access tab, keeping the current tab's vhost or, on a detail page, the top bar's.

    `tab` overrides the context's current tab.
    """
    if context.get("tab") if tab is None else tab:
        vhost = context["request"].GET.get("vhost")
    else:
        vhost = (nav := context.get("nav")) and nav.scope.vhost
    name, broker_id = f"pages:{page}", context["broker"].pk
    return link(name, broker_id, vhost=vhost) if vhost else reverse(name, args=[broker_id])


@register.simple_tag
def api_root() -> str:
    """Return the path of the REST API, without a trailing slash."""
    return API_ROOT
