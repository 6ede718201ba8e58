"""End-to-end tests of `manage.py demo`: its RabbitMQ, sample shop, traffic and dashboard."""

import json
import re
import shlex
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pika
import pytest
import requests
from playwright.sync_api import Page, expect

from brokers.polling.state import Condition
from dashboard.core.config.data_folder import BASE_DIR
from dashboard.demo.local_rabbitmq import find_rabbitmq_server_executable
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer, sign_in
from tests.support.warren.processes import is_process_alive, list_process_tree
from tests.support.warren.stored_data import wait_for_condition

pytestmark = pytest.mark.timeout(420)
BROKER = "demo-shop"
# A phone's navigation bar covers the bottom of the viewport.
IS_ON_SCREEN = """element => {
    const box = element.getClientRects()[0];
    return element.contains(document.elementFromPoint(box.left + 2, box.bottom - 2));
}"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The demo's data folder."""
    return tmp_path_factory.mktemp("demo")


@pytest.fixture(scope="module")
def demo(make_dashboard: Callable[..., DashboardServer], folder: Path) -> Iterator[DashboardServer]:
    """A running demo."""
    if find_rabbitmq_server_executable() is None:
        pytest.fail("The demo needs a RabbitMQ: install Debian's rabbitmq-server.", pytrace=False)
    started = start(make_dashboard, folder)
    yield started
    started.stop()


def start(make_dashboard: Callable[..., DashboardServer], folder: Path) -> DashboardServer:
    """Start the demo and wait until it is ready."""
    environment = {"WARREN_ADMIN_PASSWORD": "", "DEMO_BUILD_MANUAL": "echo Download failed && false"}
    server = make_dashboard(data_dir=folder, command="demo", environment=environment)
    wait_until(lambda: "Press Ctrl-C to stop." in server.log, 120, "the demo is open", lambda: server.log)
    return server


def extract_demo_password(server: DashboardServer) -> str:
    """Return the password that the demo printed."""
    found = re.search(r"Sign in as admin with the password (\S+)", server.log)
    assert found, server.log
    return found.group(1)


def fetch_from_rabbitmq(folder: Path, path: str) -> Any:
    """Query the demo's management API as its administrator."""
    told = json.loads((folder / "rabbitmq" / "broker.json").read_text())
    address = f"http://127.0.0.1:{told['management_port']}/api/{path}"
    answer = requests.get(address, auth=(told["username"], told["password"]), timeout=scale_timeout(20))
    answer.raise_for_status()
    return answer.json()


def test_demo_prints_its_url_and_password(demo: DashboardServer, folder: Path) -> None:
    assert f"Warren is at {demo.url}" in demo.log
    wait_for_condition(folder, BROKER, Condition.LIVE, 120, lambda: demo.log[-4000:])
    # Sign in after the wait, because the server closes connections that are idle for a few seconds.
    session = sign_in(demo, password=extract_demo_password(demo))
    assert BROKER in session.get(f"{demo.url}/", timeout=scale_timeout(20)).text


def test_demo_reports_a_failed_build_of_the_manual(demo: DashboardServer) -> None:
    wait_until(lambda: "manual exited with 1" in demo.log, 60, "the build fails", lambda: demo.log)
    assert demo.log.index("Download failed") < demo.log.index("run `make docs`")


def test_demo_declares_the_sample_topology(demo: DashboardServer, folder: Path) -> None:
    queues = {(one["vhost"], one["name"]): one for one in fetch_from_rabbitmq(folder, "queues")}
    exchanges = {one["name"]: one["type"] for one in fetch_from_rabbitmq(folder, "exchanges/shop")}
    assert exchanges["orders"] == "topic"
    assert {vhost for vhost, _ in queues} >= {"shop", "tenant-acme", "tenant-birch", "tenant-cedar"}
    assert queues["shop", "orders.fulfilment"]["type"] == "quorum"
    assert queues["shop", "payments.capture.dlq"]["type"] == "quorum"
    assert queues["shop", "orders.audit"]["type"] == "stream"
    assert queues["shop", "payments.retry.5s"]["arguments"]["x-message-ttl"] == 5000
    assert queues["shop", "payments.capture"]["arguments"]["x-dead-letter-exchange"] == "dead-letters"


