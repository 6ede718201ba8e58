"""The time picker in a browser: choosing a range, carrying it between pages, and switching to UTC."""

import datetime as dt
import re
from collections.abc import Callable
from urllib.parse import parse_qsl, urlsplit

import pika
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import BrowserContext, Locator, Page, expect

from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]
# Like a live update after a notice above the page header has disappeared.
REFRESH = """async () => {
  const { morph } = await import(new URL('../core/morph.js', document.querySelector('script[src*="/shell/main"]').src));
  const fresh = new DOMParser().parseFromString(await (await fetch(location.href)).text(), 'text/html');
  document.querySelector('main').prepend(document.createElement('p'));
  morph(document.querySelector('main'), fresh.querySelector('main'));
}"""


@pytest.fixture
def page(new_context: Callable[..., BrowserContext], shop_dashboard: DashboardServer) -> Page:
    page = new_context(timezone_id="Asia/Tokyo", base_url=f"{shop_dashboard.url}/").new_page()
    sign_in_page(page, shop_dashboard)
    return page


def get_label(page: Page) -> Locator:
    return page.locator("[data-time-label]")


def get_range(page: Page) -> dict[str, str]:
    return {name: value for name, value in parse_qsl(urlsplit(page.url).query) if name in {"range", "from", "to"}}


def follow(control: Locator) -> None:
    with control.page.expect_navigation():
        control.click()


def press_enter(page: Page) -> None:
    with page.expect_navigation():
        page.keyboard.press("Enter")


def test_range_follows_the_user_in_each_tab(page: Page, vhost: str, amqp: pika.BlockingConnection) -> None:
    name = f"orders-{vhost}"
    amqp.channel().queue_declare(name, durable=True)
    page.goto(f"brokers/1/queues?vhost={vhost}")
    expect(page.locator("main").get_by_role("link", name=name)).to_be_visible()
    follow(page.locator("[data-go=o]"))
    get_label(page).click()
    follow(page.get_by_role("link", name="Last 6 hours"))
    follow(page.locator("[data-go=q]"))
    other = page.context.new_page()
    other.goto("timeline?range=7d")
    follow(other.locator("[data-go=q]"))
    page.keyboard.press("j")
    press_enter(page)
    expect(page.locator("h1")).to_contain_text(name)
    assert get_range(page) == {"range": "6h"}

    follow(page.get_by_role("button", name="Earlier"))
    expect(get_label(page)).to_contain_text(" to ")
    expect(page.locator(".top__fixed")).to_be_visible()
    fixed, label, copied = get_range(page), get_label(page).inner_text(), page.url
    page.go_back()
    expect(get_label(page)).to_have_text("Last 6 hours")
    expect(page.locator(".top__fixed")).to_be_hidden()
    page.go_forward()
    expect(get_label(page)).to_have_text(label)
    # On this tab, `from` would be a stream offset.
    follow(page.get_by_role("link", name="Messages", exact=True))
    assert get_range(page) == {}
    page.keyboard.press("/")
    page.keyboard.type("timeline")
    press_enter(page)
    expect(page.locator(".time-limited")).to_contain_text(label)
    follow(page.get_by_role("button", name="Filter"))
    page.locator("#scope-vhost").click()
    follow(page.get_by_role("link", name="All vhosts"))
    assert get_range(page) == fixed
    # An exact match redirects to the queue.
    page.goto("find")
    page.locator("main [name=q]").fill(name)
    press_enter(page)
    assert get_range(page) == fixed
    follow(page.get_by_role("button", name="Back to live"))
    assert get_range(page) == {"range": "6h"}

    follow(other.locator("[data-go=o]"))
    assert get_range(other) == {"range": "7d"}
    other.goto(copied)
    expect(get_label(other)).to_have_text(label)


def test_audit_log_takes_the_range_only_on_request(page: Page) -> None:
    page.goto("timeline?range=5m")
    page.keyboard.press("/")
    page.keyboard.type("audit log")
    press_enter(page)
    expect(get_label(page)).to_have_text("All time")
    get_label(page).click()
    follow(page.get_by_role("link", name="Use the charts’ time range"))
    follow(page.get_by_role("button", name="Filter"))
    expect(page.locator(".time-limited")).to_contain_text("Last 5 minutes. Entries outside this range are hidden.")
    follow(page.get_by_role("link", name="Show all time"))
    expect(page.locator(".time-limited")).to_have_count(0)


def test_keyboard_input_survives_errors_and_live_updates_on_a_phone(page: Page) -> None:
    page.set_viewport_size({"width": 360, "height": 740})
    page.keyboard.press("r")
    page.keyboard.press("ArrowUp")
    press_enter(page)
    expect(page.get_by_role("button", name="Time range: Last 15 minutes")).to_be_focused()
    page.keyboard.press("Enter")
    start = page.get_by_label("From", exact=True)
    start.fill("lunchtime")
    page.keyboard.press("Enter")
    expect(start).to_have_accessible_description(re.compile("Enter a date and time"))
    page.evaluate(REFRESH)
    expect(start).to_be_focused()
    expect(start).to_have_value("lunchtime")
    expect(page.locator("#time-popover")).to_be_in_viewport(ratio=1)
    assert Axe().run(page).response["violations"] == []
    page.get_by_label("Or the last").fill("45 min")
    press_enter(page)
    expect(get_label(page)).to_have_text("Last 45 minutes")
    follow(page.get_by_role("button", name="Zoom out"))
    assert get_range(page) == {"range": "1h"}


def test_utc_applies_everywhere_and_keeps_the_range(page: Page) -> None:
    day = dt.datetime.now(dt.UTC).date() - dt.timedelta(days=2)
    get_label(page).click()
    page.get_by_label("From", exact=True).fill(f"{day} 14:00")
    page.get_by_label("To", exact=True).fill(f"{day} 15:30")
    press_enter(page)
    expect(get_label(page)).to_contain_text("14:00 to 15:30")
    other = page.context.new_page()
    other.goto("timeline")
    get_label(page).click()
    with other.expect_navigation():
        follow(page.get_by_role("button", name="UTC", exact=True))
    expect(get_label(page)).to_contain_text("05:00 to 06:30")
    expect(page.locator("[data-chart] .xtick", has_text="06:00").first).to_be_visible()
    expect(other.locator(".foot__zone")).to_have_text("UTC")
    page.close()

    other.goto("settings/audit")
    expect(other.locator("main time").first).to_have_attribute("data-tip", re.compile(r"\+00:00"))
    other.locator(".foot__zone").click()
    follow(other.get_by_role("button", name="Local time"))
    expect(other.locator("main time").first).to_have_attribute("data-tip", re.compile(r"\+09:00"))
