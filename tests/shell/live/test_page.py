"""Browser tests for a live page's connection: subscribing, reconnecting, hiding and refusals."""

import re
import time

import pytest
from playwright.sync_api import Page, expect

from tests.shell.live.conftest import HOST, FakeServer
from tests.shell.live.pages import HIDE, Show, make_cell, render_main
from tests.support.warren.browser import BrowserErrors

pytestmark = [pytest.mark.gate, pytest.mark.browser]


@pytest.mark.slow
def test_page_subscribes_and_shows_updated_values(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b><i data-live="kept">as drawn</i>'))
    asked = server.wait_for("subscribe")
    assert asked == {
        "op": "subscribe",
        "sub": "page",
        "topic": "fleet",
        "params": {},
        "markup": True,
        "keepalive": True,
    }
    server.send("state", cells={"x": make_cell("<i>5</i>")})
    expect(page.locator("b")).to_have_text("<i>5</i>")
    expect(page.locator("#live-state")).to_have_text("Live")
    server.send("change", cells={"x": make_cell("6")})
    expect(page.locator("b")).to_have_text("6")
    expect(page.locator("i")).to_have_text("as drawn")
    server.send("change", gone=["x"])
    expect(page.locator("b.unknown")).to_have_text("—")


def test_static_page_opens_no_socket(server: FakeServer, bare_page: Show) -> None:
    page = bare_page("<main>Users</main>")
    page.clock.run_for(1500)
    assert not server.sockets
    expect(page.locator("#live-state")).to_have_text("")


def test_page_reconnects_and_resubscribes(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    server.sockets[-1].close(code=1012)
    expect(page.locator("#live-state")).to_have_text("Reconnecting…")
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("7")})
    expect(page.locator("b")).to_have_text("7")
    expect(page.locator("#live-state")).to_have_text("Live")
    assert len(server.sockets) == 2


def test_prolonged_disconnect_shows_a_notice(server: FakeServer, bare_page: Show, complaints: BrowserErrors) -> None:
    page = bare_page(render_main('<b data-live="x">5</b>'))
    server.wait_for("subscribe")
    server.send("state", ack=False, cells={"x": make_cell("5")})
    page.route_web_socket("**/ws/live", lambda socket: socket.close(code=1012))
    page.route(f"{HOST}/", lambda route: route.abort())
    server.sockets[-1].close(code=1012)
    expect(page.locator("#live-state")).to_have_text("Reconnecting…")
    page.clock.run_for(20_000)
    notice = page.locator('[data-live-notice="lost"]')
    expect(notice).to_contain_text("No connection to Warren since")
    expect(notice).to_contain_text("The data may be stale.")
    page.close()
    complaints.clear()


def test_page_shows_the_age_of_its_data_during_a_database_outage(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">5</b>'))
    server.wait_for("subscribe")
    polled_ms = time.time_ns() // 1_000_000 - 80_000
    server.send("state", cells={"x": make_cell("5")}, at_ms=polled_ms)
    server.sockets[-1].close(code=1013)
    notice = page.locator('[data-live-notice="lost"]')
    expect(notice).to_contain_text("Warren’s database has been unavailable since")
    shown = page.evaluate("ms => new Date(ms).toLocaleTimeString('en-GB', {timeZone: 'Asia/Tokyo'})", polled_ms)
    expect(notice).to_contain_text(f"Showing data from {shown}.")
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("7")})
    expect(page.locator("#live-state")).to_have_text("Live")
    expect(notice).to_have_count(0)


def test_page_resubscribes_after_a_gap_in_sequence_numbers(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    server.seq += 1
    server.send("change", ack=False, cells={"x": make_cell("wrong")})
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("8")})
    expect(page.locator("b")).to_have_text("8")


