"""Runs Chromium or Firefox with Playwright, and fails the test on any console error or CSP violation."""

import os
import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import wraps
from itertools import product
from typing import Any

import pytest
from playwright.sync_api import (
    Browser,
    BrowserContext,
    ConsoleMessage,
    Locator,
    Page,
    Playwright,
    expect,
    sync_playwright,
)

from tests.support.installs.downloads import skip_unavailable
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.accessibility import find_axe_violations
from tests.support.warren.dashboard_server import ADMIN, DashboardServer

# The headless shell, which Playwright also prefers, doesn't spend CPU time on a browser window for every context.
_PROGRAMS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
_ARGUMENTS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--force-color-profile=srgb",
]
# Set by tests/checks/firefox.py.
_IS_FIREFOX = os.environ.get("WARREN_TEST_BROWSER") == "firefox"
# The path, and the title of the open dialog.
_DESCRIBE_SCREEN = "`${location.pathname} ${document.querySelector('dialog[open] h2')?.textContent}`"
# htmx logs both when newer input cancels a request (hx-sync). A request that fails also logs sendError or timeout.
_CANCELED_REQUEST = ("htmx:afterRequest", "htmx:sendAbort")
TIMEOUT_MS = scale_timeout(60) * 1000
expect.set_options(timeout=TIMEOUT_MS)


@dataclass
class BrowserErrors:
    """The errors that the browser reported. A test that causes one on purpose must clear them."""

    found: list[str] = field(default_factory=list)

    def clear(self) -> None:
        self.found.clear()

    def watch(self, page: Page) -> None:
        """Collect a page's console errors (including CSP violations) and uncaught exceptions."""
        page.on("console", self._record_console_error)
        page.on("pageerror", lambda error: self.found.append(f"uncaught: {error}"))

    def _record_console_error(self, message: ConsoleMessage) -> None:
        if message.type == "error" and not message.text.startswith(_CANCELED_REQUEST):
            self.found.append(f"console: {message.text} ({message.location.get('url', '')})")


def find_chromium() -> str | None:
    """Return the path of Chromium, or None if it isn't installed."""
    given = os.environ.get("WARREN_TEST_CHROMIUM")
    return given or next(filter(None, map(shutil.which, _PROGRAMS)), None)


def launch_chromium(playwright: Playwright) -> Browser:
    path = find_chromium()
    if path is None:
        skip_unavailable("No Chromium. Install it, or set WARREN_TEST_CHROMIUM to its path.")
    # Chromium refuses to run its sandbox as root.
    return playwright.chromium.launch(executable_path=path, args=_ARGUMENTS, chromium_sandbox=os.geteuid() != 0)


def launch_firefox(playwright: Playwright) -> Browser:
    """Start the installed Firefox. Playwright controls it with WebDriver BiDi, so it needs no patched build."""
    path = shutil.which("firefox-esr") or shutil.which("firefox")
    if path is None:
        skip_unavailable("No Firefox. Install firefox-esr.")
    return playwright.firefox.launch(
        channel="moz-firefox", executable_path=path, firefox_user_prefs={"ui.prefersReducedMotion": 1}
    )


def _wait_for_next_page_after(action: Callable[..., Any]) -> Callable[..., Any]:
    """Make an action wait for a page that it opens in place, as Playwright does for a full page load."""

    @wraps(action)
    def run_and_wait(target: Page | Locator, *arguments: Any, **options: Any) -> Any:
        result = action(target, *arguments, **options)
        if not options.get("no_wait_after"):
            page = target.page if isinstance(target, Locator) else target
            page.locator("html[data-navigating]").wait_for(state="detached")
        return result

    return run_and_wait


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """One browser per test module.

    Playwright keeps an event loop running in this thread, so Django's async safety check is disabled. The module scope
    keeps that loop away from other tests.
    """
    with pytest.MonkeyPatch.context() as patch, sync_playwright() as playwright:
        patch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
        for owner, name in product((Page, Locator), ("click", "press")):
            patch.setattr(owner, name, _wait_for_next_page_after(getattr(owner, name)))
        patch.setattr(Page, "go_back", _wait_for_next_page_after(Page.go_back))
        running = launch_firefox(playwright) if _IS_FIREFOX else launch_chromium(playwright)
        yield running
        running.close()


