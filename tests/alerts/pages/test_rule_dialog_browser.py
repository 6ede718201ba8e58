"""From a queue's page on a new installation, a threshold reaches a new channel in at most five clicks."""

import json
import re

import pytest
from playwright.sync_api import expect

from tests.alerts.receivers import http_receiver
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]
# Polls slow down on a busy machine.
SLOW_S = 200


def test_threshold_reaches_a_new_channel_in_five_clicks(page, make_dashboard, any_broker, vhost, amqp):
    channel = amqp.channel()
    channel.queue_declare("orders", durable=True)
    brokers = json.dumps([{"name": "shop", **any_broker.warren_settings}])
    server = make_dashboard(environment={"WARREN_BROKER_CONFIG": brokers, "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"})
    sign_in_page(page, server)
    clicks, urls = [], []
    page.expose_function("countClick", lambda: clicks.append(1))
    page.add_init_script("addEventListener('pointerdown', () => countClick(), true)")
    page.on("request", lambda request: urls.append(request.url))
    queue_url = f"{server.url}/brokers/1/queue?vhost={vhost}&name=orders"
    wait_until(lambda: "Alert rule: Depth" in page.request.get(queue_url).text(), SLOW_S, "the queue is known")
    page.goto(queue_url)

    with http_receiver() as receiver:
        page.get_by_role("link", name="Alert rule: Depth").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("textbox", name="Threshold")).to_be_focused()
        page.keyboard.type("5")
        dialog.get_by_label("For at least").click()
        page.keyboard.press("Control+a")
        page.keyboard.type("0")
        expect(dialog.locator(".plot-threshold__label")).to_have_text("5")
        expect(dialog.get_by_label("Also fire if the queue is gone")).to_be_checked()
        dialog.get_by_label("Webhook").click()
        dialog.get_by_label("URL", exact=True).click()
        with page.expect_request(re.compile("rules/past")):
            page.keyboard.insert_text(receiver.url)
        dialog.get_by_role("button", name="Save").click()
        expect(page.locator("#results")).to_have_text(re.compile(r"Saved “[^”]+”\.\s*$"))
        assert (page.url, len(clicks)) == (queue_url, 5)
        assert not [url for url in urls if "hush" in url]

        def list_alerts():
            return [one.json for one in receiver.requests if "above 5" in one.json["rule"]]

        assert list_alerts() == []
        for _ in range(9):
            channel.basic_publish("", "orders", b"x")
        wait_until(list_alerts, SLOW_S, "the webhook is notified", lambda: server.log)
        alert = list_alerts()[0]
    assert alert["status"] == "firing"
    assert alert["link"].startswith(f"{server.url}/brokers/1/problems")
    assert [(one["vhost"], one["name"]) for one in alert["objects"]] == [(vhost, "orders")]


def test_full_form_keeps_a_new_channels_secret_through_errors(page, complaints, make_dashboard):
    server = make_dashboard(environment={"WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"})
    sign_in_page(page, server)
    page.goto(f"{server.url}/alerts/rules/new")
    save, threshold = page.get_by_role("button", name="Save", exact=True), page.get_by_role("textbox", name="Threshold")
    with http_receiver() as receiver:
        page.get_by_text("Add a channel").click()
        page.get_by_label("Webhook", exact=True).click()
        page.get_by_label("URL", exact=True).fill(receiver.url)
        page.get_by_label("Send a test").check()
        page.get_by_label("Object type").select_option("node")
        expect(page.get_by_label("Nodes", exact=True)).to_be_visible()
        page.get_by_text("More options", exact=True).click()
        page.get_by_label("Compare the sum").check()
        threshold.fill("many")
        save.click()
        expect(threshold).to_have_attribute("aria-invalid", "true")
        threshold.fill("3")
        save.click()
        expect(page.locator("#results")).to_contain_text("Sent a test notification")
    assert [request.path for request in receiver.requests] == ["/alerts?token=hush"]
    complaints.found[:] = [line for line in complaints.found if "status of 422" not in line]
