"""Browser tests for the queue list: filtering, sorting, columns, live updates, and use without JavaScript."""

import re
from collections.abc import Callable

import pika
import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.support.warren.browser import reload_until_count, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]
NAMES = "#queues-table tbody .cellname a"


@pytest.fixture
def server(shop_dashboard: DashboardServer) -> DashboardServer:
    return shop_dashboard


@pytest.fixture
def filled(vhost: str, amqp: pika.BlockingConnection) -> pika.adapters.blocking_connection.BlockingChannel:
    """A vhost with the queues alpha, beta, gamma and delta, holding 0 to 3 messages."""
    channel = amqp.channel()
    channel.confirm_delivery()
    for number, name in enumerate(("alpha", "beta", "gamma", "delta")):
        channel.queue_declare(name, durable=True)
        for _ in range(number):
            channel.basic_publish("", name, b"x")
    return channel


def open_queue_list(page: Page, server: DashboardServer, vhost: str, query: str = "&sort=name", rows: int = 4) -> None:
    """Sign in and open the test vhost's queue list, reloading until all rows are there."""
    sign_in_page(page, server)
    page.goto(f"{server.url}/queues?vhost={vhost}{query}")
    reload_until_count(page.locator(NAMES), rows)


def test_list_is_filtered_while_the_user_types(
    page: Page, server: DashboardServer, vhost: str, filled: object, complaints: object
) -> None:
    open_queue_list(page, server, vhost)
    expect(page.locator(NAMES)).to_have_text(["alpha", "beta", "delta", "gamma"])
    page.locator("#queues-name").press_sequentially("ta", delay=40)
    expect(page.locator(NAMES)).to_have_text(["beta", "delta"])
    expect(page).to_have_url(f"{server.url}/queues?vhost={vhost}&name=ta&sort=name")
    # The input keeps its value and the focus.
    expect(page.locator("#queues-name")).to_be_focused()
    expect(page.locator("#queues-name")).to_have_value("ta")
    expect(page.locator("#queues-said")).to_contain_text("2 of ")
    page.locator("#queues-name").fill("^(al|ga")
    page.get_by_label("Regular expression").check()
    expect(page.locator("#queues-error")).to_contain_text("missing closing parenthesis")
    expect(page.locator(NAMES)).to_have_count(4)
    page.locator("#queues-name").press("End")
    page.locator("#queues-name").press_sequentially(")")
    expect(page.locator(NAMES)).to_have_text(["alpha", "gamma"])
    expect(page.locator("#queues-error")).to_be_hidden()
    page.go_back()
    expect(page.locator(NAMES)).to_have_count(4)


def test_changing_a_filter_clears_the_parameter_warning(
    page: Page, server: DashboardServer, vhost: str, filled: object
) -> None:
    open_queue_list(page, server, vhost, "&sort=name&state=stoped&colour=red")
    said = page.locator("#queues-unread")
    expect(said).to_contain_text("Unknown filter “colour” was ignored.")
    expect(said).to_contain_text("Unknown state “stoped” was ignored.")
    expect(page.locator("select[name=state]")).to_have_value("")
    expect(page.locator(NAMES)).to_have_text(["alpha", "beta", "delta", "gamma"])
    page.locator("#queues-name").fill("ta")
    expect(page.locator(NAMES)).to_have_text(["beta", "delta"])
    expect(said).to_be_hidden()
    expect(page).to_have_url(f"{server.url}/queues?vhost={vhost}&name=ta&sort=name")


def test_list_can_be_sorted_and_filtered_by_clicking(
    page: Page, server: DashboardServer, vhost: str, filled: object
) -> None:
    open_queue_list(page, server, vhost)
    ready = page.get_by_role("button", name="Ready", exact=False).first
    ready.click()
    expect(page.locator(NAMES)).to_have_text(["delta", "gamma", "beta", "alpha"])
    expect(page).to_have_url(re.compile(r"sort=-ready"))
    expect(page.locator("th[aria-sort=descending]")).to_contain_text("Ready")
    page.get_by_role("button", name="Ready", exact=False).first.click()
    expect(page.locator(NAMES)).to_have_text(["alpha", "beta", "gamma", "delta"])
    page.locator(".chip", has_text="With messages").click()
    expect(page.locator(NAMES)).to_have_text(["beta", "gamma", "delta"])
    expect(page.locator(".chip[aria-current]")).to_contain_text("With messages")
    # Typing keeps the selected sort order and quick filter.
    page.locator("#queues-name").press_sequentially("a", delay=20)
    expect(page).to_have_url(re.compile(r"vhost=[^&]+&name=a&has_messages=1&sort=ready"))
    expect(page.locator(NAMES)).to_have_text(["beta", "gamma", "delta"])


