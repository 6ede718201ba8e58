"""Browser tests for charts on a real broker: drawing, live updates, zooming and themes."""

import datetime as dt
import re
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit
from zoneinfo import ZoneInfo

import pika
import pytest
from playwright.sync_api import BrowserContext, Page, Route, expect

from tests.support.waiting import wait_until
from tests.support.warren.browser import TIMEOUT_MS, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]
HOSTILE = "<img src=x onerror=document.title='taken'> <a href='javascript:1'>x</a> \"%2F../ <b>&amp;"
# Returns a chart's trace by name.
DRAWN = """([key, name]) => {
  const element = document.querySelector(`[data-chart="${key}"]`);
  const trace = element.data?.find((one) => one.name === name);
  const range = element.layout.xaxis.range;
  return trace ? { y: [...trace.y], color: trace.line.color, range } : null;
}"""
LAST_IS = """([key, name, value]) => {
  const trace = document.querySelector(`[data-chart="${key}"]`).data?.find((one) => one.name === name);
  return trace?.y.findLast((one) => one !== null) === value;
}"""


@pytest.fixture
def server(shop_dashboard: DashboardServer) -> DashboardServer:
    return shop_dashboard


@pytest.fixture
def channel(amqp: pika.BlockingConnection) -> Any:
    made = amqp.channel()
    made.confirm_delivery()
    made.queue_declare("orders", durable=True)
    made.basic_publish("", "orders", b"x")
    return made


def open_queue_page(page: Page, server: DashboardServer, vhost: str, name: str = "orders", **window: str) -> None:
    """Open a queue's page once the queue has been polled, and wait for its charts."""
    if page.url == "about:blank":
        sign_in_page(page, server)
    address = f"{server.url}/brokers/1/queue?{urlencode({'vhost': vhost, 'name': name, **window})}"
    wait_until(lambda: page.request.get(address).ok, 60, "the queue is polled")
    page.goto(address)
    page.wait_for_selector("[data-chart=waiting] .main-svg")


def get_trace(page: Page, key: str = "waiting", name: str = "ready") -> Any:
    """Return a chart's trace after the next animation frame, which is when charts are drawn."""
    return page.evaluate(
        f"(one) => new Promise((done) => requestAnimationFrame(() => done(({DRAWN})(one))))", [key, name]
    )


def read_hover_time(page: Page) -> str:
    """Hover over the newest points and return the cursor's time. A new queue has no older points."""
    for _ in range(round(TIMEOUT_MS / 500)):
        box = page.locator("[data-chart=waiting] .nsewdrag").bounding_box()
        assert box is not None
        page.mouse.move(box["x"] + box["width"] - 40, box["y"] + box["height"] / 2)
        page.mouse.move(box["x"] + box["width"] - 2, box["y"] + box["height"] / 2, steps=5)
        if told := page.locator(".plot-cursor:visible").all_inner_texts():
            return told[0]
        page.wait_for_timeout(500)
    raise AssertionError("Nothing is told under the pointer.")


def drag(page: Page, begin: float, end: float) -> None:
    """Drag across the chart between two fractions of its width."""
    box = page.locator("[data-chart=waiting] .nsewdrag").bounding_box()
    assert box is not None
    middle = box["y"] + box["height"] / 2
    page.mouse.move(box["x"] + box["width"] * begin, middle)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * (begin + end) / 2, middle, steps=4)
    page.mouse.move(box["x"] + box["width"] * end, middle, steps=4)
    page.mouse.up()


