"""The replay dialog says what will happen in one sentence, and adds only the warnings that apply."""

import re

import pika
import pytest
from playwright.sync_api import expect

from brokers.messages.sending.routing.choices import RETRIES, save_choice
from tests.messages.replays.test_selections import url
from tests.messages.replays.test_undo import run_job
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import scan_queue

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400), pytest.mark.django_db(transaction=True)]

MAX_WORDS = 50
QUORUM = {"x-queue-type": "quorum"}
ERROR = "the payment gateway of the European region did not answer in time, and timed out after 3000 ms"
TRACE = f'Traceback (most recent call last):\n  File "a.py", line 1, in charge\nTimeoutError: {ERROR}'


@pytest.fixture
def shop(any_broker, vhost, watched_broker):
    """Quorum queues. With two subscribers, a replay needs Warren's exchange."""
    shop = Shop(any_broker, vhost, "quorum")
    channel = shop.channel
    channel.exchange_declare("events", "topic", durable=True)
    channel.exchange_declare("dlx", "direct", durable=True)
    for queue in ("billing.charge", "shipping.label"):
        dead_lettering = {"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": queue}
        channel.queue_declare(queue, durable=True, arguments=QUORUM | dead_lettering)
        channel.queue_bind(queue, "events", "order.*")
        channel.queue_declare(f"{queue}.dlq", durable=True, arguments=QUORUM)
        channel.queue_bind(f"{queue}.dlq", "dlx", queue)
    yield shop
    shop.close()


@pytest.fixture
def open_dialog(page, live_server, admin, watched_broker, vhost):
    """Return a function that peeks, and opens the first group's dialog over a page."""
    page.context.add_cookies(
        [{"name": name, "value": cookie.value, "url": live_server.url} for name, cookie in admin.cookies.items()]
    )

    # This server has no WebSockets.
    page.route_web_socket("**/ws/live", lambda _socket: None)

    def open_dialog(queue="billing.charge.dlq"):
        scan = scan_queue(watched_broker, vhost, queue)
        page.goto(f"{live_server.url}/archive")
        link = f'<a href="{url(scan, "replay", 0)}" data-dialog>Open</a>'
        page.locator("#main").evaluate("(main, link) => main.insertAdjacentHTML('afterbegin', link)", link)
        page.get_by_role("link", name="Open", exact=True).click()
        dialog = page.locator("#dialog")
        expect(dialog.locator("#go")).to_be_enabled()
        return dialog

    return open_dialog


def republish_failures(shop, attempts):
    """Fail as a consumer does that republishes its failures, without timestamps."""
    for attempt in attempts:
        headers = {
            "attempt": attempt,
            "x-exception-message": ERROR,
            "x-exception-stacktrace": TRACE,
            "x-original-exchange": "events",
            "x-original-routingKey": "order.created",
        }
        shop.channel.basic_publish("dlx", "billing.charge", b"{}", pika.BasicProperties(headers=headers))
    shop.wait("billing.charge.dlq", len(attempts))


def list_words(dialog):
    return [word for word in dialog.inner_text().split() if re.search(r"\w", word)]


def test_unknown_retries_are_asked_about_once(page, shop, open_dialog):
    republish_failures(shop, [1, 1])
    dialog = open_dialog()
    expect(dialog.get_by_text("Does the consumer of billing.charge retry")).to_be_visible()
    dialog.get_by_label("No, or its user may write there").check()
    expect(dialog.get_by_text("don’t expire until you answer")).to_have_count(0)
    dialog.get_by_role("button", name="Replay 2 messages").click()
    page.wait_for_url(re.compile(r"/replays/\d+"))
    page.goto("about:blank")
    run_job()
    republish_failures(shop, [1])
    expect(open_dialog().get_by_text("Does the consumer of billing.charge retry")).to_be_hidden()


def test_republished_failures_need_at_most_50_words(page, shop, vhost, watched_broker, open_dialog):
    save_choice(watched_broker.pk, vhost, "billing.charge", RETRIES, "no")
    republish_failures(shop, [1, 1, 1])
    page.set_viewport_size({"width": 360, "height": 640})
    dialog = open_dialog()
    expect(dialog).to_have_accessible_name("Replay 3 messages to billing.charge?")
    words = list_words(dialog)
    assert len(words) <= MAX_WORDS, " ".join(words)
    assert {"shop", vhost, "billing.charge.dlq", "TimeoutError:", "order.created."} <= set(words)
    expect(dialog.get_by_role("button", name="Replay 3 messages")).to_be_in_viewport(ratio=1)
    assert not find_axe_violations(page)

    dialog.get_by_text("Headers and details").click()
    expect(dialog.get_by_text("have no timestamps")).to_be_visible()
    expect(dialog.get_by_label("Header attempt")).to_be_visible()
    dialog.get_by_text("Change target").click()
    dialog.get_by_label("Original exchange").check()
    expect(dialog).to_have_accessible_name("Replay 3 messages to billing.charge and shipping.label?")
    expect(dialog.get_by_text("will get 3 duplicates")).to_be_visible()
    dialog.get_by_label("Source queue").check()
    expect(dialog).to_have_accessible_name("Replay 3 messages to billing.charge?")
    dialog.get_by_role("button", name="Replay 3 messages").click()
    page.wait_for_url(re.compile(r"/replays/\d+"))
    page.goto("about:blank")
    run_job()
    assert (shop.count("billing.charge"), shop.count("shipping.label")) == (3, 0)


def test_one_used_retry_counter_is_a_warning(shop, open_dialog):
    republish_failures(shop, [1, 4, 1])
    expect(open_dialog().get_by_text("Likely a retry counter")).to_be_visible()


def test_rejected_messages_warn_only_while_they_are_recent(shop, open_dialog, clock):
    shop.dead_letter([b"a", b"b"])
    expect(open_dialog("dead").get_by_text("The cause may not be fixed yet")).to_be_visible()
    clock.advance(300)
    words = list_words(open_dialog("dead"))
    assert len(words) <= MAX_WORDS, " ".join(words)
    assert "cause" not in words
