"""Clicks through Warren, and counts the words and terms on the way."""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from playwright.sync_api import Locator, Page

_KEPT_TERMS = (
    "peek, follow, archive, failure group, replay, problem, recommendation, acknowledge, silence, alert rule, channel"
)
_ABSORBED_TERMS = (
    "scan, automatic scan, scan rule, collect, undo cop, safety cop, safety queue, ledger, dry run, test batch, alert, "
    "health check, finding, advice, expected, accept risk, work pattern, suppressed, pending"
)
_TERMS = sorted(f"{_KEPT_TERMS}, team, {_ABSORBED_TERMS}".split(", "), key=len, reverse=True)
_TERM = re.compile(rf"\b(?:re|un)?({'|'.join(_TERMS)})", re.IGNORECASE)
# Numbers and symbols aren't words, and neither are values such as 1.5/s.
_WORD = re.compile(r"(?<!\S)(?!\d)\S*[^\W\d_]\S*")
# Innertext leaves out what is hidden or collapsed, but includes labels for screen readers and all options of a list.
_READ_TEXT = """(root) => {
    const extras = [...root.querySelectorAll(".vh, .xtick, .ytick, .y2tick, option:not(:checked)")];
    for (const one of extras) one.style.display = "none";
    const hidden = extras.filter((one) => one.matches("option")).map((one) => [one, one.textContent]);
    for (const [one] of hidden) one.textContent = "";
    const text = root.innerText;
    for (const [one, label] of hidden) one.textContent = label;
    for (const one of extras) one.style.display = "";
    return text;
}"""
_SETTLE_MS = 2000


@dataclass
class Visitor:
    """One job's measurements. Typing into a field isn't a click."""

    page: Page
    name: str
    screenshots: Path | None = None
    clicks: int = 0
    screens: list[str] = field(default_factory=list)
    # The lines that each page or dialog has shown.
    lines: defaultdict[tuple[str, bool], Counter[str]] = field(default_factory=lambda: defaultdict(Counter))

    @property
    def words(self) -> int:
        return sum(len(_WORD.findall(line)) for shown in self.lines.values() for line in shown.elements())

    @property
    def terms(self) -> set[str]:
        return {term.lower() for text in self.screens for term in _TERM.findall(text)}

    @property
    def screen(self) -> Locator:
        """The open dialog, or else the page without its menus."""
        dialog = self.page.locator("dialog[open]")
        return dialog.last if dialog.count() else self.page.locator("#main")

    def find(self, label: str) -> Locator:
        """Return the visible links and buttons whose text matches a regular expression."""
        return self.screen.locator("a, button").filter(has_text=re.compile(rf"^\s*(?:{label})"), visible=True)

    def read(self) -> str:
        """Count the current screen once it has loaded."""
        self.page.wait_for_timeout(_SETTLE_MS)
        self.page.locator(".htmx-request, html[data-navigating]").first.wait_for(state="detached")
        self.screens.append(self.screen.evaluate(_READ_TEXT))
        place = self.page.url, bool(self.page.locator("dialog[open]").count())
        self.lines[place] |= Counter(self.screens[-1].splitlines())
        if self.screenshots:
            path = self.screenshots / f"{self.name} {len(self.screens)}"
            self.page.screenshot(path=f"{path}.png", full_page=True)
            Path(f"{path}.txt").write_text(self.screens[-1])
        return self.screens[-1]

    def click(self, target: Locator) -> None:
        target.first.click()
        self.clicks += 1

    def leave_by(self, target: Locator) -> None:
        target.first.wait_for()
        self.read()
        self.click(target)
