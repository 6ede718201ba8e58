"""An administrator adds a team, accepts a suggested owner, and finds the owner on the queue's page."""

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]


def test_user_can_create_a_team_and_assign_queues(
    page: Page, shop_dashboard: DashboardServer, vhost: str, amqp: pika.BlockingConnection
) -> None:
    channel = amqp.channel()
    for name in ("payments.capture", "refunds"):
        channel.queue_declare(name, durable=True)
        channel.basic_consume(name, lambda *_: None)
    sign_in_page(page, shop_dashboard)
    dialog = page.get_by_role("dialog")

    page.goto(f"{shop_dashboard.url}/settings/teams")
    page.get_by_role("link", name="Add team…").click()
    dialog.get_by_label("Name", exact=True).fill("Payments")
    dialog.get_by_label("Runbook URL").fill("https://wiki.example.org/payments")
    dialog.get_by_role("button", name="Add team").click()
    page.get_by_role("link", name="Add pattern…").click()
    team_url = page.url
    dialog.get_by_label("Queues", exact=True).fill("payments.*")
    dialog.get_by_label("Vhost").fill(vhost)
    dialog.get_by_role("button", name="Add pattern").click()
    expect(page.get_by_role("cell", name="payments.*", exact=True)).to_be_visible()
    assert find_axe_violations(page) == []

    row = page.get_by_role("row").filter(has_text=vhost).filter(has_text="also consumes")

    def is_suggested() -> bool:
        amqp.process_data_events(1)
        page.goto(f"{shop_dashboard.url}/settings/teams/unowned?q=refunds")
        return row.count() == 1

    wait_until(is_suggested, 200, "an owner is suggested")
    assert find_axe_violations(page) == []
    row.get_by_role("checkbox").check()
    page.get_by_role("button", name="Assign selected").click()
    expect(page.get_by_text("Assigned an owner to 1 queue.")).to_be_visible()

    page.goto(team_url)
    page.get_by_role("link", name="refunds").click()
    expect(page.locator(".owner-line")).to_contain_text("Payments")
    expect(page.get_by_role("link", name="Runbook", exact=True).first).to_have_attribute(
        "href", "https://wiki.example.org/payments"
    )

    page.goto(team_url)
    page.get_by_role("link", name="Delete…").click()
    dialog.get_by_role("button", name="Delete team").click()
    expect(page.get_by_text("Deleted the team “Payments”.")).to_be_visible()
