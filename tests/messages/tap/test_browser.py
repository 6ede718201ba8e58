"""Tests for Watch live and `warren messages tail` against a running Warren."""

import json
import secrets
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import replace

import pytest
from playwright.sync_api import expect

from tests.messages.tap.support import (
    list_leftovers,
    list_tap_bindings,
    publish,
    run_tail,
    set_tracing,
)
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.builders import PASSWORD
from tests.support.messages.dead_letters import RejectingConsumer
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import free_port

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
RAW_TAP = """start => new Promise((resolve) => {
  const socket = new WebSocket(`ws://${location.host}/ws/live`);
  socket.onopen = () => [start, { op: "tap_read" }].forEach((one) => socket.send(JSON.stringify(one)));
  socket.onmessage = (event) => resolve(JSON.parse(event.data));
})"""


@pytest.fixture(scope="module")
def server(make_dashboard, any_broker):
    brokers = json.dumps([{"name": "shop", **any_broker.warren_settings}])
    server = make_dashboard(environment={"WARREN_BROKER_CONFIG": brokers})
    api = server.api(server.token())
    api.post(f"{server.url}/api/v1/masking-rules", json={"kind": "field", "pattern": "email"}).raise_for_status()
    template = {"url_template": "https://jaeger.example.com/trace/{trace_id}"}
    api.put(f"{server.url}/api/v1/trace-link", json=template).raise_for_status()
    yield server
    server.stop()


def publish_order(channel, number):
    body = json.dumps({"order": number, "email": "zebulon@example.com"})
    publish(channel, "orders", "order.new", body, {"traceparent": f"00-{TRACE}-00f067aa0ba902b7-01"})


def add_member(server, vhost):
    name = f"member-{secrets.token_hex(4)}"
    server.manage("shell", "-c", f"from tests.support.builders import make_user; make_user({name!r})")
    server.manage("user", "grant", name, "--role=operator", "--broker=shop", f"--vhosts={vhost}", "--may=look")
    return name


def start(page):
    page.get_by_role("link", name="Watch live").click()
    expect(page.get_by_text("Routing is not affected")).to_be_visible()
    page.get_by_role("button", name="Start watching").click()
    expect(page.locator("#tap-state")).to_have_text("Watching")


def test_watch_pause_search_and_export(page, server, any_broker, vhost, channel):
    sign_in_page(page, server)
    url = f"{server.url}/brokers/1/queue/messages?vhost={vhost}&name=work"
    wait_until(lambda: page.request.get(url).ok, 90, "Warren knows the queue")
    rows = page.locator("#tap-rows tr:visible")
    with RejectingConsumer(any_broker, vhost, "work", b"never"):
        page.goto(url)
        start(page)
        expect(page.get_by_text("There may be other traffic")).to_be_visible()
        began = time.monotonic()
        publish_order(channel, 306)
        expect(rows).to_have_count(1)
        print(f"The message appeared after {time.monotonic() - began:.2f} s")
        expect(page.get_by_text("1 value masked")).to_be_visible()
        assert "zebulon" not in page.content()
        assert page.get_by_role("link", name="Open trace").get_attribute("href").endswith(TRACE)
        assert find_axe_violations(page) == []

        page.get_by_role("button", name="Pause").click()
        page.wait_for_timeout(500)
        publish_order(channel, 3061)
        expect(page.locator("#tap-counts")).to_have_text("2 received · 1 waiting")
        page.get_by_role("button", name="Resume").click()
        page.get_by_role("link", name="3061").click()
        expect(page.locator("#tap-open")).to_contain_text("Message 2")
        page.keyboard.press("ArrowDown")
        expect(page.locator("#tap-open")).to_contain_text("Message 1")

    page.get_by_role("button", name="Stop", exact=True).click()
    expect(page.locator("#tap-state")).to_have_text("Stopped")
    assert not list_leftovers(any_broker, vhost)
    page.get_by_label("Text, ID or field:value").fill("order:306")
    expect(rows).to_have_count(1)
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    exported = download.value.path().read_text()
    assert json.loads(json.loads(exported)["body"])["order"] == 306
    assert "zebulon" not in exported

    page.get_by_role("button", name="Start watching").click()
    expect(page.locator("#tap-state")).to_have_text("Watching")
    page.locator(".side").get_by_role("link", name="Queues").click()
    wait_until(lambda: not list_leftovers(any_broker, vhost), 20, "the tap ends when the user leaves")
    expect(page.locator("#live-state")).to_have_text("Live")
    page.go_back()
    page.get_by_role("button", name="Start watching").click()
    expect(page.locator("#tap-state")).to_have_text("Watching")
    page.close()
    wait_until(lambda: not list_leftovers(any_broker, vhost), 20, "the tap ends with its page")


def test_member_of_another_vhost_gets_nothing(page, server, any_broker, vhost, channel):
    sign_in_page(page, server, add_member(server, "other"), PASSWORD)
    assert page.request.get(f"{server.url}/brokers/1/queue/live?vhost={vhost}&name=work").status == 404
    assert page.request.get(f"{server.url}/brokers/1/exchange/live?vhost={vhost}&name=orders").status == 404
    request = {"op": "tap_start", "id": 1, "broker": 1, "vhost": vhost, "kind": "queue", "name": "work"}
    frame = page.evaluate(RAW_TAP, request)
    assert frame.keys() == {"op", "id", "error"}
    assert "you don't have access" in frame["error"]
    assert not list_leftovers(any_broker, vhost)


