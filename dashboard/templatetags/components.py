"""What repeats on pages, as tags with named arguments. Templates need no `load` for them; `/components` shows them."""

from __future__ import annotations

import datetime as dt
import html
import inspect
from collections.abc import Callable
from typing import Any, Literal, ParamSpec, cast

from django import template
from django.core.paginator import Page
from django.template.base import Parser, Token
from django.template.defaultfilters import stringfilter
from django.template.defaulttags import querystring
from django.template.library import SimpleBlockNode
from django.template.loader import render_to_string
from django.utils import timezone
from django.utils.html import conditional_escape, escape, format_html, strip_tags
from django.utils.safestring import SafeString

from dashboard import cell_markup, formats

register = template.Library()
_P = ParamSpec("_P")
_SLOTS = "component_slots"
# The element, heading and role of each kind of dialog.
_DIALOGS = {
    "page": ("div", "h1", "group"),
    "inline": ("div", "h3", "group"),
    "popover": ("div", "h2", "dialog"),
    "modal": ("dialog", "h2", ""),
}


@register.filter(is_safe=True)
@stringfilter
def unturned(text: str) -> str:
    """Show hidden characters that turn the direction of writing; templates have it on each name by itself."""
    return formats.unturned(text)


@register.simple_tag
def icon(name: str, *, small: bool = False) -> SafeString:
    """Draw an icon of templates/shell/sprite.html in the colour of the text beside it, which says what it means."""
    css = "ic ic--s" if small else "ic"
    return SafeString(f'<svg class="{css}" aria-hidden="true"><use href="#i-{escape(name)}"/></svg>')


@register.simple_tag
def state_icon(name: str, *, tone: str | None = None, label: str = "") -> SafeString:
    """Draw the icon of a state, in its own colour or a tone's (empty: the text's). `label`: where no text says it."""
    return SafeString(cell_markup.state_icon(str(name), str(name if tone is None else tone), str(label)))


@register.simple_tag
def moment(at: dt.datetime, *, seconds: bool = False) -> SafeString:
    """Write a moment to the minute, or to the second; the whole time is its tip."""
    at_ms = round(at.timestamp() * 1000)
    return format_html(
        '<time datetime="{}" tabindex="0" data-tip="{}">{}</time>',
        timezone.localtime(at).isoformat(),
        formats.full_time(at_ms),
        formats.clock(at_ms) if seconds else formats.time_of_day(at_ms),
    )


@register.simple_block_tag
def callout(content: SafeString, tone: str, *, role: str = "") -> SafeString:
    """Draw a message across the page. `role`: `alert` or `status` where it comes while somebody reads."""
    spoken = format_html(' role="{}"', role) if role else ""
    icon_of = SafeString(cell_markup.state_icon(tone, tone))
    return format_html('<div class="callout callout--{}"{}>{}{}</div>', tone, spoken, icon_of, content)


@register.simple_block_tag(takes_context=True)
def slot(context: template.Context, content: SafeString, name: str) -> str:
    """Pass markup to the enclosing component as its argument `name`. Both tags must be in the same template."""
    context.render_context[_SLOTS][name] = content
    return ""


class _ComponentNode(SimpleBlockNode):
    """A block tag that adds the slots in its content to its keyword arguments."""

    def get_resolved_arguments(self, context: template.Context) -> tuple[list[Any], dict[str, Any]]:
        outer = context.render_context.get(_SLOTS)
        slots: dict[str, SafeString] = {}
        context.render_context[_SLOTS] = slots
        args, kwargs = super().get_resolved_arguments(context)
        context.render_context[_SLOTS] = outer
        return args, kwargs | slots


def _component(function: Callable[_P, SafeString]) -> Callable[_P, SafeString]:
    """Register a `simple_block_tag` that accepts slots."""
    register.simple_block_tag(function, takes_context="context" in inspect.signature(function).parameters)
    parse = register.tags[function.__name__]

    @register.tag(function.__name__)
    def parse_with_slots(parser: Parser, token: Token) -> _ComponentNode:
        node = cast("SimpleBlockNode", parse(parser, token))
        return _ComponentNode(node.nodelist, node.func, node.takes_context, node.args, node.kwargs, node.target_var)

    return function


