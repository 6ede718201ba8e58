"""Template tags for reusable UI components.

They are available without `{% load %}`. The page `/components` shows examples.
"""

import datetime as dt
import html
import inspect
from collections.abc import Callable
from typing import Any, Literal, cast

from django import template
from django.core.paginator import Page
from django.template.base import Parser, Token
from django.template.defaultfilters import stringfilter
from django.template.defaulttags import querystring
from django.template.library import SimpleBlockNode
from django.template.loader import render_to_string
from django.utils import timezone
from django.utils.html import conditional_escape, escape, format_html, format_html_join, strip_tags
from django.utils.safestring import SafeString

from brokers.core.text import formats
from dashboard.core import cell_markup, in_place

register = template.Library()
register.simple_tag(in_place.get_dialog_parent_url)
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
def escape_bidi(text: str) -> str:
    """Escape Unicode bidirectional control characters, so that they are visible and can't reorder the text."""
    return formats.escape_bidi_controls(text)


@register.filter
def code_spans(text: str) -> SafeString:
    """Escape the text, and show the parts between backticks as code."""
    parts = enumerate(formats.escape_bidi_controls(text).split("`"))
    return format_html_join(
        "", "{}", ((format_html("<code>{}</code>", part) if at % 2 else part,) for at, part in parts)
    )


@register.simple_tag
def bdi(name: str) -> SafeString:
    """Render a user-chosen name in a `<bdi>` element, with its bidirectional control characters escaped.

    If the element needs attributes or other content, write it by hand and use the `escape_bidi` filter.
    """
    return SafeString(f"<bdi>{formats.escape_bidi_controls(conditional_escape(name))}</bdi>")


@register.simple_block_tag
def trim(content: SafeString) -> SafeString:
    """Remove the whitespace around this block's content, such as before punctuation or at the end of a link."""
    return SafeString(content.strip())


@register.simple_tag
def icon(name: str, *, small: bool = False) -> SafeString:
    """Render a decorative icon in the current text color. The icons are defined in templates/shell/sprite.html."""
    css = "ic ic--s" if small else "ic"
    return SafeString(f'<svg class="{css}" aria-hidden="true"><use href="#i-{escape(name)}"/></svg>')


@register.simple_tag
def state_icon(name: str, *, tone: str | None = None, label: str = "") -> SafeString:
    """Render a status icon.

    By default, the icon has the color of its status. Pass `tone` to choose another color, or `tone=""` to use the text
    color. If the icon stands alone without text, pass a `label` for screen readers.
    """
    return SafeString(cell_markup.render_state_icon(str(name), str(name if tone is None else tone), str(label)))


@register.simple_tag
def moment(at: dt.datetime, *, seconds: bool = False) -> SafeString:
    """Render a time of day, with the full date and time in a tooltip. Pass `seconds=True` to include seconds."""
    at_ms = round(at.timestamp() * 1000)
    return format_html(
        '<time datetime="{}" tabindex="0" data-tip="{}">{}</time>',
        timezone.localtime(at).isoformat(),
        formats.format_full_time(at_ms),
        formats.format_time_with_seconds(at_ms) if seconds else formats.format_time_of_day(at_ms),
    )


@register.simple_block_tag
def callout(content: SafeString, tone: str, *, role: str = "") -> SafeString:
    """Render a message banner. If it appears after the page loads, set the ARIA `role` to `alert` or `status`."""
    spoken = format_html(' role="{}"', role) if role else ""
    icon_of = SafeString(cell_markup.render_state_icon(tone, tone))
    return format_html('<div class="callout callout--{}"{}>{}{}</div>', tone, spoken, icon_of, content)


@register.simple_block_tag(takes_context=True)
def slot(context: template.Context, content: SafeString, name: str) -> str:
    """Pass this block's content to the enclosing component tag as the keyword argument `name`.

    Both tags must be in the same template. The content is trimmed, so a blank slot is empty.
    """
    context.render_context[_SLOTS][name] = trim(content)
    return ""


class _ComponentNode(SimpleBlockNode):
    """A block tag that trims its content, and receives nested `{% slot %}` tags as keyword arguments."""

    def get_resolved_arguments(self, context: template.Context) -> tuple[list[Any], dict[str, Any]]:
        outer = context.render_context.get(_SLOTS)
        slots: dict[str, SafeString] = {}
        context.render_context[_SLOTS] = slots
        args, kwargs = cast("tuple[list[Any], dict[str, Any]]", super().get_resolved_arguments(context))
        context.render_context[_SLOTS] = outer
        content_index = 1 if self.takes_context else 0
        args[content_index] = trim(args[content_index])
        return args, kwargs | slots


