"""From a queue to a rule that was right before it was switched on, and on to the end of its first alert."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from tests.support.browser import sign_in_page
from tests.support.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(420)]


def polls(server: DashboardServer, call: str) -> None:
    server.manage("shell", "-c", f"from tests.alert_pages import polls; polls.{call}")


def test_a_rule_is_made_from_a_queue_fires_and_ends(page: Page, dashboard_server: DashboardServer) -> None:
    server = dashboard_server
    polls(server, "begin()")
    sign_in_page(page, server)
    page.goto(f"{server.url}/brokers/1/queue?vhost=payments&name=payments.capture")
    page.get_by_role("link", name="Alert…").click()
    would = page.locator("#rule-would")
    expect(would).to_have_text(re.compile(r"It would have fired once in the [45]\d min.* of history"))

    # The threshold is dragged above all that there was, and then typed.
    line = page.locator("[data-threshold-line] .thr-hit").bounding_box()
    assert line
    page.mouse.move(line["x"] + 200, line["y"] + 9)
    page.mouse.down()
    page.mouse.move(line["x"] + 200, line["y"] - 400, steps=4)
    page.mouse.up()
    expect(would).to_have_text(re.compile(r"It would not have fired in the [45]\d min.* of history"))
    threshold = page.get_by_role("textbox", name="Threshold")
    assert float(threshold.input_value()) > 700
    threshold.fill("120")
    page.get_by_label("for at least").fill("0")
    expect(would).to_have_text(re.compile(r"It would have fired once in the [45]\d min.* of history"))
    expect(page.locator("#rule-says")).to_contain_text(
        "consumer lag above 2 min, on queues payments.capture in payments"
    )
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("row", name=re.compile("Consumer lag above 2 min on payments.capture"))).to_contain_text(
        "Normal"
    )

    # The page follows without being loaded again.
    page.get_by_role("navigation", name="Alerts").get_by_role("link", name="Firing").click()
    expect(page.get_by_text("Nothing fires")).to_be_visible()
    polls(server, "go_on(794, 2)")
    card = page.get_by_role("region", name="payments on shop")
    expect(card).to_contain_text("13 min 14 s")
    expect(page.get_by_role("heading", name="Alerts")).to_contain_text("1 firing")

    card.get_by_role("button", name="Acknowledge").click()
    expect(card).to_contain_text("Acknowledged by admin")
    card.get_by_role("button", name="Silence…").click()
    card.get_by_label("Why").fill("Rolling back")
    card.get_by_role("button", name="Silence", exact=True).click()
    page.get_by_role("link", name="Silences 1").click()
    expect(page.get_by_role("row", name=re.compile("payments on shop"))).to_contain_text("Rolling back")
    page.get_by_role("button", name="End the silence").click()
    expect(page.get_by_role("row", name=re.compile("payments on shop"))).to_contain_text("ended")

    page.get_by_role("navigation", name="Alerts").get_by_role("link", name="Firing").click()
    expect(card).to_be_visible()
    polls(server, "go_on(5, 14)")
    expect(page.get_by_text("Nothing fires")).to_be_visible()
    expect(page.get_by_role("region", name="What changed")).to_contain_text(re.compile("over after"))
    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
