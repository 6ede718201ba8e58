"""A dashboard's lists follow the time range without a page load."""

import pytest
from playwright.sync_api import expect

from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]
STORE = """
from brokers.registry.models import BrokerObject
from tests.charts.dashboards.test_dashboards import Kind, append_snapshot, clock, make_broker, snapshot_queue, store
broker, now = make_broker("shop", management_url={url!r}, paused=True), clock.now_ms()
for minutes, name in ((41, "deleted"), (40, "deleted"), (1, "recent"), (0, "recent")):
    queues = [snapshot_queue("v", name, ready=2), snapshot_queue("v", "steady", ready=1)]
    append_snapshot(broker, dict([(Kind.QUEUE, queues)]), at_ms=now - minutes * 60_000)
BrokerObject.objects.filter(name="deleted").update(gone_ms=now - 39 * 60_000)
store(a="top=10:ready:max:queue:*", b="top=10:ready:max:queue:*:name=deleted")
"""


def test_lists_follow_the_range_and_keep_hidden_series(page, dashboard_server, refusing_url):
    dashboard_server.manage("shell", "-c", STORE.format(url=refusing_url))
    sign_in_page(page, dashboard_server)
    page.goto(f"{dashboard_server.url}/dashboards/1?range=1h")
    names = page.locator("#panel-a [data-series=isolate]")
    expect(names).to_have_text(["recent", "steady"])
    page.locator("#panel-a [data-series]:not([data-series=isolate])").last.click()
    page.get_by_role("button", name="Earlier").click()
    expect(names).to_have_text(["deleted", "steady"])
    expect(page.locator("#panel-b .js-plotly-plot")).to_be_visible()
    page.get_by_role("button", name="Back to live").click()
    expect(names).to_have_text(["recent", "steady"])
    expect(page.locator("#panel-b")).to_contain_text("No queues match")
    expect(page.locator("#panel-a .plot-legend [data-hidden]")).to_contain_text("steady")

    for path in ("/charts?top=10:ready:max:queue:*", "/dashboards/1?fullscreen=1"):
        page.goto(f"{dashboard_server.url}{path}&range=1h")
        card = page.locator(".plot-card").first
        steady = card.get_by_role("button", name="Show only steady")
        steady.click()
        label = card.locator(".xtick text").nth(1)
        label_box = label.bounding_box()
        page.mouse.move(label_box["x"], label_box["y"] - 60)
        expect(label).to_be_hidden()
        expect(card.locator(".xtick text").last).to_be_visible()
        box = card.locator(".nsewdrag").bounding_box()
        page.mouse.move(box["x"] + 2, box["y"] + 50)
        page.mouse.down()
        page.mouse.move(box["x"] + box["width"] / 2, box["y"] + 50, steps=4)
        page.mouse.up()
        expect(card.locator("[data-series=isolate]")).to_have_text(["deleted", "steady"])
        expect(steady).to_have_attribute("aria-pressed", "true")
    expect(page.locator("#main[data-fullscreen]")).to_be_visible()
