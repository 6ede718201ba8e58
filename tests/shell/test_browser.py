"""Browser tests for the page layout: themes, tooltips, shortcuts, time zones and small screens."""

import re
from collections.abc import Callable

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.support.warren.browser import BrowserErrors, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = pytest.mark.browser

PAGES = (
    "/",
    "/queues",
    "/report",
    "/find?q=shop",
    "/brokers/1",
    "/brokers/1/queues",
    "/settings/brokers",
    "/settings/brokers/add",
    "/settings/brokers/1",
    "/settings/brokers/1/remove",
    "/settings/messages",
    "/settings/members",
    "/settings/members/add",
    "/settings/members/1",
    "/settings/members/1/remove",
    "/settings/audit",
    "/account/password",
    "/account/tokens",
    "/components",
)


@pytest.fixture
def server(shop_dashboard: DashboardServer) -> DashboardServer:
    return shop_dashboard


@pytest.fixture
def signed_in(new_context: Callable[..., BrowserContext], server: DashboardServer) -> Callable[..., Page]:
    """Return a function that opens a signed-in page in a context of its own."""

    def open_page(**options: object) -> Page:
        page = new_context(**options).new_page()
        sign_in_page(page, server)
        return page

    return open_page


def background(page: Page) -> str:
    """Return the page's background color."""
    return str(page.evaluate("getComputedStyle(document.body).backgroundColor"))


@pytest.mark.parametrize("scheme", ["dark", "light"])
def test_pages_fit_a_phone_without_horizontal_scrolling(
    signed_in: Callable[..., Page], server: DashboardServer, scheme: str
) -> None:
    page = signed_in(viewport={"width": 360, "height": 740}, color_scheme=scheme, has_touch=True)
    for path in PAGES:
        page.goto(server.url + path)
        width, wide = page.evaluate("[document.documentElement.scrollWidth, innerWidth]")
        assert width <= wide, f"{path} is {width} px wide"
        assert page.evaluate("document.querySelectorAll('main h1').length") == 1, path