def test_revoking_the_permission_ends_an_exchange_tap(page, server, any_broker, vhost, channel):
    name = add_member(server, vhost)
    sign_in_page(page, server, name, PASSWORD)
    page.goto(f"{server.url}/brokers/1/exchange?vhost={vhost}&name=orders")
    start(page)
    publish_order(channel, 1)
    expect(page.locator("#tap-rows tr")).to_be_visible()
    server.manage("user", "grant", name, "--role=operator", "--broker=shop", f"--vhosts={vhost}")
    expect(page.locator("#tap-error")).to_contain_text("was revoked")
    page.get_by_role("button", name="Start watching").click()
    expect(page.locator("#tap-error")).to_contain_text("requires the operator role")
    expect(page.locator("#tap-rows tr")).to_be_visible()
    assert not list_leftovers(any_broker, vhost)


def test_web_processes_share_the_limit_and_stop_taps_at_shutdown(make_dashboard, any_broker, vhost, channel):
    first = make_dashboard(brokers=(any_broker.management_url,))
    port = free_port()
    with ExitStack() as stack:
        stack.callback(first.stop)
        command = [sys.executable, str(first.root / "manage.py"), "run", "web"]
        process = stack.enter_context(subprocess.Popen(command, env=first.environment | {"WARREN_PORT": str(port)}))
        stack.callback(process.terminate)
        second = replace(first, url=f"http://127.0.0.1:{port}", process=process)
        second.wait_for()
        api = first.api(first.token())
        streams, statuses = [], []
        for web in (first, second, first, second):
            response = api.post(f"{web.url}/api/v1/brokers/1/tap", json={"vhost": vhost, "name": "work"}, stream=True)
            streams.append(map(json.loads, stack.enter_context(response).iter_lines()))
            statuses.append(next(streams[-1])["status"])
        assert "which is the limit" in statuses[3]["end_reason"]
        publish(channel, "orders", "order.new", b"for all")
        for events in streams[:3]:
            assert next(event["message"]["body"] for event in events if "message" in event) == "for all"
        first.stop()
        assert list(streams[0])[-1]["status"]["end_reason"] == "Warren is shutting down."


@pytest.mark.faults
def test_killed_web_process_leaves_nothing_and_the_page_reports_it(
    page, complaints, server, any_broker, vhost, channel
):
    sign_in_page(page, server)
    page.goto(f"{server.url}/brokers/1/exchange?vhost={vhost}&name=orders")
    start(page)
    web = server.children()["web"]
    for process in (web, *web.children(recursive=True)):
        process.kill()
    expect(page.locator("#tap-error")).to_contain_text("The tap isn’t running")
    server.wait_for()
    assert not list_leftovers(any_broker, vhost)
    assert not list_tap_bindings(any_broker, vhost)
    page.close()
    complaints.clear()


@pytest.mark.parametrize("is_remote", [False, True])
def test_tail_prints_json_lines_that_can_be_published(server, any_broker, vhost, channel, is_remote):
    remote = {"WARREN_URL": server.url, "WARREN_TOKEN": server.token()} if is_remote else {}
    options = "--count=2", "--search=order:7*"
    with run_tail(server, "shop", vhost, "work", *options, stdout=subprocess.PIPE, **remote) as tail:
        assert "dead-letters to this queue" in tail.preamble
        assert "Risk: " in tail.preamble
        publish_order(channel, 6)
        publish_order(channel, 7)
        masked = tail.stdout.readline()
        publish(channel, "orders", "order.new", b'{"order": 70}')
        plain, errors = tail.communicate(timeout=scale_timeout(30))
    assert tail.returncode == 0
    assert "Received 3 messages: 2 printed, 1 not matching, 0 missed." in errors
    assert json.loads(masked)["position"] == 2
    assert "zebulon" not in masked
    channel.queue_purge("work")
    server.manage("messages", "publish", "shop", vhost, "orders", input_text=plain)
    assert channel.basic_get("work")[2] == b'{"order": 70}'

    with run_tail(server, "shop", vhost, "orders", "--exchange", **remote) as tail:
        tail.send_signal(signal.SIGTERM)
        assert tail.wait(scale_timeout(30)) == 130
    wait_until(lambda: not list_leftovers(any_broker, vhost), 20, "the tap ends with its command")


def test_page_and_command_explain_how_to_enable_tracing(page, server, any_broker, vhost, channel):
    set_tracing(any_broker, vhost, on=False)
    sign_in_page(page, server)
    page.goto(f"{server.url}/brokers/1/queue/live?vhost={vhost}&name=work")
    expect(page.get_by_text("Tracing is off in this vhost")).to_be_visible()
    expect(page.get_by_role("link", name="Peek at waiting messages")).to_be_visible()
    assert find_axe_violations(page) == []
    command = [sys.executable, str(server.root / "manage.py"), "messages", "tail", "shop", vhost, "work"]
    for remote in ({}, {"WARREN_URL": server.url, "WARREN_TOKEN": server.token()}):
        tail = subprocess.run(command, env=server.environment | remote, capture_output=True, text=True, check=False)
        assert (tail.returncode, tail.stdout) == (1, "")
        assert "Tracing is off in this vhost" in tail.stderr
        # Other tests may have used AMQP 1.0 on this broker.
        for text in (page.content(), tail.stderr):
            assert (f"trace_on -p {vhost}" in text) == (f"trace_off -p {vhost}" in text) == ("Leave" not in tail.stderr)

    set_tracing(any_broker, vhost)
    page.get_by_role("link", name="Check again").click()
    page.get_by_role("button", name="Start watching").click()
    expect(page.locator("#tap-state")).to_have_text("Watching")
