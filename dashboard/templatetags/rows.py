"""Tag `row_cells`: the cells of a list's row after its name.

It is plain string work. A page has some 700 cells, and a loop over them in a template would take a third of its time.
"""

from __future__ import annotations

from html import escape
from types import SimpleNamespace

from django import template
from django.utils.safestring import SafeString

from dashboard.cell_markup import element
from dashboard.cells import Cells
from dashboard.lists.columns import Plain
from dashboard.lists.listing import Row
from dashboard.templatetags.components import broker_label
from dashboard.templatetags.names import cut

register = template.Library()


@register.simple_tag
def row_cells(row: Row, live: Cells) -> SafeString:
    """Draw each cell of a row: a live one from `live`, or its plain text."""
    drawn = []
    for cell in row.cells:
        plain = cell.plain or Plain()
        css = f' class="{escape(cell.css)}"' if cell.css else ""
        shown = element(cell.key, live.get(cell.key)) if cell.key else _plain(plain)
        under = f'<span class="sub">{cut(plain.sub)}</span>' if plain.sub else ""
        drawn.append(f"<td{css}>{shown}{under}</td>")
    return SafeString("".join(drawn))


def _plain(plain: Plain) -> str:
    if plain.tags:
        return "".join(
            f'<span class="tag" data-tip="{escape(tag.tip)}" tabindex="0">{escape(tag.text)}</span> '
            for tag in plain.tags
        )
    text = broker_label(SimpleNamespace(name=plain.text, production=True)) if plain.production else cut(plain.text)
    if plain.url:
        return f'<a class="t2" href="{escape(plain.url)}">{text}</a>'
    return f'<span class="t2">{text}</span>'
