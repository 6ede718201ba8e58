"""Browser tests for the Charts page on a real broker: zooming, comparing, exports and notes."""

import csv
import re
import struct
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs, quote, urlencode, urlsplit

import pika
import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]
HOSTILE = "=cmd|' <img src=x onerror=document.title='taken'>"
PLOT = "[data-chart=explore]"
LAST_IS = """([place, value]) => {
  const lines = document.querySelector('[data-chart=explore]').data?.filter((one) => one.hoverinfo !== 'skip');
  return lines?.[place]?.y.findLast((one) => one !== null) === value;
}"""


@pytest.fixture
def server(shop_dashboard: DashboardServer) -> DashboardServer:
    return shop_dashboard


@pytest.fixture
def channel(amqp: pika.BlockingConnection) -> Any:
    made = amqp.channel()
    made.confirm_delivery()
    for name in ("orders", HOSTILE):
        made.queue_declare(name, durable=True)
        made.basic_publish("", name, b"x")
    return made


def build_series_param(measure: str, vhost: str, name: str) -> tuple[str, str]:
    return "s", f"{measure}:queue:1:{quote(vhost, safe='')}:{quote(name, safe='')}"


def open_chart(page: Page, server: DashboardServer, vhost: str, *pairs: tuple[str, str]) -> None:
    """Open a chart once both queues have been polled."""
    if page.url == "about:blank":
        sign_in_page(page, server)
    known = [f"{server.url}/charts/pick?{urlencode({'q': f'{vhost} {word}'})}" for word in ("orders", HOSTILE[:4])]
    wait_until(lambda: all("queue · " in page.request.get(one).text() for one in known), 60, "the queues are polled")
    page.goto(f"{server.url}/charts?{urlencode(pairs)}")
    page.wait_for_selector(f"{PLOT} .main-svg")


def get_x_range(page: Page) -> list[float]:
    """Return the chart's time range after the next animation frame."""
    found: list[float] = page.evaluate(
        """() => new Promise((done) => requestAnimationFrame(() => done(
          document.querySelector('[data-chart=explore]').layout.xaxis.range)))"""
    )
    return found


def test_link_and_exports_match_the_zoomed_chart(
    new_context: Callable[..., BrowserContext], server: DashboardServer, vhost: str, channel: Any
) -> None:
    context = new_context(accept_downloads=True)
    context.grant_permissions(["clipboard-read", "clipboard-write"])
    page = context.new_page()
    lines = [
        build_series_param("ready", vhost, "orders"),
        build_series_param("publish_rate", vhost, HOSTILE),
        build_series_param("ready", vhost, HOSTILE),
    ]
    open_chart(page, server, vhost, *lines, ("range", "5m"))
    page.wait_for_function(LAST_IS, arg=[0, 1])
    # The chart updates live.
    for _ in range(4):
        channel.basic_publish("", "orders", b"x")
    page.wait_for_function(LAST_IS, arg=[0, 5])
    expect(page.locator("[data-chart-last=s0]")).to_have_text("5")
    assert page.evaluate("() => Boolean(document.querySelector('[data-chart=explore]').layout.yaxis2)")
    assert page.evaluate("document.title") == "Charts · Warren"

    box = page.locator(f"{PLOT} .nsewdrag").bounding_box()
    assert box is not None
    wide = get_x_range(page)
    page.mouse.move(box["x"] + box["width"] * 0.5, box["y"] + 90)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.75, box["y"] + 90, steps=5)
    # Drag to the very end, because the queue may be only a few seconds old.
    page.mouse.move(box["x"] + box["width"] + 6, box["y"] + 90, steps=5)
    page.mouse.up()
    page.wait_for_url("**from=**")
    query = parse_qs(urlsplit(page.url).query)
    assert len(query["s"]) == 3
    assert "range" not in query
    zoomed = get_x_range(page)
    assert zoomed[0] > wide[0]
    # The URL reproduces the same window.
    page.reload()
    page.wait_for_selector(f"{PLOT} .main-svg")
    assert get_x_range(page) == zoomed

    page.locator("[data-copy-link]").click()
    expect(page.locator("[data-copy-link]")).to_have_text("Copied")
    copied = page.evaluate("navigator.clipboard.readText()")
    told = parse_qs(urlsplit(copied).query)
    assert (told["from"], told["to"], told["s"]) == (query["from"], query["to"], query["s"])

    with page.expect_download() as given:
        page.locator("[data-chart-csv]").click()
    head, *rows = csv.reader(given.value.path().read_text().splitlines())
    assert head[0] == "time"
    assert head[3].startswith("ready =cmd|")
    # The number of polls in the window depends on how busy the machine is.
    assert rows
    assert {row[1] for row in rows} <= {"", "0", "1", "2", "3", "4", "5"}
    assert "5" in {row[1] for row in rows}

    with page.expect_download() as given:
        page.locator("[data-chart-png]").click()
    picture = given.value.path().read_bytes()
    assert picture.startswith(b"\x89PNG\r\n\x1a\n")
    width, height = struct.unpack(">II", picture[16:24])
    assert (width, height) == (2400, 2 * (560 + 3 * 19))
    assert len(picture) > 20_000


