"""Publishing a file in a browser, which must keep the selected file between the preview and the confirmation."""

from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from tests.brokers.messages.dumps import DUMPS, MESSAGES
from tests.messages.pages.test_browser import add_broker
from tests.support.messages.dead_letters import Shop
from tests.support.warren.browser import sign_in_page

pytestmark = pytest.mark.browser


def test_user_can_publish_a_file_from_the_dialog_and_the_full_page(page, dashboard_server, any_broker, vhost):
    shop = Shop(any_broker, vhost)
    base = f"{dashboard_server.url}/brokers/{add_broker(dashboard_server, any_broker, 'files')}"
    sign_in_page(page, dashboard_server)

    def publish():
        page.get_by_role("link", name="Publish a file…").click()
        page.get_by_label("File", exact=True).set_input_files(DUMPS / "rabtap.zip")
        page.get_by_role("button", name="Preview").click()
        expect(page.locator("#file-preview")).to_contain_text("3 messages will not reach any queue")
        page.locator("#publish-file").get_by_label("Routing key").fill("order.again")
        page.get_by_role("button", name="Preview").click()
        expect(page.locator("#file-preview")).to_contain_text("work: 3 messages")
        page.get_by_role("button", name="Publish 3 messages").dblclick()
        expect(page.get_by_text("Published and routed 3 messages.")).to_be_visible()
        assert [(properties, body) for _, properties, body in shop.take("work")] == MESSAGES

    page.goto(f"{base}/exchange?{urlencode({'vhost': vhost, 'name': 'orders'})}")
    page.get_by_role("link", name="Publish").first.click()
    publish()
    page.goto(f"{base}/publish?{urlencode({'vhost': vhost, 'exchange': 'orders'})}")
    publish()
    shop.close()
