"""Template tags that render live-updating values and subscribe a page to their updates."""

from collections.abc import Mapping
from typing import Any

import msgspec
from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from brokers.core import clock
from dashboard.core.cell_markup import render_cell
from dashboard.core.cells import Cell

register = template.Library()


@register.simple_tag
def live(cells: Mapping[str, Cell] | None, key: str) -> SafeString:
    """Render `cells[key]` in an element that receives live updates. A missing key is shown as unknown."""
    return SafeString(render_cell(str(key), cells.get(str(key)) if cells else None))


@register.simple_tag
def subscribe(topic: str, params: Mapping[str, Any] | None = None, shape: str = "") -> SafeString:
    """Render the HTML attributes that subscribe an element to live updates.

    `shape` is a hash of the parts of the page that live updates can't change. Each update includes the current hash,
    and the page is rendered again if it no longer matches.
    """
    return format_html(
        'data-topic="{}" data-params="{}" data-shape="{}" data-now="{}"',
        topic,
        msgspec.json.encode(dict(params or {})).decode(),
        shape,
        clock.now_ms(),
    )