def test_page_works_before_plotly_loads(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_queue_page(page, server, vhost, range="5m")
    held: list[Route] = []
    page.route("**/plotly.min*.js", lambda route: held.append(route))  # noqa: PLW0108 - Playwright needs a function
    with page.expect_request("**/plotly.min*.js"), page.expect_response(re.compile("/queue/asked")):
        page.reload()
    expect(page.locator("#live-state")).to_have_attribute("data-state", re.compile("live|late"))
    expect(page.locator("[data-chart-legend=waiting] [data-chart-last=ready]")).to_have_text("1")
    assert page.evaluate("globalThis.Plotly") is None
    held.pop().continue_()
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 1])
    before = get_trace(page)["range"]
    for _ in range(41):
        channel.basic_publish("", "orders", b"x")
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 42])
    moved = f"([one, end]) => ({DRAWN})(one).range[1] > end"
    page.wait_for_function(moved, arg=[["waiting", "ready"], before[1]])
    expect(page.locator("[data-chart-legend=waiting] [data-chart-last=ready]")).to_have_text("42")


def test_dragging_zooms_the_chart(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_queue_page(page, server, vhost, range="5m")
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 1])
    follow = page.locator("[data-time-action=toggle]")
    expect(follow).to_have_accessible_name(re.compile("Pause"))
    wide = get_trace(page)["range"]
    with page.expect_response(lambda answer: "/queue/points" in answer.url and "from=" in answer.url) as asked:
        drag(page, 0.5, 0.9)
    expect(follow).to_have_accessible_name("Back to live")
    query = parse_qs(urlsplit(page.url).query)
    assert "range" not in query
    told = asked.value.json()["window"]
    assert [str(told["start"]), str(told["end"])] == [query["from"][0], query["to"][0]]
    assert abs((told["end"] - told["start"]) - 0.4 * (wide[1] - wide[0])) < 0.05 * (wide[1] - wide[0])
    # The other charts keep the window, and new points don't move it.
    fixed = get_trace(page)["range"]
    assert get_trace(page, "flow", "publish")["range"] == fixed
    channel.basic_publish("", "orders", b"x")
    expect(page.locator('[data-live$=".ready"]').first).to_have_text("2")
    assert get_trace(page)["range"] == fixed
    # The URL reproduces the same window.
    page.reload()
    page.wait_for_selector("[data-chart=waiting] .main-svg")
    assert get_trace(page)["range"] == fixed
    page.go_back()
    # Going back reloads the page.
    expect(follow).to_have_accessible_name(re.compile("Pause"))
    page.wait_for_selector("[data-chart=waiting] .main-svg")
    drag(page, 0.4, 0.8)
    expect(follow).to_have_accessible_name("Back to live")
    page.locator("[data-chart=waiting] .nsewdrag").dblclick()
    expect(follow).to_have_accessible_name(re.compile("Pause"))
    assert parse_qs(urlsplit(page.url).query)["range"] == ["5m"]
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 2])


@pytest.mark.parametrize("zone", ["America/New_York", "Europe/Madrid"])
def test_hover_and_zoom_respect_the_time_zone(
    new_context: Callable[..., BrowserContext], server: DashboardServer, vhost: str, channel: Any, zone: str
) -> None:
    page = new_context(timezone_id=zone).new_page()
    open_queue_page(page, server, vhost, range="5m")
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 1])
    told = page.evaluate("JSON.parse(document.getElementById('chart-waiting').textContent)")
    assert told["zone"] == zone
    at = read_hover_time(page)
    now = dt.datetime.now(ZoneInfo(zone))
    minutes = {(now - dt.timedelta(minutes=back)).strftime("%H:%M") for back in range(5)}
    assert at[:5] in minutes
    before = time.time() * 1000
    drag(page, 0.2, 0.9)
    expect(page.locator("[data-time-action=toggle]")).to_have_accessible_name("Back to live")
    query = parse_qs(urlsplit(page.url).query)
    assert before - 600_000 < int(query["from"][0]) < int(query["to"][0]) < before + 60_000