@pytest.fixture
def complaints() -> BrowserErrors:
    """The browser errors of this test's pages. The test fails if any remain at the end."""
    return BrowserErrors()


@pytest.fixture
def new_context(browser: Browser, complaints: BrowserErrors) -> Iterator[Callable[..., BrowserContext]]:
    """Return a factory for browser contexts whose errors are collected. It wraps Browser.new_context."""
    made: list[BrowserContext] = []

    def make_context(**options: Any) -> BrowserContext:
        # Without a GPU, the animations of loading charts take CPU time from the page.
        defaults = {"viewport": {"width": 1280, "height": 800}, "reduced_motion": "reduce"}
        context = browser.new_context(**defaults | options)
        context.set_default_timeout(TIMEOUT_MS)
        context.on("page", complaints.watch)
        made.append(context)
        return context

    yield make_context
    for context in made:
        context.close()
    assert not complaints.found, "\n".join(complaints.found)


@pytest.fixture
def page(new_context: Callable[..., BrowserContext], complaints: BrowserErrors) -> Iterator[Page]:
    """A page in a new browser context."""
    opened = new_context().new_page()
    with _check_each_screen(opened, complaints) if os.environ.get("WARREN_TEST_AXE") else nullcontext():
        yield opened


@contextmanager
def _check_each_screen(page: Page, complaints: BrowserErrors) -> Iterator[None]:
    """Run axe once on each page and dialog in which the test clicks, or that it leaves with `goto`, and on the last."""
    checked: set[str] = set()
    click, goto = Locator.click, Page.goto

    def check() -> None:
        screen = page.evaluate(_DESCRIBE_SCREEN)
        if page.url != "about:blank" and screen not in checked:
            checked.add(screen)
            page.wait_for_load_state()
            complaints.found.extend(find_axe_violations(page))

    def check_and_click(target: Locator, **options: Any) -> None:
        target.wait_for()
        check()
        click(target, **options)

    def check_and_go(target: Page, url: str, **options: Any) -> Any:
        check()
        return goto(target, url, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Locator, "click", check_and_click)
        patch.setattr(Page, "goto", check_and_go)
        yield
    check()
    assert checked, "axe checked no page"


@pytest.fixture
def refusing_url() -> Iterator[str]:
    """A reserved port that refuses connections, for a synthetic broker that a running Warren will try to query."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


def sign_in_page(page: Page, server: DashboardServer, username: str = ADMIN, password: str | None = None) -> None:
    """Sign in and open the home page.

    The first call for a user submits the sign-in form. Later calls reuse that session while it is valid, and set the
    time zone cookie that the sign-in page would have set.
    """
    if username in server.sessions:
        zone = page.evaluate("Intl.DateTimeFormat().resolvedOptions().timeZone")
        page.context.add_cookies([server.sessions[username], {"name": "tz", "value": zone, "url": server.url}])
    page.goto(server.url + "/")
    if page.locator("input[name=username]").count() == 0:
        return
    page.fill("input[name=username]", username)
    page.fill("input[name=password]", password or server.password)
    page.click("button[type=submit]")
    page.wait_for_url(server.url + "/")
    server.sessions[username] = next(one for one in page.context.cookies() if one["name"].endswith("sessionid"))


def wait_for_dead_letter_queue(page: Page, messages_url: str) -> None:
    """Wait until Warren recognizes a queue as a dead-letter queue, which requires its definition."""
    wait_until(
        lambda: "badge--dead" in page.request.get(messages_url).text(), 120, f"a dead-letter queue: {messages_url}"
    )


def reload_until_count(elements: Locator, count: int) -> None:
    """Reload the page until it has that many elements."""
    if elements.count() != count:
        wait_until(lambda: elements.page.reload() and elements.count() == count, 60, f"{count} of {elements}")