def test_demo_queues_without_consumers_have_a_length_limit(demo: DashboardServer, folder: Path) -> None:
    limits = ("x-max-length", "x-max-length-bytes", "x-message-ttl")

    def limited(queue: dict[str, Any]) -> bool:
        policy = queue.get("effective_policy_definition") or {}
        return any(name in queue["arguments"] for name in limits) or "max-length" in policy

    unread = wait_until(
        lambda: [one for one in fetch_from_rabbitmq(folder, "queues") if one.get("consumers") == 0],
        60,
        "RabbitMQ counts consumers",
    )
    wait_until(
        lambda: all(limited(one) for one in fetch_from_rabbitmq(folder, "queues") if one.get("consumers") == 0),
        60,
        "every queue without a consumer has a limit",
    )
    assert {one["name"] for one in unread} >= {"orders.dlq", "orders.export", "payments.retry.30s"}
    assert limited(fetch_from_rabbitmq(folder, "queues/shop/orders.audit"))


def test_demo_publishes_with_and_without_confirms(demo: DashboardServer, folder: Path) -> None:
    def modes() -> dict[str, bool]:
        channels = fetch_from_rabbitmq(folder, "channels")
        return {one["user"]: one["confirm"] for one in channels if one.get("message_stats", {}).get("publish")}

    found = wait_until(lambda: m if {"storefront", "clickstream"} <= (m := modes()).keys() else {}, 60, "both publish")
    assert found["storefront"] is True
    assert found["clickstream"] is False


def test_demo_queue_of_the_tour_can_be_watched_live(demo: DashboardServer, folder: Path) -> None:
    wait_for_condition(folder, BROKER, Condition.LIVE, 120, lambda: demo.log[-4000:])
    assert '"routing_key"' in demo.manage("messages", "tail", BROKER, "shop", "orders.notify", "--count=1")


def test_demo_rejects_messages_into_a_dead_letter_queue(demo: DashboardServer, folder: Path) -> None:
    wait_until(
        lambda: fetch_from_rabbitmq(folder, "queues/shop/payments.webhook.dlq").get("messages", 0) > 0,
        90,
        "a rejected message is a dead letter",
        lambda: demo.log[-4000:],
    )


def test_demo_dead_letters_have_several_causes(demo: DashboardServer, folder: Path) -> None:
    said = json.loads((folder / "rabbitmq" / "broker.json").read_text())
    with pika.BlockingConnection(
        pika.ConnectionParameters(
            port=said["amqp_port"],
            virtual_host="shop",
            credentials=pika.PlainCredentials(said["username"], said["password"]),
        )
    ) as connection:

        def causes() -> set[str]:
            # The messages are held together and requeued in order, which is harmless for a classic queue.
            channel = connection.channel()
            found = set()
            while (got := channel.basic_get("payments.payout.dlq"))[0] is not None:
                headers = got[1].headers
                assert headers["x-death"][0]["routing-keys"] == ["payout.requested"]
                assert json.loads(got[2])["payout"]
                found.add(headers.get("x-exception-type", ""))
            channel.close()
            return found

        wanted = {"ProviderUnavailableError", "UnsupportedCurrencyError", ""}
        wait_until(lambda: causes() == wanted, 240, "payouts have failed for each cause", lambda: demo.log[-4000:])


def test_the_manuals_demo_commands_succeed(demo, folder, tmp_path):
    wait_for_condition(folder, BROKER, Condition.LIVE, 120, lambda: demo.log[-4000:])
    pages = ("start/tour", "access", "alerts", "dead-letters")
    text = "".join((BASE_DIR / f"docs/guides/{page}.md").read_text() for page in pages)
    commands = re.findall(r"^warren (.*demo-shop.*|rules export rules\.yaml.*)", text, re.MULTILINE)
    assert commands
    for command in commands:
        demo.manage(*shlex.split(command.replace("rules.yaml", str(tmp_path / "rules.yaml")), comments=True))


def test_demo_dead_letters_can_be_replayed(demo: DashboardServer, folder: Path) -> None:
    assert "replay the failed payouts" in demo.log
    wait_until(
        lambda: fetch_from_rabbitmq(folder, "queues/shop/payments.payout.dlq").get("messages", 0) > 10,
        120,
        "payouts have failed",
    )
    # The longer the demo runs, the more of these have a currency that fails every time.
    options = "--doesnt-retry", "payments.payout", "--no-pause-on-failures"
    printed = demo.manage("replay", BROKER, "shop", "payments.payout.dlq", *options)
    counts = json.loads(printed.strip().splitlines()[-1])
    assert counts["sent"] > 10, printed
    assert counts["in_doubt"] == counts["unroutable"] == counts["held"] == 0, printed