def test_follow_button_toggles_live_updates(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_queue_page(page, server, vhost, range="15m")
    follow = page.locator("[data-time-action=toggle]")
    follow.focus()
    page.keyboard.press("Enter")
    expect(follow).to_have_accessible_name("Back to live")
    assert "from=" in page.url
    page.keyboard.press("Enter")
    expect(follow).to_have_accessible_name(re.compile("Pause"))
    assert "range=15m" in page.url
    page.locator("[data-time-label]").click()
    page.get_by_role("link", name="Last hour", exact=True).click()
    page.wait_for_url("**range=1h**")
    page.wait_for_selector("[data-chart=waiting] .main-svg")


def test_chart_colors_follow_the_theme(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    open_queue_page(page, server, vhost, range="5m")
    before = get_trace(page)["color"]
    page.locator("[data-theme-toggle]:visible").click()
    page.wait_for_function(
        "([color]) => document.querySelector('[data-chart=waiting]').data.find((one) => one.name === 'ready')"
        ".line.color !== color",
        arg=[before],
    )


def test_html_in_queue_names_is_escaped(page: Page, server: DashboardServer, vhost: str, channel: Any) -> None:
    channel.queue_declare(HOSTILE, durable=True)
    said: list[str] = []
    page.on("dialog", lambda dialog: (said.append(dialog.message), dialog.dismiss()))
    open_queue_page(page, server, vhost, HOSTILE, range="5m")
    expect(page.locator("h1 bdi")).to_have_text(HOSTILE)
    page.wait_for_function(LAST_IS, arg=["waiting", "ready", 0])
    assert read_hover_time(page)
    expect(page.locator("#consumers-now")).to_be_visible()
    expect(page).to_have_title(f"{HOSTILE} · Warren")
    assert not said
    assert page.locator("main img, main a[href^='javascript']").count() == 0


def test_charts_fit_phones_and_resized_windows(
    new_context: Callable[..., BrowserContext], server: DashboardServer, vhost: str, channel: Any
) -> None:
    page = new_context(viewport={"width": 360, "height": 740}, has_touch=True).new_page()
    open_queue_page(page, server, vhost, range="5m")
    wide = "document.documentElement.scrollWidth <= innerWidth"
    assert page.evaluate(wide)
    page.set_viewport_size({"width": 800, "height": 740})
    page.wait_for_function(
        "() => { const one = document.querySelector('[data-chart=waiting]'); "
        "return one.layout.width === one.clientWidth && one.clientWidth > 400; }"
    )
    assert page.evaluate(wide)
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"{server.url}/brokers/1/cluster")
    page.wait_for_selector("[data-chart=flow] .main-svg")
    assert page.evaluate(wide)


def test_charts_survive_a_refresh_that_adds_or_removes_a_notice(page: Page, server: DashboardServer) -> None:
    sign_in_page(page, server)
    page.goto(f"{server.url}/brokers/1")
    page.wait_for_selector("[data-chart=depth] .main-svg")
    refresh = """async (notice) => {
      const { morph } = await import(new URL('../core/morph.js', document.querySelector('[data-plotly]').src));
      const fresh = new DOMParser().parseFromString(await (await fetch(location.href)).text(), 'text/html');
      fresh.querySelector('.overview').insertAdjacentHTML('beforebegin', notice);
      morph(document.getElementById('main'), fresh.getElementById('main'));
    }"""
    for notice in ("", "<div>A warning</div>", ""):
        page.evaluate(refresh, notice)
        assert page.locator("[data-chart=depth] .main-svg").count()
        assert page.locator("[data-bands-of=depth], [data-marks-of=depth]").count() == 2


def test_overview_chart_adds_newly_backlogged_queues(
    page: Page, server: DashboardServer, vhost: str, channel: Any
) -> None:
    sign_in_page(page, server)
    page.goto(f"{server.url}/brokers/1?{urlencode({'vhost': vhost, 'range': '15m'})}")
    for name in ("depth", "lag", "confirms"):
        page.wait_for_selector(f"[data-chart={name}] .main-svg")
    channel.queue_declare("backlog", durable=True)
    for _ in range(7):
        channel.basic_publish("", "backlog", b"x")
    page.wait_for_function(
        "() => document.querySelector('[data-chart=depth]').data.find((one) => one.name === 'backlog')?.y.includes(7)",
    )
