"""A user selects among real work, dead-letter, retry and temporary queues in each form, and deletes the matches."""

import pika
import pytest
from playwright.sync_api import Locator, Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]
MATCHES = "Matches 2 queues: billing, orders"


def declare_queues(connection: pika.BlockingConnection) -> None:
    channel = connection.channel()
    for name, arguments in {
        "orders.parked": {},
        "orders": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders.parked"},
        "orders.wait": {"x-message-ttl": 5000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"},
        "orders.test": {},
        "billing": {},
        "mail": {},
    }.items():
        channel.queue_declare(name, durable=True, arguments=arguments)
    channel.queue_declare("orders.replies", exclusive=True)


def type_selection(form: Locator) -> Locator:
    """Fill in the selection, and return the element with its matches."""
    form.locator("[name=include]").fill("orders*, billing")
    form.get_by_label("Except").fill("*.test")
    form.get_by_label("Skip dead-letter, retry and temporary queues").check()
    matches = form.locator(".selection__matches")
    matches.scroll_into_view_if_needed()
    return matches


def test_every_form_shows_the_same_matches(
    page: Page, shop_dashboard: DashboardServer, any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    declare_queues(amqp)
    sign_in_page(page, shop_dashboard)
    url, dialog = shop_dashboard.url, page.get_by_role("dialog")

    def are_roles_known() -> bool:
        amqp.process_data_events(1)
        query = {"vhost": vhost, "dead_letters": "1"}
        return "Matches 1 dead-letter queue" in page.request.get(f"{url}/matches", params=query).text()

    wait_until(are_roles_known, 200, "the queues' definitions are read")

    page.goto(f"{url}/silenced")
    page.get_by_role("link", name="New silence…").first.click()
    dialog.get_by_label("Broker", exact=True).select_option(label="shop")
    dialog.get_by_label("Vhost").fill(vhost)
    expect(type_selection(dialog)).to_have_text(MATCHES)
    assert find_axe_violations(page) == []
    dialog.locator("[name=include]").fill("billing, ^orders")
    expect(dialog.locator(".selection__matches")).to_contain_text('not regular expressions. Use "orders*".')

    page.goto(f"{url}/settings/teams")
    page.get_by_role("link", name="Add team…").first.click()
    dialog.get_by_label("Name", exact=True).fill(vhost)
    dialog.get_by_role("button", name="Add team").click()
    page.get_by_role("link", name="Add pattern…").click()
    dialog.get_by_label("Vhost").fill(vhost)
    expect(type_selection(dialog)).to_have_text(MATCHES)
    dialog.get_by_role("button", name="Add pattern").click()
    expect(page.get_by_role("link", name="2 queues")).to_be_visible()
    page.get_by_role("link", name="Delete…").click()
    dialog.get_by_role("button", name="Delete team").click()
    expect(page.get_by_text("Deleted the team")).to_be_visible()

    page.goto(f"{url}/settings/messages")
    page.get_by_role("link", name="Follow queues…").click()
    dialog.get_by_label("Vhost").fill(vhost)
    expect(dialog.locator(".selection__matches")).to_have_text("Matches 1 dead-letter queue: orders.parked")

    page.goto(f"{url}/charts?list=new")
    form = page.locator("form.explore-form").filter(has_text="Rank by")
    form.get_by_label("Objects").select_option(f"queue:1:{vhost}")
    expect(type_selection(form)).to_have_text(MATCHES)
    form.get_by_role("button", name="Add list").click()
    expect(page.get_by_text("work queues orders*, billing except *.test")).to_be_visible()

    page.goto(f"{url}/brokers/1/queues?vhost={vhost}")
    page.get_by_role("button", name="Name patterns").click()
    expect(type_selection(page.get_by_role("search", name="Filter queues"))).to_have_text(MATCHES)
    expect(page.get_by_role("link", name="Work queues orders*, billing except *.test")).to_be_visible()
    rows = page.locator("#queues-table tbody tr")
    expect(rows).to_have_count(2)
    assert find_axe_violations(page) == []
    page.keyboard.press("Escape")
    rows.first.get_by_role("checkbox").check()
    page.get_by_label("Include all matches on all pages").check()
    page.locator("#queues-chosen").get_by_role("button", name="Delete").click()
    expect(dialog).to_contain_text("2 queues")
    for field in dialog.get_by_role("textbox").all():
        field.fill(field.get_attribute("data-must-equal") or "")
    dialog.get_by_role("button", name="Delete").click()
    expect(dialog).not_to_be_visible()
    left = {queue["name"] for queue in any_broker.api("GET", f"queues/{vhost}")}
    assert left == {"mail", "orders.parked", "orders.wait", "orders.test", "orders.replies"}