def test_series_can_be_added_compared_and_removed(
    page: Page, server: DashboardServer, vhost: str, channel: Any
) -> None:
    open_chart(page, server, vhost, build_series_param("ready", vhost, "orders"), ("range", "5m"))
    page.get_by_role("combobox", name="Metric").click()
    expect(page.get_by_role("listbox").get_by_role("option")).to_have_count(8)
    page.keyboard.type("unack")
    page.keyboard.press("Enter")
    page.locator("#add-form [name=q]").fill(HOSTILE[:6])
    # Wait until the earlier results are replaced.
    expect(page.locator("#picked a", has_not_text="=cmd")).to_have_count(0)
    page.locator("#picked a[href*=unacked]", has_text="=cmd").first.press("Enter")
    page.wait_for_url("**unacked**")
    page.wait_for_selector(f"{PLOT} .main-svg")
    expect(page.locator("[data-chart-legend=explore] li")).to_have_count(2)
    expect(page.locator("#add-form [name=q]")).to_have_value(HOSTILE[:6])
    page.get_by_role("link", name="Yesterday").click()
    page.wait_for_url("**compare=day**")
    page.wait_for_selector(f"{PLOT} .main-svg")
    expect(page.get_by_text("same time yesterday")).to_be_visible()
    page.wait_for_function(
        "() => document.querySelector('[data-chart=explore]').data?.some((one) => one.name?.endsWith(', yesterday'))"
    )
    page.locator("[data-chart-legend=explore] li").nth(1).get_by_role("link", name="Remove").click()
    page.wait_for_url(lambda url: "unacked" not in url)
    expect(page.locator("[data-chart-legend=explore] li")).to_have_count(1)


def test_empty_list_gains_and_loses_queues_while_open(
    page: Page, server: DashboardServer, vhost: str, channel: Any
) -> None:
    open_chart(page, server, vhost, ("broker", "1"), ("vhost", vhost), ("range", "5m"))
    expect(page.get_by_label("Object name")).to_be_in_viewport()
    page.get_by_role("link", name="Edit Top 5").click()
    page.locator("main [name=include]").fill("late.*")
    assert find_axe_violations(page) == []
    page.get_by_role("button", name="Update list").click()
    expect(page.get_by_text("No queues match.")).to_be_visible()
    page.get_by_label("Object name").fill("half typed")
    channel.queue_declare("late.one", durable=True)
    channel.basic_publish("", "late.one", b"x")
    expect(page.locator("[data-chart-last]")).to_have_text("1")
    page.wait_for_selector(f"{PLOT} .main-svg")
    expect(page.get_by_label("Object name")).to_have_value("half typed")
    assert find_axe_violations(page) == []
    with page.expect_download():
        page.locator("[data-chart-png]").click()
    channel.queue_delete("late.one")
    expect(page.get_by_text("No queues match.")).to_be_visible()
    expect(page.locator(PLOT)).to_have_count(0)