def _element(name: str, css: str, *children: Any, **attributes: Any) -> SafeString:
    """Return an element with escaped children. `data_key` becomes `data-key`; "" and False omit an attribute."""
    written = "".join(
        f" {key.replace('_', '-')}" + ("" if value is True else f'="{conditional_escape(value)}"')
        for key, value in {"class": " ".join(css.split()), **attributes}.items()
        if value != "" and value is not False
    )
    return SafeString(f"<{name}{written}>{''.join(map(conditional_escape, children))}</{name}>")


def _optional(name: str, css: str, content: object) -> str:
    """Return an element, or nothing if it would be empty. The number 0 is content."""
    return _element(name, css, content) if str(content).strip() else ""


def _plain(markup: str) -> str:
    """Return the text of a title, for an `aria-label`."""
    return html.unescape(strip_tags(markup)).strip() if isinstance(markup, SafeString) else markup


@_component
def page_header(
    context: template.Context,
    content: SafeString,
    title: str = "",
    *,
    crumbs: str = "",
    summary: str = "",
    details: str = "",
) -> SafeString:
    """Render the top of a page, and its section's tabs. The content is its actions; `details` follows the summary."""
    text = _optional("p", "crumb", crumbs), _element("h1", "", title), _optional("p", "ph__s", summary), details
    header = _element("header", "ph", _element("div", "ph__t", *text), _optional("div", "row", content))
    nav = context.get("nav")
    if not nav or not nav.tabs:
        return header
    links = [
        tab(link.url, link.label, link.url, link.url if link.current else "", count=link.count) for link in nav.tabs
    ]
    return header + tabs(SafeString("".join(links)), nav.section.label)


@register.simple_block_tag
def card_header(content: SafeString, title: str, *, note: str = "", state: str = "") -> SafeString:
    """Render only the header of a card, for a section inside one. The content follows the note."""
    before = state_icon(state) if state else ""
    return _element("header", "card__h", before, _element("h2", "", title), _optional("span", "t3", note), content)


@_component
def card(
    content: SafeString,
    title: str = "",
    *,
    note: str = "",
    state: str = "",
    details: str = "",
    actions: str = "",
    label: str = "",
    flush: bool = True,
    css: str = "",
    element: str = "section",
    **attributes: object,
) -> SafeString:
    """Render a card. Its header has a `state` icon, the title, a `note`, `details`, and `actions` on the right.

    Without a title there is no header, and `label` names the card. `flush=False` lets the content overflow.
    """
    after = format_html("{}{}", details, _optional("div", "row push", actions))
    header = card_header(after, title, note=note, state=state) if title else ""
    css = f"card card--flush {css}" if flush else f"card {css}"
    return _element(element, css, header, content, aria_label=label or _plain(title), **attributes)


@register.simple_tag
def column(label: str, css: str = "", *, unit: str = "", tip: str = "") -> SafeString:
    """Render a column header. `css`: `num` aligns right, `m0` and `p2` to `p4` hide it when narrow, `vh` hides text."""
    text = _element("span", "vh", label) if "vh" in css.split() else label
    if unit:
        text = format_html('{} <span class="unit">{}</span>', text, unit)
    if tip:
        text = _element("span", "", text, tabindex=0, data_tip=tip)
    return _element("th", " ".join(name for name in css.split() if name != "vh"), text, scope="col")


@_component
def table(
    content: SafeString,
    label: str,
    *headers: str,
    columns: str = "",
    caption: str = "",
    wrap: bool = False,
    css: str = "",
    frame_css: str = "",
    **attributes: object,
) -> SafeString:
    """Render a scrollable table around its rows. Other keyword arguments become attributes of the `tbody`.

    A header is "Label" or "Label|css", as for `column`. The slot `columns` adds headers that need more than that.
    """
    head = _element("tr", "", *(column(*header.split("|")) for header in headers), columns)
    parts = _element("caption", "vh", caption or label), _element("thead", "", head)
    css = f"tbl tbl--wrap {css}" if wrap else f"tbl {css}"
    whole = _element("table", css, *parts, _element("tbody", "", content, **attributes))
    return _element("div", f"tw {frame_css}", whole, tabindex=0, role="group", aria_label=label)