def test_theme_follows_the_system_until_chosen(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in(color_scheme="dark")
    dark = background(page)
    page.emulate_media(color_scheme="light")
    light = background(page)
    assert dark != light
    page.locator(".btn--theme").click()
    assert background(page) == dark
    page.goto(server.url + "/queues")
    assert page.evaluate("document.documentElement.dataset.theme") == "dark"
    assert background(page) == dark


def test_tooltip_opens_on_focus_and_closes_on_escape(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/components")
    unknown = page.locator("[data-live='c.figure.unknown']")
    unknown.focus()
    tip = page.get_by_role("tooltip")
    expect(tip).to_have_text("No publisher sets a timestamp.")
    assert unknown.get_attribute("aria-describedby") == tip.get_attribute("id")
    page.keyboard.press("Escape")
    expect(tip).to_have_count(0)


def test_hover_tooltip_stays_inside_the_window(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/components")
    page.locator(".foot__zone").hover()
    tip = page.get_by_role("tooltip")
    expect(tip).to_contain_text("your browser’s time zone")
    box = tip.bounding_box()
    assert box is not None
    assert box["x"] >= 0
    assert box["x"] + box["width"] <= 1280
    assert box["y"] + box["height"] <= 800
    page.mouse.move(400, 300)
    expect(tip).to_have_count(0)


def test_tooltip_does_not_render_html(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/components")
    target = page.locator("[data-live='c.figure.unknown']")
    target.evaluate("element => { element.dataset.tip = '<img src=x onerror=alert(1)>'; }")
    target.focus()
    expect(page.get_by_role("tooltip")).to_have_text("<img src=x onerror=alert(1)>")
    assert page.locator("[role=tooltip] *").count() == 0


def test_tooltip_shows_the_age_of_a_value(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/components")
    target = page.locator("[data-live='c.figure.unknown']")
    target.evaluate("element => { element.dataset.tip = '2,253 B'; element.dataset.read = Date.now() - 40000; }")
    target.focus()
    expect(page.get_by_role("tooltip")).to_have_text(re.compile(r"^2,253 B, read [4-9]\d s ago$"))
    # The age keeps counting while the tooltip is open.
    expect(page.get_by_role("tooltip")).to_have_text(re.compile(r"read (4[2-9]|[5-9]\d) s ago$"))
    target.evaluate("element => { delete element.dataset.tip; }")
    expect(page.get_by_role("tooltip")).to_have_text(re.compile(r"^Read [4-9]\d s ago\.$"))


def test_a_double_click_sends_a_form_once(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/settings/members/add")
    page.get_by_label("Username").fill("clicked-twice")
    page.get_by_label("Sign-in method").select_option("password")
    twice = "button => { button.click(); setTimeout(() => button.click(), 60); }"
    page.get_by_role("button", name="Add member").evaluate(twice)
    # A second submission would report that the name is taken.
    expect(page.get_by_text("Copy this temporary password now.")).to_be_visible()
    # As on plain HTTP, where browsers have no Clipboard API.
    page.context.grant_permissions(["clipboard-read"])
    page.evaluate("() => { window.realClipboard = navigator.clipboard; delete Navigator.prototype.clipboard; }")
    page.get_by_role("button", name="Copy password").click()
    assert page.evaluate("() => window.realClipboard.readText()") == page.inner_text("#password")


def test_app_can_be_navigated_by_keyboard(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.keyboard.press("?")
    keys = page.get_by_role("dialog", name="Keyboard shortcuts")
    expect(keys).to_contain_text("Go to Settings")
    page.keyboard.press("Escape")
    expect(keys).to_be_hidden()
    page.keyboard.press("g")
    page.keyboard.press("s")
    page.wait_for_url(server.url + "/settings/setup")

    field, options = page.get_by_role("combobox", name="Search or run"), page.locator("#palette [role=option]")
    page.keyboard.press("/")
    page.keyboard.type("gq?t")
    expect(field).to_have_value("gq?t")
    expect(options).to_have_text(["Search failed messages for “gq?t”"])
    field.fill("settings")
    expect(options.first).to_contain_text("Settings")
    page.keyboard.press("ArrowDown")
    expect(options.nth(1)).to_have_attribute("aria-selected", "true")
    expect(field).to_have_attribute("aria-activedescendant", "palette-option-1")
    # Enter waits for the results of what was typed.
    field.fill("members")
    page.keyboard.press("Enter")
    page.wait_for_url(server.url + "/settings/members")

    page.keyboard.press("Control+k")
    field.fill("save view")
    page.keyboard.press("Enter")
    expect(page.locator("#view-name")).to_be_focused()
    page.keyboard.type("The team")
    page.keyboard.press("Enter")
    expect(page.locator("#pins a")).to_have_attribute("href", "/settings/members")
    page.get_by_role("button", name="Remove The team").click()
    expect(page.locator("#pins")).to_be_hidden()


def test_keyboard_selects_and_opens_table_rows(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    page.goto(server.url + "/settings/members")
    page.keyboard.press("j")
    expect(page.get_by_role("link", name="admin", exact=True)).to_be_focused()
    page.keyboard.press("Enter")
    page.wait_for_url("**/settings/members/1")


def test_typing_the_name_enables_the_destructive_button(
    signed_in: Callable[..., Page], server: DashboardServer
) -> None:
    page = signed_in()
    page.goto(server.url + "/components")
    button = page.locator("#x6-go")
    expect(button).to_be_disabled()
    page.locator("#x6").fill("sho")
    expect(button).to_be_disabled()
    page.locator("#x6").fill("shop")
    expect(button).to_be_enabled()


def test_times_use_the_browsers_time_zone(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in(timezone_id="Asia/Tokyo")
    expect(page.locator(".foot__zone")).to_have_text("Asia/Tokyo")
    cookies = {cookie["name"]: cookie["value"] for cookie in page.context.cookies()}
    assert cookies["tz"] == "Asia/Tokyo"
    page.context.add_cookies([{"name": "tz", "value": "Europe/Berlin", "url": server.url}])
    # The page renders in the cookie's zone first, then again in the browser's zone.
    page.goto(server.url + "/settings/audit")
    expect(page.locator(".foot__zone")).to_have_text("Asia/Tokyo")


def test_broker_switcher_and_menu_work_on_a_phone(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in(viewport={"width": 360, "height": 740})
    page.locator("#scope-broker").click()
    page.locator("#scope-brokers").get_by_role("link", name="shop").click()
    page.wait_for_url(server.url + "/brokers/1")
    page.get_by_role("button", name="More", exact=True).click()
    page.locator("#more").get_by_role("link", name="Settings").click()
    page.wait_for_url(server.url + "/settings/setup")
    page.get_by_role("button", name="More", exact=True).click()
    page.locator("#more").get_by_role("button", name="Sign out").click()
    page.wait_for_url("**/account/sign-in**")


def test_static_files_are_served_as_immutable(signed_in: Callable[..., Page], server: DashboardServer) -> None:
    page = signed_in()
    addresses = page.evaluate(
        "[...document.querySelectorAll('link[rel=stylesheet], script[src]')].map((one) => one.href || one.src)"
    )
    loaded = page.evaluate("performance.getEntriesByType('resource').map((one) => one.name)")
    modules = [name for name in loaded if "/static/js/" in name]
    assert any("/tips." in name for name in modules)
    for address in {*addresses, *modules}:
        answer = page.request.get(address)
        assert answer.status == 200, address
        assert "immutable" in answer.headers["cache-control"], address


def test_failed_partial_update_shows_a_toast(
    signed_in: Callable[..., Page], server: DashboardServer, complaints: BrowserErrors
) -> None:
    page = signed_in()
    page.goto(server.url + "/settings/members/add")
    page.route("**/settings/members/matches**", lambda route: route.fulfill(status=500, body="inside"))
    page.fill("input[name=vhost_pattern]", "tenant-*")
    toast = page.locator(".toast")
    expect(toast).to_contain_text("could not be updated (error 500)")
    # The browser itself writes the failed request to its console.
    complaints.clear()