def test_demo_incident_appears_on_the_timeline(demo: DashboardServer) -> None:
    session = sign_in(demo, password=extract_demo_password(demo))
    # The server closes a connection that is idle between two attempts.
    session.headers["Connection"] = "close"

    def get(path: str, **params: str) -> str:
        url = f"{demo.url}/brokers/1/{path}?vhost=shop&name=payments.capture"
        return session.get(url, params=params, timeout=scale_timeout(20)).text

    reconnected = "Consumers reconnected with capture-worker 2.15.0"
    wait_until(lambda: reconnected in get("queue/activity"), 240, "the bad deploy", lambda: demo.log[-4000:])
    page, markers = get("queue"), get("queue/points", part="markers")
    for text in ("delivery-limit 20", "Deploy: capture-worker 2.15.0"):
        assert text in markers
    for text in ("Payments", "Usually", "Demo data"):
        assert text in page


@pytest.mark.browser
@pytest.mark.timeout(720)
def test_bad_deploy_is_one_row_whose_page_shows_the_cause_without_scrolling(demo: DashboardServer, page: Page) -> None:
    sign_in_page(page, demo, password=extract_demo_password(demo))
    # Refunds share the dead-letter queue, and fail regardless of the deploy.
    rows = page.locator("#problem-list tbody tr", has_text="payments.capture", has_not_text="payments.refund")

    def has_all_symptoms() -> bool:
        page.wait_for_timeout(5_000)
        page.goto(f"{demo.url}/problems")
        text = " ".join(rows.all_inner_texts())
        return all(part in text for part in ("High payment lag", "Failing", "SocketTimeoutException"))

    wait_until(has_all_symptoms, 540, "the deploy has all its symptoms", page.locator("#main").inner_text)
    expect(rows).to_have_count(1)
    rows.locator(".what__t").click()
    summary = page.get_by_role("region", name="Summary")
    # The pointer could rest on a time, whose tooltip is outside all landmarks.
    page.mouse.move(0, 0)
    for width, height in ((1440, 900), (360, 740)):
        page.set_viewport_size({"width": width, "height": height})
        for text in ("SocketTimeoutException", "Deploy: capture-worker 2.15.0"):
            assert summary.get_by_text(text).evaluate(IS_ON_SCREEN), (text, width)
        assert page.evaluate("[scrollY, document.documentElement.scrollWidth]") == [0, width]
        assert find_axe_violations(page) == []
    summary.get_by_role("link", name="Replay").first.click()
    expect(page.locator("dialog[open]")).to_contain_text("payments.capture")


def test_demo_collects_the_incidents_dead_letters(demo: DashboardServer, folder: Path) -> None:
    def is_collected() -> bool:
        queue = fetch_from_rabbitmq(folder, "queues/shop/payments.capture.dlq")
        return queue.get("message_stats", {}).get("ack", 0) > 0 and queue["messages"] == 0

    wait_until(is_collected, 300, "Warren has emptied the queue", lambda: demo.log[-4000:])


def test_bad_deploy_notifies_its_team_as_one_incident_and_ownerless_problems_notify_too(demo: DashboardServer) -> None:
    def list_prefixes() -> list[str]:
        return re.findall(r"Notification to 'payments-oncall': '(\w+): .*\(payments\.capture in shop.* http", demo.log)

    def has_notified() -> bool:
        is_critical = "Critical" in list_prefixes()
        return is_critical and "Notification to 'operations'" in demo.log

    wait_until(has_notified, 360, "the notifications", lambda: demo.log[-4000:])
    # A scan can find the new exception before the lag is critical.
    assert list_prefixes() in (["Critical"], ["Warning", "Critical"])


@pytest.mark.faults
def test_demo_stops_cleanly_and_keeps_its_password(
    make_dashboard: Callable[..., DashboardServer], tmp_path: Path
) -> None:
    first = start(make_dashboard, tmp_path / "demo")
    everybody = list_process_tree(first.process.pid)
    assert any("beam" in one.name() for one in everybody)
    assert first.stop(signal.SIGINT) == 0
    # Erlang's helper processes exit by themselves once their node is gone.
    wait_until(
        lambda: not any(map(is_process_alive, everybody)), 10, "every process is gone", lambda: first.log[-4000:]
    )
    found = re.search(r"Stopped in ([0-9.]+) s\.", first.log)
    assert found
    assert float(found.group(1)) <= 5.0

    second = start(make_dashboard, tmp_path / "demo")
    assert extract_demo_password(second) == extract_demo_password(first)
    sign_in(second, password=extract_demo_password(second))
    everybody = list_process_tree(second.process.pid)
    second.process.kill()
    second.process.wait(scale_timeout(15))
    wait_until(
        lambda: not any(map(is_process_alive, everybody)), 30, "every process is gone", lambda: second.log[-4000:]
    )