@register.simple_block_tag
def tabs(content: SafeString, label: str) -> SafeString:
    """Render a row of `tab` links."""
    return _element("nav", "tabs", content, aria_label=label)


@_component
def tab(content: SafeString, label: str, name: str, current: str, *, count: object = "") -> SafeString:
    """Render a tab whose URL is the content. It is selected if its `name` is the `current` one."""
    number = format_html(' <span class="n">{}</span>', count) if count != "" else ""
    return _element("a", "", label, number, href=content, aria_current="page" if name == current else "")


@register.simple_block_tag(takes_context=True)
def pager(
    context: template.Context,
    content: SafeString,
    previous: object = None,
    following: object = None,
    *,
    page: Page[Any] | None = None,
    by: str = "page",
    dated: bool = False,
) -> str:
    """Render a card's footer: the content, and links to the previous and the next page that keep the current filters.

    Pass a Django `page`, or the values of the query parameter `by` ("after before" names one for each direction).
    `dated` labels the links Newer and Older.
    """
    if page is not None:
        previous, following = page.number - 1, page.has_next() and page.number + 1
    names = by.split()
    urls = [
        querystring(context, None, **(dict.fromkeys(names) | {name: value})) if value else ""
        for name, value in ((names[0], previous), (names[-1], following))
    ]
    links = _optional("span", "row row--tight push", page_links(urls[0], urls[1], dated=dated))
    return _optional("footer", "card__f", format_html("{}{}", _optional("span", "", content), links))


@register.simple_tag
def page_links(previous_url: str, next_url: str, *, dated: bool = False, fixed: bool = False, swap: str = "") -> str:
    """Render only a pager's links. `fixed` shows a missing one as disabled. `swap` names a list that htmx loads."""
    labels = ("Newer", "Older") if dated else ("Previous", "Next")
    links = []
    for url, rel, label in zip((previous_url, next_url), ("prev", "next"), labels, strict=True):
        if url:
            link_id = swap and f"{swap}-{label.lower()}"
            links.append(_element("a", "btn btn--s", label, id=link_id, rel=rel, href=url, hx_get=swap and url))
        elif fixed:
            links.append(_element("button", "btn btn--s", label, type="button", disabled=True))
    return SafeString("".join(links))


@_component
def dialog(
    content: SafeString,
    title: str = "",
    *,
    buttons: str = "",
    kind: Literal["page", "inline", "popover", "modal"] = "page",
    method: str = "",
    action: str = "",
    css: str = "",
    **attributes: object,
) -> SafeString:
    """Render a dialog. With a `method`, its content and `buttons` are a form.

    `kind`: the whole `page`, `inline` in a card, a `popover` that a button opens by its `id`, or a `modal` that a
    script opens.
    """
    element, heading, role = _DIALOGS[kind]
    parts = [
        _element(heading, "dialog__h", title),
        _element("div", "dialog__b stack", content),
        _element("div", "dialog__f", buttons),
    ]
    if method:
        parts = [
            _element("form", "", *parts, method=method, action=action, novalidate=attributes.pop("novalidate", ""))
        ]
    css = f"dialog dialog--here {css}" if role == "group" else f"dialog {css}"
    return _element(element, css, *parts, role=role, popover=kind == "popover", aria_label=_plain(title), **attributes)


@register.simple_block_tag
def empty_state(content: SafeString, title: str = "") -> SafeString:
    """Draw what stands where there is nothing to list: why there is nothing, and what to do."""
    heading = format_html("<b>{}</b>", title) if title else ""
    return format_html(
        '<div class="blank">{}{}{}</div>', SafeString(render_to_string("shell/burrow.html")), heading, content
    )


@register.simple_tag
def broker_label(broker: Any) -> SafeString:
    """Render a broker's name, with a mark if it is in production. Takes anything with `name` and `production`."""
    mark = SafeString(' <span class="env env--prod">Production</span>') if broker.production else ""
    return format_html("<bdi>{}</bdi>{}", formats.unturned(broker.name), mark)
