"""From the palette to a message, its variants and a file, in a real browser."""

import json
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import publish_failures
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue

pytestmark = [pytest.mark.browser, pytest.mark.timeout(300)]


def test_user_finds_an_unscanned_message_and_exports_its_variant(shop_dashboard, any_broker, page, vhost):
    with closing(Shop(any_broker, vhost)) as shop:
        publish_failures(shop, [(f"HttpError: status {(400, 503)[n % 2]}", {"order": 991220 + n}) for n in range(20)])
    sign_in_page(page, shop_dashboard)
    wait_for_dead_letter_queue(page, f"{shop_dashboard.url}/brokers/1/dead-letters/queue?vhost={vhost}&name=dead")
    page.goto(f"{shop_dashboard.url}/dead-letters")
    page.keyboard.press("Control+k")
    page.get_by_role("combobox", name="Search or run").fill("order 991234")
    page.get_by_role("option", name="Search failed messages for “order 991234”").click()
    page.wait_for_url("**/search?*")
    scan = page.get_by_role("row").filter(has_text=vhost).get_by_role("button", name="Peek at dead")
    wait_until(lambda: page.reload() and scan.count(), 60, "a poll has counted the messages")
    scan.click()
    expect(page.get_by_role("link", name="order 991234")).to_be_visible()
    assert find_axe_violations(page) == []

    page.get_by_role("link", name="HttpError: status 400").click()
    page.wait_for_load_state()
    page.get_by_role("checkbox", name="Select status 400").check()
    assert find_axe_violations(page) == []
    page.get_by_role("button", name="Export 10…").click()
    page.wait_for_load_state("networkidle")
    with page.expect_download() as download:
        page.get_by_role("dialog").get_by_role("link", name="Download").click()
    lines = download.value.path().read_text().splitlines()
    assert [json.loads(json.loads(line)["body"])["order"] for line in lines] == list(range(991220, 991240, 2))


def test_user_confirms_erasing_the_last_copy_separately(shop_dashboard, any_broker, page, vhost):
    with closing(Shop(any_broker, vhost)) as shop:
        publish_failures(shop, [("Timeout", {"customer": f"{vhost}-{number}"}) for number in range(2)])
        count = shop.count("dead")
    sign_in_page(page, shop_dashboard)
    wait_for_dead_letter_queue(page, f"{shop_dashboard.url}/brokers/1/dead-letters/queue?vhost={vhost}&name=dead")
    take = f"{shop_dashboard.url}/api/v1/brokers/1/queues/{vhost}/dead/messages/take"
    assert shop_dashboard.api(shop_dashboard.token()).post(take, json={"count": count}).ok
    page.goto(f"{shop_dashboard.url}/dead-letters/search?q={vhost}-1")
    page.get_by_role("link", name="Erase…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("checkbox", name="Erase the last copy").check()
    assert find_axe_violations(page) == []
    dialog.get_by_role("button", name="Continue").click()
    expect(dialog).to_contain_text("(last copy)")
    dialog.get_by_role("button", name="Erase all copies").click()
    expect(page.get_by_text("No known message matches this search.")).to_be_visible()
