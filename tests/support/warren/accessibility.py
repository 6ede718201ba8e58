"""Checks a page with axe, in the light and the dark theme."""

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page

# Dark mode changes only colors, so only the color rules are rerun.
OF_COLOURS = {"runOnly": {"type": "rule", "values": ["color-contrast", "link-in-text-block"]}}


def find_axe_violations(page: Page) -> list[str]:
    """Return the axe violations, each with its first element."""
    _use_theme(page, "light")
    found = Axe().run(page).response["violations"]
    _use_theme(page, "dark")
    found += Axe().run(page, options=OF_COLOURS).response["violations"]
    return [f"{page.url}: {one['help']}: {one['nodes'][0]['html'][:200]}" for one in found]


def _use_theme(page: Page, theme: str) -> None:
    if page.context.browser.browser_type.name == "firefox":
        # Firefox can't emulate media features.
        page.evaluate("(theme) => { document.documentElement.dataset.theme = theme; }", theme)
    else:
        page.emulate_media(color_scheme=theme, reduced_motion="reduce")
