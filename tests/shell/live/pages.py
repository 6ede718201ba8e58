"""Markup and scripts for browser tests of live pages."""

from collections.abc import Callable

from playwright.sync_api import Page

from dashboard.core.cells import Cell

HIDE = """(hidden) => {
  Object.defineProperty(document, 'hidden', { value: hidden, configurable: true });
  document.dispatchEvent(new Event('visibilitychange'));
}"""

Show = Callable[..., Page]


def render_main(inner: str, **more: str) -> str:
    attributes = "".join(f' data-{name}="{value}"' for name, value in more.items())
    return f'<main id="main" data-topic="fleet" data-params="{{}}"{attributes}>{inner}</main>'


def render_table(keys: str, *, rows_vary: bool = False) -> str:
    rows = "".join(f'<tr data-row="{key}"><td><input type="checkbox">{key}</td></tr>' for key in keys)
    at = " data-rows-vary" if rows_vary else ""
    return render_main(
        f'<section class="card"><div class="tw"><table><tbody data-rows{at}>{rows}</tbody></table></div></section>'
        '<p id="aside">Elsewhere</p>'
    )


def make_cell(text: str) -> Cell:
    return Cell(text=text)
