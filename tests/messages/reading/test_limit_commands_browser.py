"""A new broker's page offers to remove the delivery limits once the broker has been polled."""

import pytest
from playwright.sync_api import expect

from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]


def test_offer_appears_after_the_first_poll(page, live_server, incident):
    incident.require_operator_policy()
    vhosts = incident.broker.objects_seen.filter(kind="vhost")
    vhosts.update(gone_ms=1)
    cookies = [
        {"name": name, "value": one.value, "url": live_server.url} for name, one in incident.client.cookies.items()
    ]
    page.context.add_cookies(cookies)
    page.route_web_socket("**/ws/live", lambda _: None)
    with page.expect_response("**/limit-policy/commands") as waiting:
        page.goto(f"{live_server.url}/brokers/{incident.broker.pk}?added=1")
    assert waiting.value.status == 204

    vhosts.update(gone_ms=None)

    page.get_by_role("link", name="Follow queues…").click(timeout=scale_timeout(20_000))
    # A rule for many queues changes no policy unless the user selects that.
    expect(page.locator("#dialog").get_by_role("checkbox", name="Remove the delivery limit")).not_to_be_checked()
    page.goto("about:blank")
