"""Refreshes keep the user's input, and a submitted change shows its result on whichever page the user has moved to."""

import re
from urllib.parse import urlencode

import pytest
from playwright.sync_api import Error, expect

from tests.shell.test_in_place_browser import load, open_section, stayed
from tests.support.messages.dead_letters import Shop
from tests.support.waiting import wait_until
from tests.support.warren.accessibility import find_axe_violations
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]

REFRESH = """async () => {
  const { createPageRefresher } = await import("/static/js/core/refresh.js");
  return createPageRefresher({ after() {} }).fetchNow();
}"""
PURGE = re.compile(r"/operations/queue\.purge")


@pytest.fixture
def tab(page, shop_dashboard):
    sign_in_page(page, shop_dashboard)
    return page


@pytest.fixture
def shop(any_broker, vhost):
    made = Shop(any_broker, vhost, "quorum")
    made.dead_letter([b"a", b"b", b"c"])
    yield made
    made.close()


@pytest.fixture
def dead_letters_url(tab, shop, shop_dashboard):
    url = f"{shop_dashboard.url}/brokers/1/dead-letters/queue?{urlencode({'vhost': shop.vhost, 'name': 'dead'})}"
    wait_for_dead_letter_queue(tab, url)
    return url


def hold_requests(page, url):
    """Return a list that collects the page's requests for `url`, which wait until the test continues them."""
    held = []
    page.route(url, lambda route: held.append(route))  # noqa: PLW0108  # Playwright can't wrap a builtin
    return held


def wait_for_request(page, held):
    wait_until(lambda: page.wait_for_timeout(20) or held, 30, "the request is sent")
    return held[0]


def open_purge_dialog(page):
    page.get_by_role("button", name="More", exact=True).click()
    page.get_by_role("link", name="Purge…").click()
    page.get_by_role("dialog").get_by_label("to confirm").fill("dead")


def submit_purge(page, url):
    """Open `url` in place, confirm a purge, and return its held request."""
    page.evaluate(
        "(href) => document.body.appendChild(Object.assign(document.createElement('a'), { href })).click()", url
    )
    expect(page).to_have_url(url)
    open_purge_dialog(page)
    held = hold_requests(page, PURGE)
    page.get_by_role("dialog").get_by_role("button", name="Purge").click()
    return wait_for_request(page, held)


def test_end_of_a_peek_keeps_the_open_dialog(tab, dead_letters_url):
    held = hold_requests(tab, re.compile("/scan/progress"))
    progress = tab.locator('[hx-get*="/scan/progress"]')
    load(tab, dead_letters_url)

    def start_peek():
        with tab.expect_response(lambda response: response.url == dead_letters_url):
            tab.locator('form[action*="/scan?"] button[type=submit]').first.click()
        tab.wait_for_timeout(1500)
        return progress.count()

    # A peek can end before the page shows its progress.
    wait_until(start_peek, 90, "the page shows a running peek")
    tab.evaluate("window.isSameDocument = true")
    open_purge_dialog(tab)
    wait_for_request(tab, held)
    tab.unroute_all()

    expect(progress).to_have_count(0)
    assert stayed(tab)
    field = tab.get_by_role("dialog").get_by_label("to confirm")
    expect(field).to_have_value("dead")
    expect(field).to_be_focused()


def test_refresh_keeps_the_delivery_limit_notice(tab, dead_letters_url):
    # RabbitMQ 3 has no default delivery limit.
    tab.route(
        re.compile("/limit-policy/notice"), lambda route: route.fulfill(body="<p>Remove delivery limit…</p>"), times=1
    )
    load(tab, dead_letters_url)
    notice = tab.locator("#limit-policy")
    expect(notice).to_have_text("Remove delivery limit…")
    assert tab.evaluate(REFRESH)
    assert notice.inner_text() == "Remove delivery limit…"


def test_purge_shows_its_result_after_back_until_dismissed(tab, shop, dead_letters_url):
    request = submit_purge(tab, dead_letters_url)
    tab.go_back()
    expect(tab).not_to_have_url(dead_letters_url)
    request.continue_()

    results = tab.locator(".toasts")
    expect(results).to_contain_text("Queue dead was purged.")
    assert shop.count("dead") == 0
    open_section(tab, "Exchanges")
    assert find_axe_violations(tab) == []
    results.get_by_role("button", name="Dismiss").click()
    expect(results).not_to_contain_text("Queue dead was purged.")