def test_editing_a_chart_keeps_the_zoom(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_chart(page, server, vhost, build_series_param("ready", vhost, "orders"), ("range", "5m"))
    page.locator("[data-time-action=toggle]").click()
    page.wait_for_url("**from=**")
    window = {name: parse_qs(urlsplit(page.url).query)[name] for name in ("from", "to")}

    def is_zoom_preserved() -> bool:
        page.wait_for_selector(f"{PLOT} .main-svg")
        query = parse_qs(urlsplit(page.url).query)
        return {name: query.get(name) for name in window} == window

    page.get_by_role("combobox", name="Metric").click()
    page.get_by_role("option", name="Unacked").click()
    page.locator("#add-form [name=q]").press_sequentially("orders")
    page.locator("#picked a[href*='measure=unacked&q=orders']").first.click()
    page.wait_for_url("**unacked**")
    assert is_zoom_preserved()
    page.get_by_role("link", name="Yesterday").click()
    page.wait_for_url("**compare=day**")
    assert is_zoom_preserved()
    page.get_by_text("Add note").press("Enter")
    # A new note defaults to the start of the visible window.
    proposed = page.evaluate("() => Date.parse(`${document.getElementById('f-note-at').value}Z`)")
    assert proposed // 1000 == int(window["from"][0]) // 1000
    page.locator("#f-note-text").fill("looked at closely")
    page.keyboard.press("Enter")
    expect(page.locator("#notes")).to_contain_text("looked at closely")
    assert is_zoom_preserved()
    page.get_by_role("link", name=re.compile("^Remove: .*looked at closely")).click()
    page.get_by_role("button", name="Remove note").click()
    expect(page.locator("#notes")).not_to_contain_text("looked at closely")
    assert is_zoom_preserved()


def test_unknown_value_has_an_explanatory_tooltip(
    page: Page, server: DashboardServer, vhost: str, channel: Any
) -> None:
    open_chart(
        page,
        server,
        vhost,
        build_series_param("ready", vhost, "orders"),
        ("from", "1000000000000"),
        ("to", "1000003600000"),
    )
    unknown = page.locator("[data-chart-last=s0] .unknown")
    expect(unknown).to_have_text("—")
    unknown.focus()
    expect(page.locator("#tip")).to_have_text("No data for this time range.")


def test_chart_pans_by_keyboard(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_chart(page, server, vhost, build_series_param("ready", vhost, "orders"), ("range", "15m"))
    before = get_x_range(page)
    page.locator("[data-time-action=earlier]").focus()
    page.keyboard.press("Enter")
    page.wait_for_url("**from=**")
    page.wait_for_function(
        "(start) => document.querySelector('[data-chart=explore]').layout.xaxis.range[0] < start",
        arg=before[0],
    )
    page.locator("[data-time-action=toggle]").press("Enter")
    page.wait_for_url("**range=15m**")


def test_notes_can_be_added_and_removed_on_charts(
    page: Page, server: DashboardServer, vhost: str, channel: Any
) -> None:
    note = f"deployed {vhost} <img src=x>"
    open_chart(page, server, vhost, build_series_param("ready", vhost, "orders"), ("range", "5m"))
    page.get_by_text("Add note").press("Enter")
    page.locator("#f-note-scope").select_option(label=f"shop / {vhost}")
    page.locator("#f-note-text").fill(note)
    page.keyboard.press("Enter")
    expect(page.locator("#notes")).to_contain_text(note)
    mark = page.locator(f".plot-mark[data-tip*='deployed {vhost}']")
    expect(mark).to_have_count(1)
    mark.focus()
    expect(page.locator("#tip")).to_contain_text(note)
    page.goto(f"{server.url}/brokers/1/queue?{urlencode({'vhost': vhost, 'name': 'orders', 'range': '5m'})}")
    page.wait_for_selector("[data-chart=waiting] .main-svg")
    expect(mark.first).to_be_attached()
    other = page.context.new_page()
    # Leaving earlier would abort the queue page's requests, which htmx logs as errors.
    other.goto(page.url, wait_until="networkidle")
    other.get_by_role("link", name="Explore").first.click()
    other.wait_for_selector(f"{PLOT} .main-svg")
    other.get_by_role("link", name=f"Remove: Deploy: {note}").click()
    other.get_by_role("button", name="Remove note").click()
    expect(other.locator("#notes")).not_to_contain_text(note)
    # Another open page drops the marker without a reload.
    expect(mark).to_have_count(0)


def test_charts_page_fits_a_phone(
    new_context: Callable[..., BrowserContext], server: DashboardServer, vhost: str, channel: Any
) -> None:
    page = new_context(viewport={"width": 360, "height": 740}, has_touch=True).new_page()
    open_chart(
        page,
        server,
        vhost,
        build_series_param("ready", vhost, "orders"),
        build_series_param("memory", vhost, HOSTILE),
        ("range", "5m"),
    )
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    # Each series' latest value is visible without scrolling.
    assert page.locator("[data-chart-legend=explore]").evaluate("list => list.scrollWidth <= list.clientWidth")


def test_hidden_tab_does_not_redraw(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_chart(page, server, vhost, build_series_param("ready", vhost, "orders"), ("range", "5m"))
    page.wait_for_function(LAST_IS, arg=[0, 1])
    drawn = "() => { window.drawn = 0; document.querySelector('[data-chart=explore]')"
    page.evaluate(f"{drawn}.addEventListener('warren:drawn', () => {{ window.drawn += 1; }}); }}")
    page.evaluate(
        "() => { Object.defineProperty(document, 'hidden', { get: () => true, configurable: true }); "
        "document.dispatchEvent(new Event('visibilitychange')); "
        # A redraw that was already scheduled still happens.
        "return new Promise((done) => requestAnimationFrame(() => { window.drawn = 0; done(); })); }"
    )
    channel.basic_publish("", "orders", b"x")
    end = time.monotonic() + 12
    while time.monotonic() < end:
        page.wait_for_timeout(1000)
        assert page.evaluate("window.drawn") == 0
    page.evaluate(
        "() => { Object.defineProperty(document, 'hidden', { get: () => false, configurable: true }); "
        "document.dispatchEvent(new Event('visibilitychange')); }"
    )
    page.wait_for_function(LAST_IS, arg=[0, 2])
