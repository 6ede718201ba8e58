"""The clicks, words and terms of the four main jobs, on a new installation and the production profile.

Words are those of every page or dialog on the way, without the menus, chart axes and collapsed sections. If a page
updates, only its new lines are added. Each job is checked at its far end: the webhook, the consumer or RabbitMQ. Each
version takes about 8 minutes.
"""

import argparse
import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from playwright.sync_api import Browser, expect, sync_playwright

from benchmarks.support.baseline import add_against_argument, list_checkouts
from benchmarks.support.results import Result
from benchmarks.web.main_jobs.shop import EXCEPTION, QUEUE, USER, VHOST, Shop, run_shop
from benchmarks.web.main_jobs.visitor import Visitor
from tests.alerts.receivers import Receiver, http_receiver
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until
from tests.support.warren.browser import TIMEOUT_MS, launch_chromium, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer, free_port, start_dashboard

# A fault that begins sooner after a broker is added counts as an old one, and doesn't notify.
_WARM_UP_S = 130


@dataclass
class Site:
    broker: TestBroker
    shop: Shop
    server: DashboardServer
    receiver: Receiver
    added_at: float = 0


@contextmanager
def run_site(root: Path, folder: Path) -> Iterator[Site]:
    port = free_port()
    settings = {
        "WARREN_PORT": str(port),
        "WARREN_TRUSTED_ORIGINS": f"http://127.0.0.1:{port}",
        "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32",
    }
    with run_production_broker(folder / "rabbitmq") as broker, run_shop(broker) as shop, http_receiver() as receiver:
        server = start_dashboard(folder / "warren", environment=settings, root=root)
        try:
            yield Site(broker, shop, server, receiver)
        finally:
            server.stop()


def browse(user: Visitor, site: Site) -> None:
    """Add a broker, and open a queue."""
    page = user.page
    user.leave_by(user.find("Add broker"))
    page.locator("[name=management_url]").wait_for()
    user.click(page.get_by_role("heading", name="Messages and changes"))
    for name, value in {"name": "prod", **site.broker.warren_settings}.items():
        page.locator(f"#broker-form [name={name}]").fill(value)
    user.leave_by(user.find("Add broker"))
    site.added_at = time.monotonic()
    queues_url = f"{site.server.url}/queues"
    wait_until(lambda: "quorum" in page.request.get(queues_url).text(), 120, "the first poll")
    page.reload()
    user.leave_by(page.get_by_role("navigation").get_by_role("link", name="Queues", exact=True))
    user.leave_by(page.get_by_role("link", name=QUEUE, exact=True))
    page.locator(".js-plotly-plot").first.wait_for()
    user.read()


def set_threshold(user: Visitor, site: Site) -> None:
    """From a queue's page, send a threshold to a new webhook."""
    page = user.page
    page.goto(f"{site.server.url}/brokers/1/queue?vhost={VHOST}&name={QUEUE}.dlq")
    user.click(user.find("Create alert|Alert rule"))
    page.locator("[name=threshold]").fill("5")
    page.get_by_label("For at least").fill("0")
    user.click(page.get_by_role("radio", name="Webhook", exact=True))
    page.locator("[name=channel-s-url]").fill(site.receiver.url)
    user.leave_by(user.find(r"Save\s*$"))
    page.locator("dialog[open]").wait_for(state="detached")


def edit_permission(user: Visitor, site: Site) -> None:
    page = user.page
    user.click(page.get_by_role("navigation").get_by_role("link", name="Access", exact=True))
    user.leave_by(user.find("Set permissions"))
    for name, value in {"user": USER, "vhost": VHOST}.items():
        page.locator(f"dialog[open] input[name={name}]").fill(value)
    page.keyboard.press("Tab")
    expect(page.get_by_label("Read", exact=True)).to_have_value(".*")
    page.get_by_label("Read", exact=True).fill("^emails$")
    user.leave_by(user.find("Preview"))
    user.leave_by(page.get_by_role("button", name="Apply 1 change"))
    wait_until(lambda: site.broker.api("GET", f"permissions/{VHOST}/{USER}")["read"] == "^emails$", 30, "the change")
    user.read()