def register_component[**P](
    function: Callable[P, SafeString], library: template.Library = register
) -> Callable[P, SafeString]:
    """Register a block tag that can take arguments from nested `{% slot %}` tags."""
    library.simple_block_tag(function, takes_context="context" in inspect.signature(function).parameters)
    parse = library.tags[function.__name__]

    @library.tag(function.__name__)
    def parse_with_slots(parser: Parser, token: Token) -> _ComponentNode:
        node = cast("SimpleBlockNode", parse(parser, token))
        return _ComponentNode(node.nodelist, node.func, node.takes_context, node.args, node.kwargs, node.target_var)

    return function


def _render_element(name: str, css: str, *children: Any, **attributes: Any) -> SafeString:
    """Render an element, escaped. In attribute names, `_` becomes `-`. Attributes that are "" or False are omitted."""
    written = "".join(
        f" {key.replace('_', '-')}" + ("" if value is True else f'="{conditional_escape(value)}"')
        for key, value in {"class": " ".join(css.split()), **attributes}.items()
        if value != "" and value is not False
    )
    return SafeString(f"<{name}{written}>{''.join(map(conditional_escape, children))}</{name}>")


def _render_if_not_empty(name: str, css: str, content: object) -> str:
    """Render an HTML element, or return "" if it has no content. The number 0 counts as content."""
    return _render_element(name, css, content) if str(content).strip() else ""


def _extract_plain_text(markup: str) -> str:
    """Return the text of a title on one line, for an `aria-label`."""
    return " ".join(html.unescape(strip_tags(markup)).split()) if isinstance(markup, SafeString) else markup


@register_component
def page_header(
    context: template.Context,
    content: SafeString,
    title: str = "",
    *,
    crumbs: str = "",
    summary: str = "",
    details: str = "",
    tab_count: str = "",
) -> SafeString:
    """Render a page's header and tabs. Put the page's action buttons between the opening and closing tags.

    `details` is extra content to show after `summary`. `tab_count` replaces the count shown on the current tab.
    """
    text = (
        _render_if_not_empty("p", "crumb", crumbs),
        _render_element("h1", "", title),
        _render_if_not_empty("p", "ph__s", summary),
        details,
    )
    header = _render_element(
        "header", "ph", _render_element("div", "ph__t", *text), _render_if_not_empty("div", "row", content)
    )
    nav = context.get("nav")
    if not nav or not nav.tabs:
        return header
    links = [
        tab(link.url, link.label, link.url, link.url, count=tab_count or link.count)
        if link.current
        else tab(link.url, link.label, link.url, "", count=link.count)
        for link in nav.tabs
    ]
    return header + tabs(SafeString("".join(links)), nav.section.label)


@register.simple_block_tag
def card_header(content: SafeString, title: str, *, note: str = "", state: str = "") -> SafeString:
    """Render a section heading inside a card. The tag's content is shown after the title and `note`."""
    before = state_icon(state) if state else ""
    return _render_element(
        "header", "card__h", before, _render_element("h2", "", title), _render_if_not_empty("span", "t3", note), content
    )


@register_component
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
    """Render a card, with a header if `title` is given.

    For a card without a title, pass `label` for screen readers. Content that overflows the card is clipped unless you
    pass `flush=False`.
    """
    after = format_html("{}{}", details, _render_if_not_empty("div", "row push", actions))
    header = card_header(after, title, note=note, state=state) if title else ""
    css = f"card card--flush {css}" if flush else f"card {css}"
    return _render_element(element, css, header, content, aria_label=label or _extract_plain_text(title), **attributes)


@register.simple_tag
def column(label: str, css: str = "", *, unit: str = "", tip: str = "") -> SafeString:
    """Render a table column header.

    `css` accepts these classes:
    - `num` aligns the header to the right.
    - `vh` hides the label from everyone except screen reader users.
    - `m0`, `p2`, `p3` and `p4` hide the column on narrow screens.
    """
    text = _render_element("span", "vh", label) if "vh" in css.split() else label
    if unit:
        text = format_html('{} <span class="unit">{}</span>', text, unit)
    if tip:
        text = _render_element("span", "", text, tabindex=0, data_tip=tip)
    return _render_element("th", " ".join(name for name in css.split() if name != "vh"), text, scope="col")


