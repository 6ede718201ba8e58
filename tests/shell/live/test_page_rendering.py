"""Browser tests for how a live page reorders, refetches and rerenders its content."""

import pytest
from playwright.sync_api import expect

from tests.shell.live.conftest import HOST, FakeServer
from tests.shell.live.pages import Show, make_cell, render_main, render_table
from tests.support.waiting import wait_until
from tests.support.warren.browser import BrowserErrors

pytestmark = [pytest.mark.gate, pytest.mark.browser]

ROWS = "[...document.querySelectorAll('tr')].map((row) => row.dataset.row).join('')"


def test_rows_are_reordered(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_table("abcd"))
    server.wait_for("subscribe")
    server.send("state", cells={}, order=list("dacb"))
    assert page.evaluate(ROWS) == "dacb"


@pytest.mark.slow
@pytest.mark.parametrize("how", ["hover", "focus", "select"])
def test_reordering_waits_while_user_interacts_with_rows(how: str, server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_table("abcd"))
    server.wait_for("subscribe")
    row = page.locator("tr[data-row=b]")
    box = row.locator("input")
    {"hover": row.hover, "focus": box.focus, "select": box.check}[how]()
    if how == "select":
        page.locator("#aside").hover()
        box.blur()
    server.send("state", cells={}, order=list("dcba"))
    expect(page.locator("[data-rows-note]")).to_have_text("3 rows would move")
    assert page.evaluate(ROWS) == "abcd"
    if how == "select":
        box.uncheck()
    box.blur()
    page.locator("#aside").hover()
    expect(page.locator("[data-rows-note]")).to_be_hidden()
    assert page.evaluate(ROWS) == "dcba"


def test_rows_are_refetched_when_added_or_removed(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_table("abc", rows_vary=True))
    new = render_table("xab", rows_vary=True).replace(">x<", '><b data-live="x">old</b><')
    page.route(f"{HOST}/", lambda route: route.fulfill(body=new, content_type="text/html"))
    page.evaluate("document.querySelector('tr[data-row=a]').mark = 'kept'")
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("new")}, order=list("xab"))
    expect(page.locator("tr[data-row=x] b")).to_have_text("new")
    assert page.evaluate(ROWS) == "xab"
    assert page.evaluate("document.querySelector('tr[data-row=a]').mark") == "kept"


def test_failed_row_fetch_is_retried(server: FakeServer, bare_page: Show, complaints: BrowserErrors) -> None:
    page = bare_page(render_table("abc", rows_vary=True))
    answers = [{"status": 503}, {"body": render_table("xab", rows_vary=True)}]
    page.route(f"{HOST}/", lambda route: route.fulfill(content_type="text/html", **answers.pop(0)))
    server.wait_for("subscribe")
    server.send("state", cells={}, order=list("xab"))
    wait_until(lambda: page.evaluate(ROWS) and complaints.found, 30, "the first request fails")
    page.clock.run_for(5200)
    server.send("change", cells={"x": make_cell("1")})
    expect(page.locator("tr[data-row=x]")).to_have_count(1)
    complaints.clear()


@pytest.mark.slow
def test_failed_page_fetch_is_retried(server: FakeServer, bare_page: Show, complaints: BrowserErrors) -> None:
    page = bare_page(render_main("<p>Old</p>", shape="one"))
    answers = [{"status": 502}, {"body": f"<body>{render_main('<p>New</p>', shape='two')}</body>"}]
    page.route(f"{HOST}/", lambda route: route.fulfill(content_type="text/html", **answers.pop(0)))
    server.wait_for("subscribe")
    server.send("state", cells={}, shape="two")
    expect(page.locator("main p")).to_have_text("New")
    complaints.clear()