def test_selected_columns_are_remembered(page: Page, server: DashboardServer, vhost: str, filled: object) -> None:
    open_queue_list(page, server, vhost)
    button = page.get_by_role("button", name="Columns")
    button.click()
    under, above = page.locator("#queues-columns").bounding_box(), button.bounding_box()
    assert under is not None
    assert above is not None
    assert 0 <= under["y"] - (above["y"] + above["height"]) < 12
    page.locator("#queues-columns").get_by_text("Total").click()
    expect(page.locator("#queues-table th", has_text="Total")).to_have_count(1)
    expect(page).to_have_url(re.compile(r"cols=total"))
    expect(page.locator("#queues-columns")).to_be_visible()
    page.reload()
    expect(page.locator("#queues-table th", has_text="Total")).to_have_count(1)
    # The next visit shows the same columns, even without URL parameters.
    page.goto(f"{server.url}/queues")
    expect(page.locator("#queues-table th", has_text="Total")).to_have_count(1)
    page.get_by_role("button", name="Columns").click()
    page.locator("#queues-columns").get_by_text("Total").click()
    expect(page.locator("#queues-table th", has_text="Total")).to_have_count(0)
    page.goto(f"{server.url}/queues")
    expect(page.locator("#queues-table th", has_text="Total")).to_have_count(0)


@pytest.mark.promise
def test_list_is_updated_without_reloading(
    page: Page,
    server: DashboardServer,
    vhost: str,
    filled: pika.adapters.blocking_connection.BlockingChannel,
) -> None:
    open_queue_list(page, server, vhost, "&sort=-ready")
    expect(page.locator("#live-state")).to_have_text("Live")
    expect(page.locator(NAMES).first).to_have_text("delta")
    page.evaluate("window.notReloaded = true")
    page.mouse.move(5, 5)
    for _ in range(9):
        filled.basic_publish("", "alpha", b"x")
    # The value, the row order and the total update without a reload.
    expect(page.locator("tr", has_text="alpha").locator("[data-live$='.ready']")).to_have_text("9")
    expect(page.locator(NAMES).first).to_have_text("alpha")
    expect(page.locator("[data-live='page.matching']")).to_contain_text("15 ready")
    filled.queue_declare("omega", durable=True)
    expect(page.locator(NAMES)).to_have_count(5)
    filled.queue_delete("beta")
    expect(page.locator(NAMES)).to_have_count(4)
    expect(page.locator("tr", has_text="beta")).to_have_count(0)
    # Live updates follow a filter that was applied later.
    page.locator("#queues-name").press_sequentially("g", delay=20)
    expect(page.locator(NAMES)).to_have_text(["gamma", "omega"])
    filled.basic_publish("", "omega", b"x")
    expect(page.locator("tr", has_text="omega").locator("[data-live$='.ready']")).to_have_text("1")
    assert page.evaluate("window.notReloaded")


def test_list_works_without_javascript(
    new_context: Callable[..., BrowserContext], server: DashboardServer, vhost: str, filled: object
) -> None:
    page = new_context(java_script_enabled=False).new_page()
    open_queue_list(page, server, vhost)
    page.fill("#queues-name", "ta")
    page.get_by_role("button", name="Filter").click()
    expect(page.locator(NAMES)).to_have_text(["beta", "delta"])
    page.get_by_role("button", name="Queue", exact=False).first.click()
    expect(page.locator(NAMES)).to_have_text(["delta", "beta"])
    page.locator(".chip", has_text="All").click()
    expect(page.locator(NAMES)).to_have_text(["delta", "beta"])


@pytest.mark.parametrize("width", [360, 768, 1440])
def test_list_never_scrolls_horizontally(
    page: Page, server: DashboardServer, vhost: str, filled: object, width: int
) -> None:
    page.set_viewport_size({"width": width, "height": 780})
    open_queue_list(page, server, vhost)
    assert page.evaluate("document.documentElement.scrollWidth") == width
    if width == 360:
        expect(page.locator("tbody .sub").first).to_be_visible()
        expect(page.locator("th", has_text="Vhost")).to_be_hidden()


def test_phone_shows_rows_and_lag_before_the_filters(
    page: Page, server: DashboardServer, vhost: str, filled: object
) -> None:
    page.set_viewport_size({"width": 360, "height": 740})
    open_queue_list(page, server, vhost)
    assert page.locator("tbody tr").first.bounding_box()["y"] < 330
    expect(page.locator("th", has_text="Lag")).to_be_in_viewport(ratio=0.95)
    queue_type = page.get_by_role("combobox", name="Type")
    expect(queue_type).to_be_hidden()
    page.get_by_role("button", name="Filters").click()
    queue_type.select_option("classic")
    expect(page).to_have_url(re.compile("type=classic"))
    page.reload()
    expect(queue_type).to_be_visible()
