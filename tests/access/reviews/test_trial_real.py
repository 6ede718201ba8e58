"""A trial and a real refusal, with Warren's own processes, a browser, a webhook and an SMTP server."""

import email
import email.policy
import re
import time

import pika
import pytest
from playwright.sync_api import expect

from tests.access.usage.conftest import add_user, connect_as
from tests.alerts.receivers import http_receiver, mail_receiver
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.timeout(900)]
PUBLIC_URL = "https://warren.example.org"


@pytest.fixture(params=["3.10", "4.3"])
def rabbit(request, tmp_path):
    config = "log.exchange = true\nlog.exchange.level = warning"
    with run_own_broker(request.param, tmp_path / "node", config=config, plugins=["rabbitmq_event_exchange"]) as broker:
        broker.api("PUT", "vhosts/shop", {})
        broker.api("PUT", "queues/shop/invoices", {"durable": True})
        for exchange in ("retries", "audit"):
            broker.api("PUT", f"exchanges/shop/{exchange}", {"type": "fanout", "durable": True})
            broker.api("PUT", f"queues/shop/{exchange}", {"durable": True})
            broker.api("POST", f"bindings/shop/e/{exchange}/q/{exchange}", {})
        yield broker


@pytest.fixture
def server(rabbit, make_dashboard):
    environment = {"WARREN_NOTIFY_NETWORKS": "127.0.0.1/32", "WARREN_TRUSTED_ORIGINS": PUBLIC_URL}
    started = make_dashboard(brokers=(f"{rabbit.management_url}#shop",), environment=environment)
    yield started
    started.stop()


@pytest.fixture
def call(server):
    session = server.api(server.token())

    def call_api(method, path, body=None):
        response = session.request(method, f"{server.url}/api/v1{path}", json=body, timeout=scale_timeout(60))
        assert response.ok, response.text
        return response.json()

    return call_api


@pytest.fixture
def receivers(call):
    """The queue's owner has a webhook, and the administrator's team has a mailbox."""
    with http_receiver() as hook, mail_receiver() as box:
        smtp = {"host": "127.0.0.1", "port": box.port, "security": "none", "from": "w@a.test", "to": ["admin@a.test"]}
        for kind, settings in (("webhook", {"url": hook.url}), ("email", smtp)):
            call("POST", "/alerts/channels", {"name": kind, "kind": kind, "settings": settings, "problems": True})
        call("POST", "/teams", {"name": "Billing", "queues": ["invoices"], "notify": ["webhook"]})
        call("POST", "/teams", {"name": "Platform", "members": ["admin"], "notify": ["email"]})
        yield hook, box


def open_channel(rabbit, user):
    channel = connect_as(rabbit, "shop", user, "invoicer").channel()
    channel.confirm_delivery()
    channel.basic_consume("invoices", print)
    return channel


def test_trial_lists_a_new_operation_and_a_refusal_notifies_within_a_minute(rabbit, server, call, receivers, page):
    user, (hook, box) = add_user(rabbit, "shop", "billing"), receivers
    call("PUT", "/brokers/1/usage", {"listening": True})
    edit = {"operation": "set_permissions", "user": user, "vhost": "shop", "write": "^invoices$"}
    plan = f"/brokers/1/access/plans/{call('POST', '/brokers/1/access/plans', {'edits': [edit]})['id']}"
    wait_until(lambda: not call("GET", plan)["notification_warnings"], 120, "the listener", server.log)
    sign_in_page(page, server)
    page.goto(server.url + plan)
    page.get_by_role("button", name="Start trial").click()
    expect(page.locator("#trial")).to_contain_text("Nothing observed yet")

    open_channel(rabbit, user).basic_publish("retries", "", b"")
    began, row = time.monotonic(), page.locator("#trial tr", has_text="Publish: exchange retries")
    expect(row).to_contain_text("invoicer")
    seconds = {"listed": time.monotonic() - began}
    row.get_by_role("button", name="Allow").click()
    expect(page.locator("#trial")).to_contain_text("No refusals")
    assert rabbit.api("GET", f"permissions/shop/{user}")["write"] == ".*"
    page.get_by_role("button", name="Apply 1 change").click()
    expect(page.locator("h1")).to_contain_text("Applied")

    channel = open_channel(rabbit, user)
    channel.basic_publish("retries", "", b"")
    began = time.monotonic()
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="ACCESS_REFUSED"):
        channel.basic_publish("audit", "", b"")
    [sent] = wait_until(lambda: [one for one in hook.requests if b"Access refused" in one.body], 60, "the webhook")
    seconds["webhook"] = time.monotonic() - began
    [mail] = wait_until(lambda: [one for one in box.mails if b"Access refused" in one.content], 60, "the email")
    seconds["email"] = time.monotonic() - began
    text = email.message_from_bytes(mail.content, policy=email.policy.default).get_content()
    print(text, {name: round(value, 1) for name, value in seconds.items()})  # noqa: T201 - the manual quotes these
    assert seconds["email"] < 60
    assert "refused write access to exchange “audit”" in text

    undo = re.search(r"Undo: (\S+)", text)[1]
    assert undo in sent.json["objects"][0]["line"]
    page.goto(undo.replace(PUBLIC_URL, server.url))
    page.get_by_role("button", name="Preview undo").click()
    page.get_by_role("button", name="Apply 1 change").click()
    expect(page.locator("h1")).to_contain_text("Applied")
    open_channel(rabbit, user).basic_publish("audit", "", b"")
