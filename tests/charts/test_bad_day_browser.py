"""Browser tests for charts with late polls, an outage and ten series, on a desktop and on a phone."""

import time
from collections.abc import Callable
from urllib.parse import quote, urlencode

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.charts.bad_day import END, OUTAGE, PAUSE, QUEUES
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]
LINES = "(plot) => plot.data.filter((trace) => trace.name)"
BREAKS = f"(plot) => ({LINES})(plot).map(({{ y }}) => y.filter((now, i) => now === null && y[i - 1] != null).length)"


def test_only_outages_break_the_lines(
    new_context: Callable[..., BrowserContext], dashboard_server: DashboardServer, refusing_url: str
) -> None:
    server, start_ms = dashboard_server, (int(time.time()) - END) // 5 * 5000
    store = f"from tests.charts import bad_day; bad_day.store({refusing_url!r}, {start_ms})"
    server.manage("shell", "-c", store, seconds=200)

    def open_chart(metric: str, **options: object) -> Page:
        page = new_context(**options).new_page()
        sign_in_page(page, server)
        series = [f"{metric}:queue:1:shop:{quote(name, safe='')}" for name in QUEUES]
        query = {"s": series, "from": start_ms, "to": start_ms + END * 1000}
        page.goto(f"{server.url}/charts?{urlencode(query, doseq=True)}")
        page.wait_for_selector(".plot .main-svg")
        assert page.locator(".plot").evaluate(BREAKS) == [2] * 10
        expect(page.locator(".plot-periods [data-kind=gap]")).to_have_count(2)
        assert page.locator(".xtick").count() >= 4
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
        assert find_axe_violations(page) == []
        return page

    page = open_chart("ready")
    assert len({line["line"]["color"] for line in page.locator(".plot").evaluate(LINES)}) == 10
    expect(page.locator(".plot-legend")).to_contain_text("<b>sms</b>")
    lines = page.locator(".plot-mark-lines > :visible")
    expect(lines).to_have_count(0)
    page.get_by_role("button", name=f"No data for {OUTAGE[1] - OUTAGE[0]} s").focus()
    expect(lines.first).to_be_visible()
    box = page.locator(".plot-area").bounding_box()
    assert box
    page.mouse.move(box["x"] + box["width"] * (PAUSE[0] + 20) / END, box["y"] + 50)
    expect(page.locator("[data-chart-last]")).to_have_text(["—"] * 10)

    phone = open_chart("deliver_rate", viewport={"width": 360, "height": 740}, has_touch=True)
    expect(phone.locator(".ytick").last).to_contain_text("/s")
    phone.locator("[data-series=isolate]").first.tap()
    expect(phone.locator(".plot-legend [data-hidden]")).to_have_count(9)
    phone.locator(".plot").tap(position={"x": 120, "y": 80})
    expect(phone.locator(".plot-cursor")).to_be_visible()
    expect(phone.locator("[data-chart-last]").first).to_have_text("30.0/s")
