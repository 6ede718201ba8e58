"""Browser tests for a queue's stacked charts."""

import time

import pytest
from playwright.sync_api import Page, expect

from tests.charts.bad_day import END
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize("width", [1440, 360])
def test_rest_of_the_page_loads_without_moving_the_first_screen(page, shop_dashboard, any_broker, vhost, width):
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    page.set_viewport_size({"width": width, "height": 900})
    page.emulate_media(reduced_motion="no-preference")
    with page.expect_request("**/plotly.min*.js"):
        page.goto(shop_dashboard.url)
    sign_in_page(page, shop_dashboard)
    held = []
    page.route("**/queue/rest?*", lambda route: held.append(route))  # noqa: PLW0108 - Playwright needs a function
    page.goto(f"{shop_dashboard.url}/brokers/1/queue?vhost={vhost}&name=work")
    expect(page.locator(".kpis")).to_be_visible()
    page.wait_for_selector("[data-chart=waiting] .main-svg")
    read_tops = """() => [...document.querySelectorAll(".plot-card, #asked")]
        .map((one) => one.getBoundingClientRect().top).map((top, _, all) => top - all[0])"""
    before = page.evaluate(read_tops)
    held[0].continue_()
    page.wait_for_selector("[data-chart=lag] .main-svg")
    expect(page.locator("#binding-summary")).to_have_text("Default exchange only")
    assert page.evaluate(read_tops) == before
    assert page.evaluate("document.getAnimations().filter((one) => one.effect.getTiming().iterations > 100)") == []


def test_rest_of_the_page_arrives_after_network_errors(page, complaints, shop_dashboard, any_broker, vhost):
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    sign_in_page(page, shop_dashboard)
    page.route("**/queue/rest?*", lambda route: route.abort())
    page.goto(f"{shop_dashboard.url}/brokers/1/queue?vhost={vhost}&name=work")
    expect(page.locator(".kpis")).to_be_visible()

    def is_refresh(request):
        return "warren-refresh" in request.headers

    page.route("**/queue?*", lambda route: route.abort() if is_refresh(route.request) else route.fallback())
    with page.expect_event("requestfailed", is_refresh):
        page.reload()
    page.unroute("**/queue?*")
    page.wait_for_selector("[data-chart=lag] .main-svg")
    expect(page.locator("#binding-summary")).to_have_text("Default exchange only")
    complaints.found[:] = [one for one in complaints.found if "ERR_FAILED" not in one]


def test_stacked_charts_share_a_cursor_and_receive_new_markers(
    page: Page, dashboard_server: DashboardServer, refusing_url: str
) -> None:
    server, start_ms = dashboard_server, (int(time.time()) - END) // 5 * 5000
    store = f"from tests.charts import bad_day; bad_day.store({refusing_url!r}, {start_ms})"
    server.manage("shell", "-c", store, seconds=200)
    sign_in_page(page, server)
    page.wait_for_selector(".plot-mark[data-tip*='is unreachable']")
    page.locator("[data-chart-legend=depth] a").first.click()
    page.wait_for_selector("[data-chart=waiting] .main-svg")

    page.goto(f"{page.url}&chart=rates")
    page.wait_for_selector("[data-chart=flow] .main-svg")
    expect(page.locator("[data-chart=flow]")).to_be_in_viewport()
    page.locator("[data-chart=flow]").hover()
    expect(page.locator("[data-key=chart-lag] .plot-cursor")).to_be_visible()

    note = {"kind": "deploy", "text": "release 42"}
    server.api(server.token()).post(f"{server.url}/api/v1/annotations", json=note).raise_for_status()
    # Open pages are updated after a poll.
    poll = "append_snapshot(Broker.objects.get(), {}, whole={'ready': 0}, complete=False)"
    server.manage("shell", "-c", f"from tests.support.builders import Broker, append_snapshot; {poll}", seconds=200)
    page.wait_for_selector("[data-key=chart-flow] .plot-mark[data-tip*='release 42']")