@register_component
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
    """Render a scrollable table whose rows are the content of this block tag.

    Pass each column header as "Label", or as "Label|css" to add CSS classes that the `column` tag accepts. For more
    complex headers, use `{% slot "columns" %}`. Extra keyword arguments become attributes of the `tbody`.
    """
    head = _render_element("tr", "", *(column(*header.split("|")) for header in headers), columns)
    parts = _render_element("caption", "vh", caption or label), _render_element("thead", "", head)
    css = f"tbl tbl--wrap {css}" if wrap else f"tbl {css}"
    whole = _render_element("table", css, *parts, _render_element("tbody", "", content, **attributes))
    return _render_element("div", f"tw {frame_css}", whole, tabindex=0, role="group", aria_label=label)


@register.simple_block_tag
def tabs(content: SafeString, label: str) -> SafeString:
    """Render a row of `tab` links."""
    return _render_element("nav", "tabs", content, aria_label=label)


@register_component
def tab(content: SafeString, label: str, name: str, current: str, *, count: object = "") -> SafeString:
    """Render a tab, using the tag's content as its URL. The tab is selected if `name` equals `current`."""
    number = format_html(' <span class="n">{}</span>', count) if count != "" else ""
    return _render_element("a", "", label, number, href=content, aria_current="page" if name == current else "")


@register.simple_block_tag(takes_context=True)
def pager(
    context: template.RequestContext,
    content: SafeString,
    previous: object = None,
    following: object = None,
    *,
    page: Page[Any] | None = None,
    by: str = "page",
    dated: bool = False,
) -> str:
    """Render links to the previous and next pages, keeping the current filters.

    - Pass a Django paginator's `page`, or pass `previous` and `following` as the query parameter values for the two
      links.
    - `by` is the name of that query parameter. To use a different parameter for each link, pass two names, such as
      "after before".
    - Pass `dated=True` to label the links "Newer" and "Older".
    """
    if page is not None:
        previous, following = page.number - 1, page.has_next() and page.number + 1
    names = by.split()
    urls = [
        querystring(context, context.request.GET, **(dict.fromkeys(names) | {name: value})) if value else ""
        for name, value in ((names[0], previous), (names[-1], following))
    ]
    links = _render_if_not_empty("span", "row row--tight push", page_links(urls[0], urls[1], dated=dated))
    return _render_if_not_empty(
        "footer", "card__f", format_html("{}{}", _render_if_not_empty("span", "", content), links)
    )


@register.simple_tag
def page_links(previous_url: str, next_url: str, *, dated: bool = False, fixed: bool = False, swap: str = "") -> str:
    """Render links to the previous and next pages.

    A link with an empty URL is omitted by default. Pass `fixed=True` to show it as a disabled button instead. To load
    pages with htmx, pass the name of the paginated list as `swap`.
    """
    labels = ("Newer", "Older") if dated else ("Previous", "Next")
    links = []
    for url, rel, label in zip((previous_url, next_url), ("prev", "next"), labels, strict=True):
        if url:
            link_id = swap and f"{swap}-{label.lower()}"
            links.append(_render_element("a", "btn btn--s", label, id=link_id, rel=rel, href=url, hx_get=swap and url))
        elif fixed:
            links.append(_render_element("button", "btn btn--s", label, type="button", disabled=True))
    return SafeString("".join(links))


@register_component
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
    """Render a dialog. If `method` is given, the content and buttons are wrapped in a form.

    `kind` sets how the dialog appears:
    - "page" fills the page.
    - "inline" appears inside a card.
    - "popover" is opened by a button.
    - "modal" is opened by a script.
    """
    element, heading, role = _DIALOGS[kind]
    parts = [
        _render_element(heading, "dialog__h", title),
        _render_element("div", "dialog__b stack", content),
        _render_element("div", "dialog__f", buttons),
    ]
    if method:
        of_form = {name: attributes.pop(name, "") for name in ("novalidate", "enctype")}
        parts = [_render_element("form", "", *parts, method=method, action=action, **of_form)]
    css = f"dialog dialog--here {css}" if role == "group" else f"dialog {css}"
    return _render_element(
        element, css, *parts, role=role, popover=kind == "popover", aria_label=_extract_plain_text(title), **attributes
    )


@register.simple_block_tag
def empty_state(content: SafeString, title: str = "") -> SafeString:
    """Render the placeholder for an empty list, which explains why it is empty and what to do."""
    heading = format_html("<b>{}</b>", title) if title else ""
    return format_html(
        '<div class="blank">{}{}{}</div>', SafeString(render_to_string("shell/burrow.html")), heading, content
    )


@register.simple_tag
def broker_label(broker: Any) -> SafeString:
    """Render the `name` of a broker or a similar object, followed by a badge if its `production` is true."""
    mark = SafeString(' <span class="env env--prod">Production</span>') if broker.production else ""
    return format_html("<bdi>{}</bdi>{}", formats.escape_bidi_controls(broker.name), mark)
