"""A rule is backtested and saved; its first alert is silenced and resolved."""

import re

import pytest
from playwright.sync_api import Page, expect

from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(420)]


def polls(server: DashboardServer, call: str) -> None:
    server.manage("shell", "-c", f"from tests.alerts.pages import polls; polls.{call}")


def test_new_rule_fires_is_silenced_and_resolves(
    page: Page, dashboard_server: DashboardServer, refusing_url: str
) -> None:
    server = dashboard_server
    polls(server, f"begin({refusing_url!r})")
    sign_in_page(page, server)
    page.goto(f"{server.url}/alerts/rules/new?exact=yes&broker_id=1&vhost=payments&object=payments.capture")
    would = page.locator("#rule-would")
    expect(would).to_have_text(re.compile(r"This rule would have fired once in the .* [45]\d min"))

    # Drag the threshold above all stored values, then type one.
    line = page.locator(".plot-threshold:visible").bounding_box()
    assert line
    page.mouse.move(line["x"] + 200, line["y"])
    page.mouse.down()
    page.mouse.move(line["x"] + 200, line["y"] - 400, steps=4)
    page.mouse.up()
    expect(would).to_have_text(re.compile(r"This rule would not have fired in the .* [45]\d min"))
    threshold = page.get_by_role("textbox", name="Threshold")
    assert float(threshold.input_value()) > 700
    threshold.fill("120")
    page.get_by_label("For at least").fill("0")
    expect(would).to_have_text(re.compile(r"This rule would have fired once in the .* [45]\d min"))
    expect(page.locator("#rule-says")).to_contain_text(
        "Consumer lag > 2 min, or gone · Applies to queue payments.capture in payments"
    )
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_role("row", name=re.compile("Consumer lag above 2 min"))).to_contain_text("Normal")

    # The page updates without a reload.
    page.goto(f"{server.url}/problems")
    row = page.get_by_role("row").filter(has_text="Consumer lag above 2 min")
    expect(row).to_have_count(0)
    polls(server, "go_on(794, 2)")
    row.get_by_role("link", name="Silence…").click()
    page.get_by_label("Reason").fill("Rolling back")
    page.get_by_role("button", name="Silence", exact=True).click()
    expect(page.get_by_role("link", name="1 silenced")).to_be_visible()
    page.locator(".tabs").get_by_role("link", name="Silenced").click()
    silence = page.get_by_role("row", name=re.compile("payments.capture in payments on shop"))
    expect(silence).to_contain_text("Rolling back")
    silence.get_by_role("button", name="End now").click()
    expect(silence).to_contain_text("Ended")

    page.goto(f"{server.url}/problems")
    expect(row).to_be_visible()
    polls(server, "go_on(5, 30)")
    expect(row).to_have_count(0)
    page.locator("#main").get_by_role("link", name="History").click()
    expect(page.get_by_role("row").filter(has_text="payments.capture").first).to_contain_text("Resolved")
