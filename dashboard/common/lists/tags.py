"""Tags that render the cells and controls of a list page.

The HTML is built in Python for speed. A page can have 700 cells, and looping over them in a template would take a third
of the render time.
"""

from collections.abc import Hashable
from functools import lru_cache
from types import SimpleNamespace

from django import template
from django.template.loader import render_to_string
from django.utils.safestring import SafeString

from dashboard.common.lists.columns import StaticCell
from dashboard.common.lists.listing import Row
from dashboard.core.cell_markup import escape, render_cell
from dashboard.core.cells import Cells
from dashboard.core.tags.components import broker_label
from dashboard.core.tags.names import cut

register = template.Library()


@register.simple_tag
@lru_cache(maxsize=64)
def include_cached(template_name: str, **context: Hashable) -> SafeString:
    """Render a template that depends only on `context`, and not on the user, the time zone or the clock."""
    return render_to_string(template_name, context)


@register.simple_tag
def row_checkbox_cell(row: Row, list_name: str) -> SafeString:
    return SafeString(
        f'<td class="tbl__x"><input type="checkbox" name="row" value="{escape(row.key)}" '
        f'form="{escape(list_name)}-chosen" autocomplete="off" aria-label="Select {escape(row.display_name)}"></td>'
    )


@register.simple_tag
def row_name_cell(row: Row, live: Cells) -> SafeString:
    """Render the `<td>` with a row's name, and the details that narrow screens show below the name."""
    tip = f' data-tip="{escape(row.name)}"' if row.needs_tooltip else ""
    tags = "".join(
        f'<span class="tag {escape(tag.css)}" data-tip="{escape(tag.tip)}" tabindex="0">{escape(tag.text)}</span>'
        for tag in row.tags
    )
    note = f'<span class="sub">{escape(row.note)}</span>' if row.note else ""
    under = f"{render_cell(row.under, live.get(row.under))} · " if row.under else ""
    broker = f" · {broker_label(row.broker_mark)}" if row.broker else ""
    return SafeString(
        '<td class="cell-main"><span class="cellname">'
        f'<a href="{escape(row.url)}"{tip}><bdi>{escape(row.display_name)}</bdi></a>{tags}</span>{note}'
        f'<span class="sub m1">{under}<bdi>{escape(row.vhost)}</bdi>{broker}</span></td>'
    )


@register.simple_tag
def row_cells(row: Row, live: Cells) -> SafeString:
    """Render a row's other `<td>` elements. Cells that receive live updates take their initial values from `live`."""
    drawn = []
    for cell in row.cells:
        plain = cell.plain or StaticCell()
        css = f' class="{escape(cell.css)}"' if cell.css else ""
        shown = render_cell(cell.key, live.get(cell.key)) if cell.key else _render_static_cell(plain)
        under = f'<span class="sub">{cut(plain.sub)}</span>' if plain.sub else ""
        drawn.append(f"<td{css}>{shown}{under}</td>")
    return SafeString("".join(drawn))


def _render_team_badge(name: str) -> str:
    return render_to_string("teams/badge.html", {"team": name and {"name": name}})


@lru_cache(maxsize=1024)
def _render_static_cell(plain: StaticCell) -> str:
    if plain.team is not None:
        return _render_team_badge(plain.team)
    if plain.tags:
        return "".join(
            f'<span class="tag" data-tip="{escape(tag.tip)}" tabindex="0">{escape(tag.text)}</span> '
            for tag in plain.tags
        )
    text = broker_label(SimpleNamespace(name=plain.text, production=True)) if plain.production else cut(plain.text)
    if plain.url:
        return f'<a class="t2" href="{escape(plain.url)}">{text}</a>'
    return f'<span class="t2">{text}</span>'