def test_page_reports_visibility_changes(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    page.evaluate(HIDE, True)
    server.wait_for("hide")
    expect(page.locator("#live-state")).to_have_text("Paused")
    page.evaluate(HIDE, False)
    server.wait_for("show")
    server.send("state", cells={"x": make_cell("9")})
    expect(page.locator("b")).to_have_text("9")
    expect(page.locator("#live-state")).to_have_text("Live")


def test_page_reconnects_when_the_server_stays_silent(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    page.clock.run_for(26_000)
    server.wait_for("subscribe")
    expect(page.locator("#live-state")).not_to_have_text("Live")
    page.clock.run_for(8_000)
    server.wait_for("subscribe")
    assert len(server.sockets) == 2


def test_busy_page_keeps_its_connection(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    # Timers run only once, as they do after a long task.
    page.clock.fast_forward(8_000)
    server.send("state", cells={"x": make_cell("5")})
    expect(page.locator("#live-state")).to_have_text("Live")
    assert len(server.sockets) == 1


def test_page_resubscribes_after_system_sleep(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", ack=False, cells={"x": make_cell("5")})
    page.clock.run_for(2_000)
    assert not [message for message in server.said if message["op"] == "subscribe"]
    # The clock goes on, timers and performance.now() do not.
    page.clock.set_system_time(page.evaluate("Date.now()") / 1000 + 8 * 3600)
    page.clock.run_for(2_000)
    server.wait_for("subscribe")


def test_expired_session_shows_sign_in_link(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">5</b>'))
    server.wait_for("subscribe")
    server.sockets[-1].close(code=4401)
    expect(page.locator("#live-state a")).to_have_attribute("href", "/")
    expect(page.locator('[data-live-notice="signed-out"]')).to_contain_text("Your session has ended")
    page.clock.run_for(5000)
    assert len(server.sockets) == 1, "it went on knocking"


def test_page_reconnects_after_session_key_rotation(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">…</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    server.sockets[-1].close(code=4401)
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("6")})
    expect(page.locator("b")).to_have_text("6")
    expect(page.locator("#live-state")).to_have_text("Live")
    expect(page.locator('[data-live-notice="signed-out"]')).to_have_count(0)


def test_refusal_message_is_shown_escaped(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">5</b>'))
    server.wait_for("subscribe")
    server.sockets[-1].send('{"op":"refused","sub":"page","sentence":"<b>Not</b> yours any more."}')
    expect(page.locator('[data-live-notice="refused"] p')).to_have_text("<b>Not</b> yours any more.")


def test_refused_subscription_shows_the_not_live_status(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<b data-live="x">5</b>'))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")})
    server.sockets[-1].send('{"op":"refused","sub":"page","sentence":"There is no such broker any more."}')
    expect(page.locator("#live-state")).to_have_text("Not live")
    for hidden in (True, False):
        page.evaluate(HIDE, hidden)
        page.clock.run_for(1500)
        expect(page.locator("#live-state")).to_have_text("Not live")
    server.sockets[-1].close(code=1012)
    expect(page.locator("#live-state")).to_have_text("Reconnecting…")


def test_chart_points_are_dispatched_as_events(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main('<div data-chart="depth"></div>'))
    page.evaluate(
        "window.got = []; document.querySelector('[data-chart]')"
        ".addEventListener('warren:chart', (event) => window.got.push(event.detail))"
    )
    server.wait_for("subscribe")
    whole = {"times": [1, 2, 3], "values": {"ready": [1, None, 3]}, "start": 1, "full": True}
    server.send("state", cells={}, charts={"depth": whole})
    server.send("change", charts={"depth": {"times": [4], "values": {"ready": [4]}, "start": 2}})
    first, second = page.evaluate("window.got")
    assert first["full"]
    assert first["points"] == {"times": [1, 2, 3], "values": {"ready": [1, None, 3]}}
    assert not second["full"]
    assert second["points"] == {"times": [4], "values": {"ready": [4]}}
    assert second["whole"] == {"times": [2, 3, 4], "values": {"ready": [None, 3, 4]}}


def test_modules_can_subscribe_resubscribe_and_unsubscribe(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main(""))
    server.wait_for("subscribe")
    page.evaluate(
        """async () => {
          const live = await import('/static/js/shell/live/live.js');
          window.got = [];
          const frame = (frame, view) => window.got.push(view.atMs);
          window.one = live.subscribe('queue', { range: '1h' }, { frame }, 'chart');
        }"""
    )
    assert server.wait_for("subscribe") == {
        "op": "subscribe",
        "sub": "chart",
        "topic": "queue",
        "params": {"range": "1h"},
        "markup": True,
        "keepalive": True,
    }
    server.send("state", sub="chart", cells={}, at_ms=5)
    assert page.evaluate("window.got") == [5]
    page.evaluate("window.one.resubscribe({ range: '6h' })")
    assert server.wait_for("subscribe")["params"] == {"range": "6h"}
    page.evaluate("window.one.unsubscribe()")
    assert server.wait_for("unsubscribe") == {"op": "unsubscribe", "sub": "chart"}


@pytest.mark.slow
def test_page_falls_back_to_polling_without_websockets(page: Page, bare_page: Show) -> None:
    page.route_web_socket(re.compile(r"/ws/live$"), lambda socket: socket.close())
    bare_page(render_main("<p>Old</p>"))
    new = render_main("<p>New</p>")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=f"<body>{new}</body>", content_type="text/html"))
    expect(page.locator("#live-state")).to_have_text("Updated every 10 s")
    expect(page.locator("main > p")).to_have_text("New")
    expect(page.get_by_role("status")).to_contain_text("blocking WebSockets")

    server = FakeServer(page)
    page.evaluate("dispatchEvent(new Event('online'))")
    server.wait_for("subscribe")
    server.send("state", cells={})
    expect(page.locator("#live-state")).to_have_text("Live")
    expect(page.get_by_role("status")).to_have_count(0)