def replay(user: Visitor, site: Site) -> None:
    """From a notification's link to the exception and a finished replay."""
    page = user.page
    page.goto(_cause_incident(site))
    user.clicks += 1
    if user.find("Find the cause").count():
        user.leave_by(user.find("Find the cause"))
    elif not user.screen.get_by_text(EXCEPTION).count():
        user.leave_by(user.find("Open dead letters"))
        user.leave_by(user.find(r"Scan\s+[0-9]"))
    user.screen.get_by_text(EXCEPTION).first.wait_for()
    site.shop.is_broken = False
    user.leave_by(user.find(r"Replay\s+[0-9]"))
    confirm = page.locator("dialog[open]").get_by_role("button", name=re.compile(r"Replay\s+[0-9]"))
    count = int(re.search("[0-9]+", confirm.inner_text())[0])
    user.leave_by(confirm)
    wait_until(lambda: len(site.shop.failed & set(site.shop.charged)) == count, 60, f"{count} charged orders")
    page.locator(".replay__result").wait_for()
    user.read()


def _cause_incident(site: Site) -> str:
    """Break the consumer, and return the link in the first notification that Warren sends by itself."""
    channel = {"name": "on-call", "kind": "webhook", "fallback": True}
    with http_receiver() as on_call:
        api = site.server.api(site.server.token())
        url = f"{site.server.url}/api/v1/alerts/channels"
        api.post(url, json=channel | {"settings": {"url": on_call.url}}).raise_for_status()
        time.sleep(max(0, site.added_at + _WARM_UP_S - time.monotonic()))
        site.shop.is_broken = True

        def list_links(receiver: Receiver, rule: str) -> list[str]:
            return [one.json["link"] for one in receiver.requests if re.search(rule, one.json["rule"])]

        wait_until(lambda: list_links(site.receiver, "above 5"), 300, "the threshold's notification")
        wait_until(lambda: list_links(on_call, "Failing|growing"), 300, "the incident's notification")
        return list_links(on_call, "Failing|growing")[0]


def run_jobs(browser: Browser, site: Site, screenshots: Path | None) -> list[Visitor]:
    with browser.new_context(viewport={"width": 1440, "height": 900}, reduced_motion="reduce") as context:
        context.set_default_timeout(TIMEOUT_MS)
        page = context.new_page()
        sign_in_page(page, site.server)
        users = []
        for job in (browse, set_threshold, edit_permission, replay):
            users.append(Visitor(page, job.__name__.replace("_", " "), screenshots))
            job(users[-1], site)
        return users


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--screenshots", type=Path, metavar="FOLDER", help="save each screen and its text")


def run(options: argparse.Namespace) -> list[Result]:
    measured = []
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        browser = launch_chromium(stack.enter_context(sync_playwright()))
        for number, (label, root) in enumerate(list_checkouts(options.against, folder).items()):
            screenshots = options.screenshots and options.screenshots / str(number)
            if screenshots:
                screenshots.mkdir(parents=True, exist_ok=True)
            with run_site(root, folder / str(number)) as site:
                measured.append(run_jobs(browser, site, screenshots))
            for user in measured[-1]:
                terms = ", ".join(sorted(user.terms))
                print(f"{label}, {user.name}: {user.clicks} clicks, {user.words} words. Terms: {terms}", flush=True)
    return _compare(*measured, options.against) if options.against else []


def _compare(users: list[Visitor], baseline: list[Visitor], label: str) -> list[Result]:
    def list_totals(jobs: list[Visitor]) -> dict[str, int]:
        return {
            "clicks": sum(job.clicks for job in jobs),
            "words": sum(job.words for job in jobs),
            "terms": len({term for job in jobs for term in job.terms}),
        }

    groups = [(new.name, [new], [old]) for new, old in zip(users, baseline, strict=True)]
    return [
        Result(name, value, unit, label, list_totals(old)[unit])
        for name, new, old in (*groups, ("all jobs", users, baseline))
        for unit, value in list_totals(new).items()
    ]
