"""New markup is merged into a page without discarding anything of the user's."""

from pathlib import Path

import pytest
from django.contrib.staticfiles import finders
from playwright.sync_api import expect

from tests.shell.live.conftest import HOST

pytestmark = [pytest.mark.gate, pytest.mark.browser]

MERGE = """async (html) => {
  const { merge } = await import("/static/js/core/merge.js");
  merge(document.getElementById("main"), new DOMParser().parseFromString(html, "text/html").getElementById("main"));
}"""
NOTICE = "<div><p>Notice</p></div>\n"
PARTS = """
<div><form><input name="note"><select name="to"><option>a</option><option>b</option></select></form></div>
<div><details><summary>3 failed</summary>Why</details><details open><summary>Open</summary>Text</details></div>
<div><table><tbody><tr><td><input type="checkbox" name="group" value="7"></td></tr></tbody></table></div>
<div><p class="quote">Selected text</p></div>
<div><button popovertarget="menu">More</button><div id="menu" popover><a href="#a">Purge</a></div></div>
"""


def render(inner):
    return f'<main id="main">{inner}</main>'


@pytest.mark.parametrize(("before", "after"), [("", NOTICE), (NOTICE, ""), ('<div id="gone"></div>', NOTICE)])
def test_user_state_survives_changes_above_it(bare_page, before, after):
    page = bare_page(render(before + PARTS), script="core/merge.js")
    page.fill("[name=note]", "half a wor")
    page.select_option("select", "b")
    page.get_by_text("3 failed").click()
    page.get_by_text("Open").click()
    page.check("[value='7']")
    page.get_by_text("More").click()
    page.get_by_text("Purge").focus()
    page.evaluate("getSelection().selectAllChildren(document.querySelector('.quote'))")
    focused = page.evaluate_handle("document.activeElement")

    new_row = '<tbody><tr><td><input type="checkbox" name="group" value="8"></td></tr>'
    parts = PARTS.replace("3 failed", "4 failed").replace("<tbody>", new_row)
    page.evaluate(MERGE, render(after + parts.replace("<option>a", "<option>new</option><option>a")))

    assert page.get_by_text("Notice").count() == (after == NOTICE)
    assert (page.input_value("[name=note]"), page.input_value("select")) == ("half a wor", "b")
    assert page.locator("details[open] summary").all_inner_texts() == ["4 failed"]
    assert (page.is_checked("[value='7']"), page.is_checked("[value='8']")) == (True, False)
    assert page.evaluate("String(getSelection())") == "Selected text"
    assert page.get_by_text("Purge").is_visible()
    assert focused.evaluate("(element) => element === document.activeElement")


def test_toggled_attribute_stays_until_the_server_changes_it(bare_page):
    page = bare_page(render('<button aria-pressed="false">Body</button>'), script="core/merge.js")
    page.evaluate("document.querySelector('button').ariaPressed = 'true'")
    for rendered, shown in (("false", "true"), ("mixed", "mixed"), ("false", "false")):
        page.evaluate(MERGE, render(f'<button aria-pressed="{rendered}">Body</button>'))
        assert page.get_attribute("button", "aria-pressed") == shown


@pytest.fixture
def open_poll(page, bare_page):
    """Return a function that opens a page with htmx, whose polls get the given responses. The last one repeats."""
    htmx = Path(finders.find("django_htmx/htmx-2.min.js")).read_text()

    def show(inner, *responses):
        polls = []

        def respond(route):
            route.fulfill(content_type="text/html", **responses[min(len(polls), len(responses) - 1)])
            polls.append(route.request.url)

        page.add_init_script(f"{htmx};window.htmx = htmx")
        bare_page(f'<div hx-ext="morph">{render(inner)}</div>', script="shell/main.js")
        page.route(f"{HOST}/poll", respond)
        return polls

    return show


POLL = '<div id="job" hx-get="/poll" hx-trigger="every 300ms" hx-swap="outerMorph"><input name="note"></div>'


def test_poll_keeps_input_and_ends_with_its_attributes(page, open_poll):
    polls = open_poll(POLL, {"body": POLL}, {"body": '<div id="job"><p>Done</p><input name="note"></div>'})
    page.fill("[name=note]", "typed")
    expect(page.locator("#job p")).to_have_text("Done")
    page.wait_for_timeout(1000)
    assert (len(polls), page.input_value("[name=note]")) == (2, "typed")
    expect(page.locator("[name=note]")).to_be_focused()


def test_poll_after_the_session_has_ended_keeps_the_page(page, open_poll, complaints):
    open_poll(POLL, {"status": 401, "headers": {"HX-Redirect": "/sign-in"}})
    expect(page.get_by_role("status")).to_contain_text("Your session has ended.")
    assert page.url == f"{HOST}/"
    page.close()
    complaints.found[:] = [one for one in complaints.found if "401" not in one]
