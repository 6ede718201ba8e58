"""How many clicks common tasks take in a real browser.

A click is a press of a link, button, select or checkbox. Navigation counts: the story starts on the queue list, and
uses no URL, shortcut or palette. Choosing a file counts as one click. Typing is not counted, and neither is
Enter in a field that was just filled in. The mouse-only numbers count a click for each such Enter.
"""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlencode, urlsplit

import pika
import pytest
from playwright.sync_api import Locator, Page, expect

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]

STORY = ("declare", "bind", "set policy", "delete", "undo", "close connection", "export", "import")
# In RabbitMQ's UI, from the queue's page: expand the section, press its button, and confirm if the action destroys
# something. A connection has to be opened from its list first. Here the sidebar link to that list is added for both.
RABBITMQ = {"publish": 2, "peek": 2, "purge": 3, "bind": 2, "unbind": 3, "delete": 3, "close connection": 5}


@dataclass
class User:
    """Counts the clicks of each task. `saved_by_enter` counts the submit buttons that the Enter key replaced."""

    page: Page
    task: str = ""
    clicks: Counter[str] = field(default_factory=Counter)
    saved_by_enter: Counter[str] = field(default_factory=Counter)

    @property
    def dialog(self) -> Locator:
        return self.page.locator("#dialog")

    def click(self, name: str, within: str = "#main") -> None:
        area = self.page.locator(within)
        area.get_by_role("link", name=name, exact=True).or_(area.get_by_role("button", name=name, exact=True)).click()
        self.clicks[self.task] += 1

    def submit(self, **typed: str) -> None:
        """Type into fields by their names, and press Enter in the last one."""
        for name, text in typed.items():
            last = self.dialog.locator(f"[name={name}]").first
            last.fill(text)
        last.press("Enter")
        self.saved_by_enter[self.task] += 1

    def sees(self, result: str) -> None:
        expect(self.page.locator("#results")).to_contain_text(result)


@pytest.fixture
def worker(any_broker: TestBroker, vhost: str) -> Iterator[pika.BlockingConnection]:
    """A client named invoice-1 that has declared the exchange `orders`, and the queue `mails` with a message."""
    url, name = urlsplit(any_broker.amqp), {"connection_name": "invoice-1"}
    credentials = pika.PlainCredentials(any_broker.username, any_broker.password)
    connection = pika.BlockingConnection(
        pika.ConnectionParameters(url.hostname, url.port, vhost, credentials, heartbeat=0, client_properties=name)
    )
    channel = connection.channel()
    channel.exchange_declare("orders", "topic", durable=True)
    channel.queue_declare("mails", durable=True)
    channel.basic_publish("", "mails", b"Dear customer")
    yield connection
    if connection.is_open:
        connection.close()


def test_common_tasks_take_few_clicks(
    page: Page,
    shop_dashboard: DashboardServer,
    any_broker: TestBroker,
    vhost: str,
    worker: pika.BlockingConnection,
    tmp_path: Path,
) -> None:
    sign_in_page(page, shop_dashboard)
    broker, scope = f"{shop_dashboard.url}/brokers/1", urlencode({"vhost": vhost})
    wait_until(lambda: f'<option value="{vhost}"' in page.request.get(f"{broker}/queues/new").text(), 180, "the vhost")
    page.goto(f"{broker}/queues?{scope}")
    user = User(page)

    _set_up_queue(user)
    assert any_broker.api("GET", f"policies/{vhost}/limit")["definition"] == {"max-length": 100}
    _use_queue(user)
    _delete_and_undo(user)
    assert [one["routing_key"] for one in any_broker.api("GET", f"bindings/{vhost}/e/orders/q/fraud")] == ["paid.#"]

    user.task = "close connection"
    user.click("Connections", ".side")
    user.click("Close invoice-1")
    user.click("Close 1 connection", "#dialog")
    user.sees("Closed invoice-1.")
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="Closed in Warren by admin"):
        worker.process_data_events(30)

    _export_and_import(user, tmp_path / "definitions.json")
    wait_until(lambda: any_broker.api("GET", f"queues/{vhost}/refunds", expect=(200, 404)), 60, "the import")

    page.goto(f"{broker}/queue?{scope}&name=mails")
    user.task = "peek"
    user.click("Peek at messages")
    expect(page.locator("#main")).to_contain_text("Dear customer")

    mouse_only = user.clicks + user.saved_by_enter
    assert sum(user.clicks[task] for task in STORY) <= 16, user.clicks
    assert sum(mouse_only[task] for task in STORY) <= 19, mouse_only
    assert {task: mouse_only[task] for task, most in RABBITMQ.items() if not 0 < mouse_only[task] <= most} == {}


def _set_up_queue(user: User) -> None:
    user.task = "declare"
    user.click("Declare queue…")
    user.submit(name="fraud")
    user.sees("Queue fraud was declared.")
    expect(user.page.get_by_role("heading", level=1)).to_contain_text("fraud")
    queue_page = user.page.url

    user.task = "bind"
    user.click("Bind…")
    user.submit(source="orders", routing_key="paid.#")
    user.sees("fraud was bound to orders.")

    user.task = "set policy"
    user.click("Actions")
    user.click("Set policy…")
    user.submit(name="limit", key="max-length", value="100")
    user.sees("Policy limit was saved.")
    assert user.page.url == queue_page


def _use_queue(user: User) -> None:
    user.task = "unbind"
    user.click("Unbind…")
    user.click("Unbind", "#dialog")
    user.sees("fraud was unbound from orders.")
    user.task = "undo the unbind"
    user.click("Undo")
    user.sees("Restored binding orders → fraud.")

    user.task = "publish"
    user.click("Publish…")
    user.dialog.locator("[name=body]").fill("order 4711")
    user.click("Publish", "#dialog")
    user.sees("Published")

    user.task = "purge"
    user.click("Actions")
    user.click("Purge…")
    expect(user.dialog).to_contain_text("Up to 1 message will be deleted")
    user.submit(typed="fraud")
    user.sees("Queue fraud was purged. This deleted 1 message.")


def _delete_and_undo(user: User) -> None:
    user.task = "delete"
    user.click("Actions")
    user.click("Delete…")
    user.submit(typed="fraud")
    user.sees("Queue fraud was deleted.")
    expect(user.page.get_by_role("heading", level=1)).to_have_text("Queues")

    user.task = "undo"
    user.click("Undo")
    user.sees("Restored fraud and its binding.")


def _export_and_import(user: User, file: Path) -> None:
    user.task = "export"
    user.click("Cluster", ".side")
    user.click("Definitions")
    with user.page.expect_download() as download:
        user.click("Export")
    definitions = json.loads(download.value.path().read_text())
    definitions["queues"].append({**definitions["queues"][0], "name": "refunds"})
    file.write_text(json.dumps(definitions))

    user.task = "import"
    user.page.get_by_label("Definitions file").set_input_files(file)
    user.clicks["import"] += 1
    user.click("Import")