def test_purge_shows_its_failure_after_back(tab, shop, dead_letters_url, complaints):
    request = submit_purge(tab, dead_letters_url)
    tab.go_back()
    expect(tab).not_to_have_url(dead_letters_url)
    request.fulfill(status=502, body="Bad gateway")

    expect(tab.locator(".toasts")).to_contain_text("Warren returned error 502. The change may have been applied.")
    complaints.found[:] = [one for one in complaints.found if "502" not in one]


def test_purge_shows_its_result_after_a_full_page_load(tab, shop, dead_letters_url, shop_dashboard):
    submit_purge(tab, dead_letters_url).fetch()
    # The browser never got the response, which had the flash message.
    tab.context.clear_cookies(name="messages")
    tab.goto(f"{shop_dashboard.url}/brokers/1/exchanges")

    expect(tab.locator(".toasts")).to_contain_text("Queue dead was purged.")
    assert shop.count("dead") == 0


def test_form_that_the_browser_submits_shows_its_result_after_back(tab, shop_dashboard, vhost, refusing_url):
    api = shop_dashboard.api(shop_dashboard.token())
    body = {"name": vhost, "kind": "webhook", "settings": {"url": refusing_url}}
    assert api.post(f"{shop_dashboard.url}/api/v1/alerts/channels", json=body).status_code == 201
    load(tab, f"{shop_dashboard.url}/settings/notifications")
    tab.locator("#main").get_by_role("link", name=vhost).first.click()
    tab.get_by_role("button", name="Delete…").click()
    held = hold_requests(tab, re.compile("/delete$"))
    tab.locator("#delete").get_by_role("button", name="Delete").click(no_wait_after=True)
    wait_for_request(tab, held).fetch(max_redirects=0)
    tab.context.clear_cookies(name="messages")
    # Playwright reports the canceled submission as a failure of Back.
    with pytest.raises(Error, match="ERR_ABORTED"):
        tab.go_back()

    expect(tab.locator(".toasts")).to_contain_text(vhost)
    expect(tab).to_have_url(f"{shop_dashboard.url}/settings/notifications")


def test_rejected_form_can_be_corrected_after_leaving(tab, shop_dashboard, vhost, complaints):
    load(tab, f"{shop_dashboard.url}/settings/notifications/new?kind=webhook")
    tab.locator("#f-name").fill(vhost)
    held = hold_requests(tab, re.compile("/notifications/new"))
    tab.get_by_role("button", name="Save", exact=True).click()
    request = wait_for_request(tab, held)
    open_section(tab, "Exchanges")
    request.continue_()

    expect(tab.locator(".toasts")).to_contain_text("“Save” failed.")
    tab.locator(".toasts").get_by_role("button", name="Show").click()
    expect(tab.get_by_role("dialog").get_by_label("Name", exact=True)).to_have_value(vhost)
    complaints.found[:] = [one for one in complaints.found if "422" not in one]


@pytest.mark.parametrize("how", ["back", "link"])
def test_half_filled_form_is_restored(tab, shop_dashboard, how):
    load(tab, f"{shop_dashboard.url}/settings/notifications/new?kind=email")
    tab.locator(".tabs").get_by_role("link", name="Webhook").click()
    name, url = tab.locator("#f-name"), tab.get_by_role("textbox", name="URL")
    name.fill("billing-hook")
    url.fill("http://127.0.0.1/billing")
    if how == "back":
        tab.go_back()
        expect(url).to_have_count(0)
        tab.go_forward()
    else:
        open_section(tab, "Queues")
        tab.go_back()

    expect(url).to_be_visible()
    assert (name.input_value(), url.input_value()) == ("billing-hook", "http://127.0.0.1/billing")
    # A reload can't restore the form, so the browser asks first.
    with tab.expect_event("dialog") as asked:
        tab.evaluate("setTimeout(() => location.reload())")
    assert asked.value.type == "beforeunload"
    asked.value.dismiss()