def test_rows_are_not_refetched_in_a_loop(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_table("abc", rows_vary=True))
    asked: list[str] = []
    page.route(f"{HOST}/", lambda route: (asked.append("x"), route.fulfill(body="", content_type="text/html")))
    server.wait_for("subscribe")
    server.send("state", cells={}, order=list("xab"))
    server.send("change", cells={"x": make_cell("1")})
    wait_until(lambda: page.evaluate(ROWS) is not None and asked, 30, "the rows are fetched")
    page.clock.run_for(2500)
    server.send("change", cells={"x": make_cell("2")})
    page.clock.run_for(2500)
    assert asked == ["x"]


def test_page_is_rerendered_when_its_layout_changes(server: FakeServer, bare_page: Show) -> None:
    old = render_main('<p id="note">All quiet</p><input id="typed"><b data-live="x">1</b>', shape="one")
    new = render_main(
        '<p id="warned">Look</p><p id="note">Not quiet</p><input id="typed"><b data-live="x">1</b>', shape="two"
    )
    page = bare_page(old)
    page.fill("#typed", "half a wor")
    page.evaluate("document.getElementById('typed').mark = 'same element'")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=f"<body>{new}</body>", content_type="text/html"))
    server.wait_for("subscribe")
    server.send("state", cells={"x": make_cell("5")}, shape="one")
    server.send("change", cells={"x": make_cell("6")}, shape="two")
    expect(page.locator("#warned")).to_have_text("Look")
    expect(page.locator("#note")).to_have_text("Not quiet")
    expect(page.locator("b")).to_have_text("6")
    expect(page.locator("#typed")).to_have_value("half a wor")
    expect(page.locator("#typed")).to_be_focused()
    assert page.evaluate("document.getElementById('typed').mark") == "same element"


def test_delete_button_is_disabled_after_rerendering(server: FakeServer, bare_page: Show) -> None:
    page = bare_page(render_main("<p>Running</p>", shape="one"), script="shell/main.js")
    field = '<input id="dn" data-must-equal="orders.dlq" data-enables="dgo"><button id="dgo">Delete</button>'
    new = render_main(f"<p>Ended</p>{field}", shape="two")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=f"<body>{new}</body>", content_type="text/html"))
    server.wait_for("subscribe")
    server.send("state", cells={}, shape="two")
    expect(page.locator("#dgo")).to_be_disabled()
    page.fill("#dn", "orders.dlq")
    expect(page.locator("#dgo")).to_be_enabled()


def test_rerendering_reuses_elements_after_a_moved_one(server: FakeServer, bare_page: Show) -> None:
    one, two = '<div id="one">1</div>', '<div id="two">2</div>'
    page = bare_page(render_main(f"\n{one}\n{two}\n<p>old</p>\n", shape="one"))
    paragraph = page.locator("main p").element_handle()
    new = render_main(f"\n{two}\n{one}\n<p>new</p>\n", shape="two")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=f"<body>{new}</body>", content_type="text/html"))
    server.wait_for("subscribe")
    server.send("state", cells={}, shape="two")
    expect(page.locator("main")).to_have_text("2 1 new")
    assert paragraph.evaluate("(element) => element.isConnected")


def test_rerendering_keeps_flash_messages_and_charts(server: FakeServer, bare_page: Show) -> None:
    said = (
        '<div data-keep role="status">Saved.</div><div>one</div><div data-chart="depth"><svg></svg></div><div>two</div>'
    )
    page = bare_page(render_main(said, shape="one"))
    new = render_main('<div>ONE</div><p>between</p><div data-chart="depth"></div><div>TWO</div>', shape="two")
    page.route(f"{HOST}/", lambda route: route.fulfill(body=f"<body>{new}</body>", content_type="text/html"))
    server.wait_for("subscribe")
    server.send("state", cells={}, shape="two")
    expect(page.locator("main p")).to_have_text("between")
    assert page.evaluate("[...document.querySelector('main').children].map((one) => one.textContent)") == [
        "Saved.",
        "ONE",
        "between",
        "",
        "TWO",
    ]
    expect(page.locator("[data-chart] svg")).to_have_count(1)
