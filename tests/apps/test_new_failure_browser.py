"""A deploy breaks a Dramatiq worker. Its owner is notified, follows the link and replays the messages after the fix."""

import sys
import time

import pytest
from playwright.sync_api import expect

from tests.alerts.receivers import http_receiver
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]
ORIGIN = "http://warren.test"
ENVIRONMENT = {"WARREN_TRUSTED_ORIGINS": ORIGIN, "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}
WORKER = (sys.executable, "-m", "tests.apps.dramatiq_app")


def test_new_exception_notifies_the_owner_and_a_replay_resolves_it(
    page, complaints, make_dashboard, broker, vhost, start_app, tmp_path
):
    fixed = tmp_path / "FIXED"
    fixed.touch()
    start_app(*WORKER, "0")
    wait_until(lambda: "shipping handled 0" in (tmp_path / "calls").read_text(), 60, "the worker is running")
    server = make_dashboard(brokers=(f"{broker.management_url}#shop",), environment=ENVIRONMENT)
    api = server.api(server.token())

    def post(path, **body):
        response = api.post(f"{server.url}/api/v1/{path}", json=body, timeout=scale_timeout(60))
        assert response.ok, response.text

    def get(path):
        return api.get(f"{server.url}/api/v1/{path}", timeout=scale_timeout(60)).json()

    with http_receiver() as receiver:

        def list_notifications():
            return [one.json for one in receiver.requests if one.json["rule"] == "New kind of failure"]

        post("alerts/channels", name="shipping", kind="webhook", settings={"url": receiver.url}, message_text=True)
        post("teams", name="Shipping", queues=["shipping"], notify=["shipping"])
        post("automatic-scans/rules", broker_id=1, vhost=vhost)
        wait_until(lambda: get(f"brokers/1/queues/{vhost}/shipping.XQ/scan").get("scan"), 120, "the first scan is done")

        deployed = time.monotonic()
        post("annotations", kind="deploy", text="shipping 2.15.0", broker_id=1, vhost=vhost, queues="shipping")
        fixed.unlink()
        start_app(*WORKER, "1", "3")
        wait_until(list_notifications, 120, "the owner is notified")
        print(f"Notified {time.monotonic() - deployed:.0f} s after the deploy.")  # noqa: T201 - a measurement
        [sent] = list_notifications()
        for part in ("CustomerError: Customer", "2 messages failed in shipping", "shipping 2.15.0", "Owner: Shipping"):
            assert part in sent["text"]

        sign_in_page(page, server)
        page.goto(f"{server.url}/brokers/1/problems/{sent['objects'][0]['problem']}")
        changes = page.get_by_role("region", name="Summary")
        expect(changes).to_contain_text("shipping 2.15.0")
        assert changes.bounding_box()["width"] > 500
        link = server.url + sent["link"].removeprefix(ORIGIN)
        page.goto(link)
        expect(page.get_by_role("heading", level=1)).to_contain_text("CustomerError")
        fixed.touch()
        page.get_by_role("link", name="Replay 2…").click()
        page.locator("#dialog").get_by_role("button", name="Replay 2 messages").click()
        replayed = time.monotonic()
        wait_until(lambda: not get("problems?source=failures")["items"], 90, "the problem is resolved")
        print(f"Resolved {time.monotonic() - replayed:.0f} s after the replay.")  # noqa: T201 - a measurement
        calls = (tmp_path / "calls").read_text()
        assert [calls.count(f"shipping handled {order}") for order in (1, 3)] == [1, 1]
        page.goto(link)
        expect(page.locator("#main")).to_contain_text("Resolved by replay")
        wait_until(lambda: len(list_notifications()) > 1, 120, "the owner gets the resolution")
        assert [one["status"] for one in list_notifications()] == ["firing", "resolved"]
        assert "succeeded" in list_notifications()[1]["text"]
