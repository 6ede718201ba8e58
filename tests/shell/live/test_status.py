"""A page says "Live" only while its own data is current, and recovers by itself."""

import json

import pytest
from playwright.sync_api import Page, expect

from tests.shell.live.conftest import HOST, FakeServer
from tests.shell.live.pages import Show, make_cell, render_main, render_table
from tests.support.warren.browser import BrowserErrors

pytestmark = pytest.mark.browser

# Every real page has this second subscription.
LATE = '<div id="late" data-topic="late" data-params="{}" data-shape="fresh"></div>'
REFUSAL = json.dumps({"op": "refused", "sub": "page", "sentence": "These metrics could not be computed."})


@pytest.fixture
def live_page(server: FakeServer, bare_page: Show) -> Page:
    """A live page whose clock moves only when the test advances it."""
    server.page.clock.pause_at(server.page.evaluate("Date.now()") / 1000 + 3600)
    page = bare_page(LATE + render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe", count=2)
    server.send("state", ack=False, sub="late")
    expect(page.locator("#live-state")).to_have_text("Connecting…")
    server.send("state", ack=False, cells={"x": make_cell("5")})
    expect(page.locator("#live-state")).to_have_text("Live")
    return page


def count_seconds_until_subscribe(server: FakeServer) -> int:
    """Advance the clock until the page subscribes to its own topic. The other subscription stays healthy."""
    server.said.clear()
    for second in range(1, 60):
        server.send("change", ack=False, sub="late")
        server.page.clock.run_for(1000)
        if any(message.get("sub") == "page" for message in server.said):
            return second
    raise AssertionError("The page didn't subscribe again.")


@pytest.mark.gate
def test_failed_subscription_is_not_live_until_a_retry_succeeds(server: FakeServer, live_page: Page) -> None:
    server.sockets[-1].send(REFUSAL)
    count_seconds_until_subscribe(server)
    expect(live_page.locator("#live-state")).to_have_text("Not live")
    expect(live_page.get_by_role("status")).to_contain_text("could not be computed")
    server.send("state", ack=False, cells={"x": make_cell("6")})
    expect(live_page.locator("#live-state")).to_have_text("Live")
    live_page.clock.run_for(500)
    expect(live_page.locator("b")).to_have_text("6")
    expect(live_page.get_by_role("status")).to_have_count(0)


@pytest.mark.slow
@pytest.mark.usefixtures("live_page")
def test_retries_back_off(server: FakeServer) -> None:
    delays = []
    for _ in range(8):
        server.sockets[-1].send(REFUSAL)
        delays.append(count_seconds_until_subscribe(server))
    assert delays[0] <= 3
    assert 15 <= delays[-1] <= 32
    assert len(server.sockets) == 1


@pytest.mark.slow
def test_healthy_subscription_does_not_hide_a_silent_one(server: FakeServer, live_page: Page) -> None:
    assert count_seconds_until_subscribe(server) <= 27
    expect(live_page.locator("#live-state")).to_have_text("Connecting…")
    server.said.clear()
    live_page.clock.run_for(7000)
    server.wait_for("subscribe", count=2)
    server.send("state", ack=False, sub="late")
    live_page.clock.run_for(1000)
    expect(live_page.locator("#live-state")).to_have_text("Reconnecting…")
    server.send("state", ack=False)
    expect(live_page.locator("#live-state")).to_have_text("Live")


@pytest.mark.slow
def test_slow_view_for_new_parameters_is_awaited_on_the_same_socket(server: FakeServer, live_page: Page) -> None:
    live_page.evaluate(
        "import('/static/js/shell/live/live.js').then((live) => live.resubscribe('page', {range: '7d'}))"
    )
    server.send("change", ack=False)
    live_page.clock.run_for(20_000)
    expect(live_page.locator("#live-state")).to_have_text("Connecting…")
    server.send("state", ack=False)
    expect(live_page.locator("#live-state")).to_have_text("Live")
    assert len(server.sockets) == 1


@pytest.mark.slow
def test_keepalives_keep_a_quiet_page_live(server: FakeServer, live_page: Page) -> None:
    for _ in range(9):
        server.send("change", ack=False)
        server.send("change", ack=False, sub="late")
        live_page.clock.run_for(10_000)
    expect(live_page.locator("#live-state")).to_have_text("Live")
    expect(live_page.locator("b")).to_have_text("5")
    assert {message["op"] for message in server.said} == {"ack"}


@pytest.mark.slow
def test_silent_server_is_not_blamed_on_a_proxy(live_page: Page) -> None:
    for _ in range(50):
        live_page.clock.run_for(5000)
    expect(live_page.get_by_role("status")).to_contain_text("Live updates aren’t responding")
    expect(live_page.locator("#live-state")).to_have_text("Not live")


@pytest.mark.slow
def test_page_that_cannot_fetch_its_stale_data_warning_is_not_live(
    server: FakeServer, live_page: Page, complaints: BrowserErrors
) -> None:
    live_page.clock.resume()
    live_page.route(f"{HOST}/", lambda route: route.fulfill(status=500))
    server.send("change", ack=False, sub="late", shape="stale")
    expect(live_page.locator("#live-state")).to_have_text("Page is outdated")
    stale = render_main("<p data-late>Data is 1 min old</p>")
    live_page.route(f"{HOST}/", lambda route: route.fulfill(body=stale, content_type="text/html"))
    expect(live_page.locator("#live-state")).to_have_text("Data is stale")
    complaints.clear()


@pytest.mark.slow
def test_page_that_cannot_fetch_new_rows_is_not_live(
    server: FakeServer, bare_page: Show, complaints: BrowserErrors
) -> None:
    page = bare_page(render_table("a", rows_vary=True))
    responses = [{"status": 500}, {"body": render_table("b", rows_vary=True)}]
    page.route(f"{HOST}/", lambda route: route.fulfill(content_type="text/html", **responses.pop(0)))
    server.wait_for("subscribe")
    server.send("state", order=["b"])
    expect(page.locator("#live-state")).to_have_text("Page is outdated")
    server.send("change")
    expect(page.locator("#live-state")).to_have_text("Live")
    complaints.clear()


@pytest.mark.gate
def test_page_without_live_content_is_connected_but_not_live(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(f'<main id="main">{LATE}</main>')
    server.wait_for("subscribe")
    server.send("state", ack=False, sub="late")
    expect(page.locator("#live-state")).to_have_text("Connected")


@pytest.mark.slow
def test_page_that_refreshes_periodically_is_live_only_while_that_works(
    server: FakeServer, bare_page: Show, complaints: BrowserErrors
) -> None:
    main = f'<main id="main" data-refresh-every="1">{LATE}<b>%d</b></main>'
    page = bare_page(main % 1)
    server.wait_for("subscribe")
    server.send("state", ack=False, sub="late", shape="fresh")
    page.route(f"{HOST}/", lambda route: route.fulfill(status=500))
    expect(page.locator("#live-state")).to_have_text("Page is outdated")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=main % 2, content_type="text/html"))
    expect(page.locator("b")).to_have_text("2")
    expect(page.locator("#live-state")).to_have_text("Live")
    complaints.clear()
