#!/usr/bin/env python3
"""Retake the screenshots in docs/images from the demo: `make screenshots`.

Without --url, this starts a demo and lets it collect history first. With --url, the demo should be about 15 minutes
old, so that the charts show both the deploy and the rollback. Install Roboto (Debian: fonts-roboto-unhinted), or the
pages use a fallback font.
"""

import argparse
import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Page, ViewportSize, sync_playwright

IMAGES = Path(__file__).parent / "images"
VIEWPORT: ViewportSize = {"width": 1440, "height": 900}
FOOTER_PX = 40  # the footer and the gap above it
BROKER = "/brokers/1"
QUEUE = f"{BROKER}/queue?vhost=shop&name=payments.capture&range=15m"


@contextmanager
def run_demo(password: str, warm_up_s: int) -> Iterator[str]:
    """Start a demo in a temporary directory, wait while it collects history, and yield its URL."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        settings = {"WARREN_DATA_DIR": folder, "WARREN_PORT": str(port), "WARREN_ADMIN_PASSWORD": password}
        command = [sys.executable, str(Path(__file__).parents[1] / "manage.py"), "demo"]
        with subprocess.Popen(command, env=os.environ | settings) as demo:  # noqa: S603 - our own command
            try:
                end = time.monotonic() + warm_up_s
                while time.monotonic() < end:
                    if demo.poll() is not None:
                        sys.exit("The demo stopped. See its output above.")
                    time.sleep(1)
                yield f"http://127.0.0.1:{port}"
            finally:
                demo.terminate()


def save(page: Page, name: str, wait_for: str) -> None:
    """Save the visible page once an element has appeared."""
    page.wait_for_selector(wait_for)
    page.mouse.move(0, 899)
    page.wait_for_timeout(2000)
    page.wait_for_selector(".htmx-request", state="detached")
    # A problem that has just been resolved shows as unknown until the page refreshes.
    page.wait_for_selector(".tops .unknown", state="detached")
    page.screenshot(path=IMAGES / f"{name}.png", animations="disabled")
    print(f"Saved {name}.png")  # noqa: T201


def take_all(page: Page) -> None:
    """Follow the tour. Nothing here changes the broker's configuration or removes a message."""
    page.goto(f"{BROKER}?range=15m")
    # The number of problems varies, so fit the height to the charts and their legends.
    charts = page.get_by_role("region", name="Publisher confirms chart")
    charts.locator(".js-plotly-plot").wait_for()
    bottom = charts.evaluate("card => Math.ceil(card.getBoundingClientRect().bottom)")
    page.set_viewport_size({"width": VIEWPORT["width"], "height": bottom + FOOTER_PX})
    save(page, "overview", ".js-plotly-plot")
    page.set_viewport_size(VIEWPORT)
    page.goto(QUEUE)
    save(page, "queue", ".js-plotly-plot")
    page.keyboard.press("Control+k")
    page.keyboard.type("purge orders")
    save(page, "palette", "#palette-options >> text=orders.export")
    page.goto(f"{BROKER}/dead-letters?vhost=shop")
    page.get_by_role("link", name="ProviderUnavailableError").first.click()
    save(page, "dead-letters", "h2:text-is('Sample messages')")
    page.goto(f"{BROKER}/topology?vhost=shop&exchange=payments&key=capture.card")
    page.wait_for_selector("text=Waiting for the broker", state="detached")
    save(page, "topology", "main svg text >> text=orders.export")
    page.goto("/alerts/rules/new")
    page.wait_for_selector("h2:text-is('Backtest')")
    page.fill("main [name=include]", "payments.capture")
    page.fill("main [name=threshold]", "15")
    page.fill("main [name=for]", "1m")
    page.locator("main [name=for]").blur()
    save(page, "alert-rule", "text=This rule would have fired")
    page.emulate_media(color_scheme="light")
    page.goto(f"{BROKER}/access")
    save(page, "access", "main table")


def photograph(url: str, password: str) -> None:
    """Sign in to a running demo and take every screenshot."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium-headless-shell") or shutil.which("chromium")
        )
        page = browser.new_page(base_url=url, viewport=VIEWPORT, color_scheme="dark")
        page.set_default_timeout(90_000)
        page.goto("/account/sign-in")
        page.fill("[name=username]", "admin")
        page.fill("[name=password]", password)
        page.keyboard.press("Enter")
        page.wait_for_selector("#scope-broker")
        take_all(page)


def take_review_screenshots() -> None:
    """Copy the screenshots from the access review's browser test, because the demo has too little usage history."""
    with tempfile.TemporaryDirectory() as folder:
        command = [
            sys.executable,
            "-m",
            "pytest",
            "--quiet",
            "--basetemp",
            folder,
            "tests/access/reviews/test_browser.py",
        ]
        subprocess.run(command, cwd=IMAGES.parents[1], check=True)  # noqa: S603 - our own command
        for source, name in (("review-1440", "access-review"), ("report", "access-review-report")):
            shutil.copy(next(Path(folder).glob(f"*/{source}.png")), IMAGES / f"{name}.png")


def main() -> None:
    """Take the screenshots from a new or a running demo."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--url", help="use this running demo; set WARREN_ADMIN_PASSWORD to its password")
    parser.add_argument("--warm-up", type=int, default=900, metavar="SECONDS", help="default: %(default)s")
    parser.add_argument("--skip-reviews", action="store_true", help="skip the access review images, which run a test")
    options = parser.parse_args()
    password = os.environ.get("WARREN_ADMIN_PASSWORD", "")
    if options.url:
        if not password:
            parser.error("--url requires WARREN_ADMIN_PASSWORD")
        photograph(options.url, password)
    else:
        password = password or secrets.token_urlsafe()
        with run_demo(password, options.warm_up) as url:
            photograph(url, password)
    if not options.skip_reviews:
        take_review_screenshots()


if __name__ == "__main__":
    main()
