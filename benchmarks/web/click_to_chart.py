"""Time from a click on a queue to its chart, in Warren and in RabbitMQ's own UI.

Both show the same broker in the same Chromium, in turns. Each round uses a profile with an empty cache, stays on
the queue list for 5 seconds, and then opens a different queue with every click. The clock starts when the button goes
down. The pointer either jumps to the link, or rests on it for 200 ms first, which lets Warren prefetch the page.
"""

import argparse
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from playwright.sync_api import Browser, Page, StorageState, sync_playwright

from benchmarks.support.baseline import add_against_argument
from benchmarks.support.results import Result
from benchmarks.support.side_by_side import run_side_by_side
from tests.support.warren.browser import launch_chromium
from tests.support.warren.dashboard_server import ADMIN

FIRST_PAUSE_S = 5
PAUSE_S = 0.8
HOVER_S = 0.2
FIRST, LATER, HOVERED = "first click", "later clicks", "later clicks, after hovering"


@dataclass
class Console:
    """A UI under test, and its times in milliseconds by kind of click."""

    name: str
    list_url: str
    username: str
    password: str
    queue_links: str = 'tbody a[href*="/queue?"]'
    took: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    clicks: Iterator[int] = field(default_factory=count)

    def sign_in(self, browser: Browser) -> StorageState:
        """Return the session. This also opens one queue, because a server's first request loads code."""
        with browser.new_context() as context:
            page = context.new_page()
            page.goto(self.list_url)
            page.fill("[name=username]", self.username)
            page.fill("[name=password]", self.password)
            page.press("[name=password]", "Enter")
            page.locator(self.queue_links).last.click(timeout=120_000)
            page.locator(".js-plotly-plot, .chart canvas").first.wait_for()
            return context.storage_state()

    def run_round(self, browser: Browser, session: StorageState) -> None:
        with browser.new_context(storage_state=session, viewport={"width": 1440, "height": 900}) as context:
            context.set_default_timeout(120_000)
            context.add_init_script(path=Path(__file__).with_suffix(".js"))
            page = context.new_page()
            page.goto(self.list_url)
            for kind in (FIRST, *[LATER, HOVERED] * 3):
                self.took[kind].append(self._time_click(page, kind))
                time.sleep(PAUSE_S)
                page.mouse.move(0, 0)
                page.go_back()

    def _time_click(self, page: Page, kind: str) -> float:
        links = page.locator(self.queue_links)
        links.first.wait_for()
        link = links.nth(next(self.clicks) % links.count())
        link.evaluate("(link) => link.scrollIntoView({ block: 'center' })")
        time.sleep(FIRST_PAUSE_S if kind == FIRST else PAUSE_S)
        box = link.evaluate("(link) => link.getBoundingClientRect().toJSON()")
        position = (box["x"] + 10, box["y"] + box["height"] / 2)
        if kind == HOVERED:
            page.mouse.move(*position)
            time.sleep(HOVER_S)
        with page.expect_console_message(lambda message: message.text.startswith("chart ")) as logged:
            page.mouse.click(*position)
        return float(logged.value.text.split()[1])


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=30)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--history", type=float, default=1, metavar="MINUTES", help="poll for this long first")
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    with run_side_by_side(options.queues, options.against) as (broker, servers):
        time.sleep(options.history * 60)
        list_url = f"{broker.management}/#/queues"
        rabbitmq = Console("RabbitMQ's UI", list_url, broker.username, broker.password, 'tbody a[href^="#/queues/"]')
        warrens = [
            Console(name, f"{server.url}/brokers/1/queues?sort=name", ADMIN, server.password)
            for name, server in zip(("Warren", options.against), servers, strict=False)
        ]
        return compare_consoles([*warrens, rabbitmq], options.rounds)


def compare_consoles(consoles: list[Console], rounds: int) -> list[Result]:
    """Return the first console's medians, against each of the others."""
    with sync_playwright() as playwright:
        browser = launch_chromium(playwright)
        sessions = [console.sign_in(browser) for console in consoles]
        for _ in range(rounds):
            for console, session in zip(consoles, sessions, strict=True):
                console.run_round(browser, session)
    ours, *others = consoles
    medians = {kind: statistics.median(times) for kind, times in ours.took.items()}
    results = [
        Result(kind, ms, "ms", other.name, statistics.median(other.took[kind]))
        for other in others
        for kind, ms in medians.items()
    ]
    return [*results, Result(FIRST, medians[FIRST], "ms", "Warren's later clicks", medians[LATER])]
