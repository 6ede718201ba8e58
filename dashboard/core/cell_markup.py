"""Renders live-updating values as HTML.

All text from brokers and users is escaped here. Plain string formatting is used because Django's `format_html` is ten
times slower, and a table can have thousands of values.
"""

import datetime as dt
import html
from functools import lru_cache

from brokers.core import clock
from brokers.core.text import formats
from dashboard.core.cells import Cell, SparklinePaths

MISSING = Cell(text="—", unknown="No data.")
# Icon name → color tone.
TONES = {
    "ok": "ok",
    "notice": "notice",
    "warning": "warning",
    "critical": "critical",
    "dead": "dead",
    "idle": "idle",
    "unknown": "unknown",
    "stalled": "critical",
    "behind": "warning",
    "doubt": "warning",
    "stopped": "warning",
    "catching": "notice",
    "running": "notice",
    "paused": "idle",
    "queued": "idle",
    "stale": "unknown",
}
# The last part of a sparkline's key before `.spark` → its lines. The second line is dashed.
_LINES: dict[str, tuple[str, ...]] = {
    "ready": ("ready",),
    "unacked": ("unacked",),
    "publish": ("publish",),
    "in": ("publish",),
    "confirm": ("confirm",),
    "gap": ("confirm",),
    "deliver": ("deliver",),
    "ack": ("ack",),
    "out": ("ack",),
    "redeliver": ("redeliver",),
    "dead": ("dead",),
    "collected": ("dead",),
    "flow": ("publish", "ack"),
    "lag": ("lag",),
}
_ARIA_LABELS = {
    "lag": "consumer lag",
    "publish": "published",
    "in": "published",
    "confirm": "confirmed",
    "deliver": "delivered",
    "ack": "acknowledged",
    "out": "acknowledged",
    "redeliver": "redelivered",
    "dead": "dead letters",
    "flow": "published and acknowledged",
}


def escape(text: str) -> str:
    """Escape text for HTML. Most text has nothing to escape, and checking is several times faster than replacing."""
    return html.escape(text) if "&" in text or "<" in text or ">" in text or '"' in text or "'" in text else text


def render_cell(key: str, cell: Cell | None) -> str:
    """Render a live-updating value as an HTML element. If `cell` is None, render "No data"."""
    if cell is None and not key.endswith(".spark"):
        return f'{_MISSING_BEFORE} data-live="{escape(key)}"{_MISSING_AFTER}'
    if cell is None or cell.spark is not None or key.endswith(".spark"):
        return _render_sparkline(key, cell or Cell())
    # An age depends on the clock and the time zone. Most other cells of a table repeat, such as zeros.
    before, after = _render_cell_prefix_and_suffix(cell) if cell.since_ms is not None else _cached_around_key(cell)
    return f'{before} data-live="{escape(key)}"{after}'


def render_state_icon(name: str, tone: str, label: str = "") -> str:
    """Render a status icon as SVG.

    `tone` selects the icon's color. If it is empty, the icon has the color of the surrounding text. `label` is for
    screen readers, and is needed only if the icon has no visible text next to it.
    """
    css = f"ic st__i st__i--{escape(tone)}" if tone else "ic st__i"
    spoken = f'role="img" aria-label="{escape(label)}"' if label else 'aria-hidden="true"'
    return f'<svg class="{css}" viewBox="0 0 16 16" {spoken}><use href="#i-s-{escape(name)}"></use></svg>'


def _render_cell_prefix_and_suffix(cell: Cell) -> tuple[str, str]:
    """Render a cell as HTML, split in two at the place where the caller inserts the `data-live` attribute."""
    classes, tip = "", cell.unknown or cell.exact
    if cell.unknown:
        classes, inner = "unknown", escape(cell.text) or "—"
    elif cell.share is not None:
        classes, inner = "meter", _render_progress_bar(cell.share, cell.state, cell.text)
    else:
        inner = _render_text(cell)
        if cell.since_ms is not None:
            tip = tip or formats.format_full_time(cell.since_ms)
        if cell.state:
            icon, tone = _get_icon_and_color(cell)
            classes, inner = f"st st--{tone}", render_state_icon(icon, tone) + inner
        elif cell.zero:
            classes = "zero"
    attributes = ""
    if tip:
        attributes += f' data-tip="{escape(tip)}"'
    if cell.read_ms is not None:
        attributes += f' data-read="{cell.read_ms}"'
    if tip or cell.read_ms is not None:
        attributes += ' tabindex="0"'
    if cell.hidden:
        attributes += " hidden"
    return f'<span class="{classes}"' if classes else "<span", f"{attributes}>{inner}</span>"


_cached_around_key = lru_cache(maxsize=4_096)(_render_cell_prefix_and_suffix)
_MISSING_BEFORE, _MISSING_AFTER = _render_cell_prefix_and_suffix(MISSING)


def _get_icon_and_color(cell: Cell) -> tuple[str, str]:
    icon = cell.state if cell.state in TONES else "unknown"
    return icon, "warning" if icon == "stale" and cell.since_ms is not None else TONES[icon]


def _render_text(cell: Cell) -> str:
    if cell.since_ms is not None:
        moment = dt.datetime.fromtimestamp(cell.since_ms / 1000, dt.UTC)
        ago = formats.format_duration(max(0, clock.now_ms() - cell.since_ms) / 1000)
        return f'<time datetime="{moment:%Y-%m-%dT%H:%M:%SZ}" data-since="{cell.since_ms}">{escape(ago)}</time>'
    if cell.url:
        return f'<a href="{escape(cell.url)}">{escape(formats.escape_bidi_controls(cell.text))}</a>'
    if cell.unit:
        return f'{escape(cell.text)}<small class="unit">{escape(cell.unit)}</small>'
    return escape(formats.escape_bidi_controls(cell.text))


def _render_progress_bar(share: float, tone: str, text: str) -> str:
    tenths = int(min(1.0, max(0.0, share)) * 1000 + 0.5)
    filled = f"bar-v bar-v--{TONES[tone]}" if tone in TONES else "bar-v"
    label = escape(text)
    return (
        f'<svg class="bar" height="6" role="img" aria-label="{label}">'
        '<rect class="bar-bg" width="100%" height="6" rx="3"></rect>'
        f'<rect class="{filled}" x="0%" width="{tenths // 10}.{tenths % 10}%" height="6" rx="2"></rect></svg>'
        f'<span class="t2 small">{label}</span>'
    )


def _render_sparkline(key: str, cell: Cell) -> str:
    *before, figure = key.removesuffix(".spark").rsplit(".", 1)
    span = "day" if before and before[0].endswith(".day") else "hour"
    lines = _LINES.get(figure, ("soft",))
    first, second = lines[0], lines[-1]
    spark = cell.spark or SparklinePaths()
    return (
        f'<svg class="spark{" spark--1" if len(lines) == 1 else ""}" data-live="{escape(key)}" viewBox="0 0 100 20" '
        f'preserveAspectRatio="none" role="img" aria-label="{escape(_ARIA_LABELS.get(figure, figure))}, last {span}"'
        f"{' hidden' if cell.hidden else ''}>"
        f'<path class="ar ar--{first}" d="{escape(spark.area)}"></path>'
        f'<path class="ln ln--{second}" d="{escape(spark.line2)}"></path>'
        f'<path class="ln ln--{first}" d="{escape(spark.line)}"></path>'
        f'<path class="dot dot--s ln--{first}" d="{escape(spark.dot)}"></path></svg>'
    )
