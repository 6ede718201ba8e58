"""An administrator builds and shares a dashboard, while a member who is limited to one vhost watches it."""

import re
from urllib.parse import quote, urlencode

import pytest
from playwright.sync_api import Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.builders import PASSWORD
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(900)]
TITLES = "[data-panel] h2"


def fill_queue(broker, vhost: str, name: str, count: int) -> None:
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.queue_declare(name, durable=True)
        for _ in range(count):
            channel.basic_publish("", name, b"")


@pytest.fixture
def secret_vhost(any_broker):
    name = any_broker.make_vhost("secret")
    fill_queue(any_broker, name, "wall.secret", 9)
    yield name
    any_broker.delete_vhost(name)


def submit(page: Page, button: str) -> None:
    with page.expect_navigation():
        page.get_by_role("button", name=button, exact=True).click()


def add_chart(page: Page, url: str, title: str, *, new_dashboard: str = "") -> None:
    page.goto(url)
    page.get_by_role("link", name="Add to dashboard").first.click()
    if new_dashboard:
        page.get_by_label("Dashboard name").fill(new_dashboard)
    page.get_by_label("Panel title").fill(title)
    submit(page, "Add panel")


def choose(page: Page, menu: str, item: str) -> None:
    page.get_by_role("button", name=menu).click()
    page.locator(".pop:popover-open").get_by_text(item).click()


def test_shared_dashboard_shows_a_limited_member_only_their_vhost(
    page, new_context, shop_dashboard, vhost, secret_vhost, any_broker
):
    server = shop_dashboard
    fill_queue(any_broker, vhost, "wall.orders", 7)
    server.manage(
        "shell",
        "-c",
        "from tests.support.builders import Broker, Role, make_user;"
        f"make_user('tenant', (Role.VIEWER, Broker.objects.get(), {vhost!r}))",
    )
    sign_in_page(page, server)
    own, secret = f"queue:1:{quote(vhost, safe='')}:wall.orders", f"queue:1:{quote(secret_vhost, safe='')}:wall.secret"
    queue_url = f"{server.url}/brokers/1/queue?{urlencode({'vhost': vhost, 'name': 'wall.orders'})}"
    wait_until(lambda: page.request.get(queue_url).ok, 120, "Warren finds the queue")

    add_chart(page, queue_url, "Depth", new_dashboard="Wall")
    for title, query in (
        ("Both", {"s": [f"ready:{own}", f"ready:{secret}"]}),
        ("Only secret", {"s": f"consumers:{secret}"}),
        ("Pattern", {"top": "10:ready:max:queue:*:name=wall.*"}),
    ):
        add_chart(page, f"{server.url}/charts?{urlencode(query, doseq=True)}", title)
    expect(page.locator("[data-panel] .js-plotly-plot")).to_have_count(4)
    expect(page.get_by_role("region", name="Pattern chart")).to_contain_text("wall.secret")
    assert find_axe_violations(page) == []

    tenant, received = new_context().new_page(), []
    sign_in_page(tenant, server, "tenant", PASSWORD)
    assert tenant.request.get(page.url).status == 404
    page.get_by_role("link", name="Share…").click()
    submit(page, "Share")
    tenant.on("websocket", lambda socket: socket.on("framereceived", lambda frame: received.append(frame)))  # noqa: PLW0108
    tenant.goto(page.url)
    expect(tenant.locator(TITLES)).to_have_text(["Depth", "Both", "Pattern"])
    for title in ("Both", "Pattern"):
        expect(tenant.get_by_role("region", name=f"{title} chart").locator("[data-chart-last]")).to_have_text(["7"])
    received += [tenant.content(), tenant.request.get(f"{page.url.partition('?')[0]}/export").text()]

    tenant.get_by_role("link", name="Full screen").click()
    expect(tenant).to_have_url(re.compile("fullscreen=1"))
    fill_queue(any_broker, vhost, "wall.new", 1)
    expect(tenant.get_by_role("region", name="Pattern chart")).to_contain_text("wall.new")
    expect(tenant.locator(".side")).to_be_hidden()
    assert find_axe_violations(tenant) == []

    check_edits_reach(tenant, page)
    assert any('"charts"' in text for text in received)
    assert [text for text in received if "secret" in text] == []

    server.manage(
        "shell",
        "-c",
        "from dashboard.accounts.models import Grant; Grant.objects.get(user__username='tenant').delete()",
    )
    expect(tenant.get_by_role("heading", name="Dashboard unavailable")).to_be_visible()
    assert "wall.orders" not in tenant.content()
    choose(page, "Dashboard actions", "Delete…")
    submit(page, "Delete dashboard")
    expect(page.get_by_text("Deleted the dashboard “Wall”.")).to_be_visible()


def check_edits_reach(tenant: Page, page: Page) -> None:
    handle = page.get_by_role("button", name="Move Pattern")
    handle.focus()
    for _ in range(3):
        page.keyboard.press("ArrowLeft")
    expect(tenant.locator(TITLES)).to_have_text(["Pattern", "Depth", "Both"])
    expect(handle).to_be_focused()
    # The tenant can see a move before this page has rearranged and scrolled its panels.
    expect(page.locator("#panel-status")).to_have_text("Moved to position 1 of 4.")
    handle.drag_to(page.get_by_role("heading", name="Depth"))
    expect(tenant.locator(TITLES)).to_have_text(["Depth", "Pattern", "Both"])

    choose(page, "Panel actions: Both", "Edit chart")
    with page.expect_navigation():
        page.get_by_role("link", name=re.compile(r"Remove .*wall\.orders")).first.click()
    submit(page, "Save panel")
    choose(page, "Panel actions: Depth", "Remove…")
    submit(page, "Remove panel")
    expect(tenant.locator(TITLES)).to_have_text(["Pattern"])
    expect(tenant.locator(".js-plotly-plot")).to_have_count(1)
