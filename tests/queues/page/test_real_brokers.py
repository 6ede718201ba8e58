"""The queue page matches what real brokers report for classic queues, quorum queues and streams."""

import re
import time
from collections.abc import Callable
from html import unescape
from urllib.parse import parse_qsl, quote, urlencode

import pika
import pytest
from django.test import Client

from brokers.polling import poll
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import AuditEntry, Role
from dashboard.queues.queries import read_consumers_and_bindings as queue_asked
from tests.brokers.polling.conftest import register
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.pages import read_html

# Polling writes rows in its own transactions.
pytestmark = pytest.mark.django_db(transaction=True)
Poll = Callable[[Broker], poll.PollOutcome]
HOSTILE = '<script>alert(1)</script> "%2F../ <b>&amp; \u202e😀'


@pytest.fixture
def client() -> Client:
    made = Client()
    made.force_login(make_user(None, Role.VIEWER))
    return made


def text(client: Client, broker: Broker, vhost: str, name: str, part: str = "queue") -> str:
    answer = client.get(f"/brokers/{broker.pk}/{part}?{urlencode({'vhost': vhost, 'name': name})}")
    assert answer.status_code == 200, answer.content[:500]
    return read_html(answer)


def poll_until(poll: Poll, read: Poll, broker: Broker, until: Callable[[], bool]) -> None:
    """Poll until the condition holds. The broker's statistics, including a stream's type, lag behind changes."""
    for _ in range(60):
        read(broker)
        poll(broker)
        if until():
            return
        time.sleep(1)
    assert until()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_page_matches_the_broker_for_each_queue_type(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, kind: str, tick: Poll, read: Poll, client: Client
) -> None:
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.exchange_declare("events", "topic")
    channel.queue_declare("work", durable=True, arguments={"x-queue-type": kind, "x-max-length-bytes": 10_000_000})
    channel.queue_bind("work", "events", "eu.#", arguments={"hint": "north"})
    for _ in range(3):
        channel.basic_publish("events", "eu.berlin", b"x")
    mine = register(broker)
    says = "The stream contains 3 messages" if kind == "stream" else "<b>No consumers</b>"
    poll_until(tick, read, mine, lambda: says in text(client, mine, vhost, "work"))
    page = text(client, mine, vhost, "work")
    assert ("Streams keep messages" in page) == (kind == "stream")
    assert ("3 messages waiting" in page) == (kind != "stream")
    asked = "".join(text(client, mine, vhost, "work", f"queue/{part}") for part in ("asked", "routing", "settings"))
    assert f"{kind}, durable" in text(client, mine, vhost, "work", "queue/rest")
    assert '<code class="q">eu.#</code>' in asked
    assert "hint: north" in asked
    assert '<code class="q">max-length-bytes</code>' in asked
    assert "10,000,000" in asked
    assert "No consumers" in asked
    if kind != "stream":
        # viewing the page consumed nothing
        assert channel.queue_declare("work", passive=True).method.message_count == 3


@pytest.mark.slow
def test_page_shows_consumers_with_prefetch_and_user(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    channel = amqp.channel()
    channel.queue_declare("work", durable=True)
    channel.basic_qos(prefetch_count=17)
    channel.basic_consume("work", lambda *_: None, consumer_tag="<b>tag</b>")
    mine = register(broker)
    read(mine)
    tick(mine)
    for _ in range(90):
        asked = text(client, mine, vhost, "work", "queue/asked")
        # The user is reported with the channel, one statistics interval after the consumer.
        if "1 subscribed" in asked and broker.username in asked:
            break
        amqp.sleep(0.5)
        queue_asked.forget()
    assert "&lt;b&gt;tag&lt;/b&gt;" in asked
    assert " / 17<" in asked
    assert broker.username in asked
    assert "Active" in asked


@pytest.mark.slow
def test_page_identifies_the_consumer_that_is_not_acking(
    any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    setup = amqp.channel()
    setup.queue_declare("work", durable=True)
    lazy, busy = amqp.channel(), amqp.channel()
    lazy.basic_qos(prefetch_count=5)
    busy.basic_qos(prefetch_count=7)
    lazy.basic_consume("work", lambda *_: None, consumer_tag="lazy")
    busy.basic_consume("work", lambda on, how, *_: on.basic_ack(how.delivery_tag), consumer_tag="busy")
    mine = register(any_broker)
    read(mine)
    tick(mine)
    rows: dict[str, list[str]] = {}
    for _ in range(120):
        for _ in range(10):
            setup.basic_publish("", "work", b"x")
        amqp.sleep(0.5)
        queue_asked.forget()
        asked = text(client, mine, vhost, "work", "queue/asked")
        rows = {tag: extract_consumer_cells(asked, tag) for tag in ("lazy", "busy")}
        if rows["lazy"][4:6] == ["0/s", "5 / 5"] and rows["busy"][4] not in {"0/s", "—"}:
            break
    assert rows["lazy"][4:6] == ["0/s", "5 / 5"]
    assert float(rows["busy"][4].removesuffix("/s")) > 0
    assert rows["busy"][5].endswith(" / 7")


def extract_consumer_cells(page: str, tag: str) -> list[str]:
    """Return the cell texts of a consumer's row, or blanks if the row is not there yet."""
    row = next((one for one in page.split("<tr") if f">{tag}</bdi>" in one), "")
    found = [unescape(re.sub(r"<[^>]+>", "", cell)).strip() for cell in re.findall(r"<td.*?</td>", row)]
    return found or [""] * 8


@pytest.mark.slow
def test_page_distinguishes_standby_consumers_from_stream_consumers(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    channel = amqp.channel()
    channel.queue_declare("turns", durable=True, arguments={"x-single-active-consumer": True})
    channel.queue_declare("events", durable=True, arguments={"x-queue-type": "stream"})
    channel.basic_qos(prefetch_count=5)
    for name, tags in (("turns", ("first", "second")), ("events", ("reader",))):
        for tag in tags:
            channel.basic_consume(name, lambda *_: None, consumer_tag=tag)
    mine = register(broker)
    read(mine)
    tick(mine)
    shown = {}
    for name, number in (("turns", 2), ("events", 1)):
        for _ in range(90):
            shown[name] = text(client, mine, vhost, name, "queue/asked")
            if f"{number} subscribed" in shown[name]:
                break
            amqp.sleep(0.5)
            queue_asked.forget()
    assert "Single active" in shown["turns"]
    assert "Standby" in shown["turns"]
    assert "Active" in shown["events"]
    assert "Standby" not in shown["events"]


@pytest.mark.slow
def test_settings_show_their_policy_and_overridden_values(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    where = quote(vhost, safe="")
    broker.api(
        "PUT", f"policies/{where}/own", {"pattern": ".*", "definition": {"message-ttl": 90_000, "max-length": 50}}
    )
    broker.api(
        "PUT",
        f"operator-policies/{where}/ceiling",
        {"pattern": ".*", "definition": {"max-length": 10}, "apply-to": "queues"},
    )
    amqp.channel().queue_declare("work", durable=True, arguments={"x-message-ttl": 60_000})
    mine = register(broker)
    read(mine)
    tick(mine)
    for _ in range(90):
        asked = unescape(text(client, mine, vhost, "work", "queue/settings"))
        if "operator policy ceiling" in asked and "policy own" in asked:
            break
        time.sleep(0.5)
        queue_asked.forget()
    rows = [line for line in asked.splitlines() if 'code class="q"' in line]
    [ttl] = [row for row in rows if "message-ttl" in row]
    assert "60,000" in ttl
    assert "argument" in ttl
    assert "90,000" in ttl
    assert "policy own" in ttl
    [length] = [row for row in rows if "max-length<" in row]
    assert "operator policy ceiling" in length


def test_page_escapes_special_characters_in_names(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    channel = amqp.channel()
    channel.exchange_declare(HOSTILE, "direct")
    channel.queue_declare(HOSTILE, durable=True)
    channel.queue_bind(HOSTILE, HOSTILE, HOSTILE, {HOSTILE: HOSTILE})
    mine = register(broker)
    read(mine)
    tick(mine)
    for part in ("queue", "queue/asked", "queue/routing"):
        page = text(client, mine, vhost, HOSTILE, part)
        assert "<script>alert" not in page
        assert HOSTILE in unescape(page)


def test_page_explains_that_the_monitoring_user_lacks_permissions(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    amqp.channel().queue_declare("work", durable=True)
    name, password = broker.make_monitoring_user("/")
    try:
        mine = services.add_broker(
            BrokerInput(name="narrow", management_url=broker.management, username=name, password=password)
        )
        read(mine)
        tick(mine)
        asked = unescape(text(client, mine, vhost, "work", "queue/asked"))
        assert "has no permissions in vhost" in asked
        assert f"rabbitmqctl set_permissions -p {vhost} {name}" in asked
        page = unescape(text(client, mine, vhost, "work"))
        assert f"rabbitmqctl set_permissions -p {vhost} {name}" in page
    finally:
        broker.delete_user(name)


def test_changes_appear_without_waiting_for_a_poll(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    mine = register(broker)
    read(mine)
    tick(mine)
    client.force_login(make_user("admin", Role.ADMINISTRATOR))
    query, operations = urlencode({"vhost": vhost, "name": "fresh"}), f"/brokers/{mine.pk}/operations"
    assert client.get(f"/brokers/{mine.pk}/queue?{query}").status_code == 404
    channel = amqp.channel()
    channel.queue_declare("fresh", durable=True)
    page = text(client, mine, vhost, "fresh")
    assert "<b>Waiting for data</b>" in page
    assert "classic, durable" in text(client, mine, vhost, "fresh", "queue/rest")
    assert "binding.delete" not in text(client, mine, vhost, "fresh", "queue/routing")

    binding = {"vhost": vhost, "source": "amq.topic", "destination_type": "queue", "destination": "fresh"}
    assert client.post(f"{operations}/binding.add", {**binding, "routing_key": "eu.#"}).status_code == 302
    [unbind] = re.findall(r'href="([^"]+binding.delete[^"]+)"', text(client, mine, vhost, "fresh", "queue/routing"))
    path, _, values = unescape(unbind).partition("?")
    assert client.post(path, dict(parse_qsl(values))).status_code == 302
    assert "amq.topic" not in text(client, mine, vhost, "fresh", "queue/asked")

    poll_until(tick, read, mine, lambda: "<b>Idle</b>" in text(client, mine, vhost, "fresh"))
    channel.queue_delete("fresh")
    AuditEntry.objects.create(who="admin", action="queue.delete", broker=mine, outcome="done")
    assert ">Deleted<" in text(client, mine, vhost, "fresh")


def test_page_reports_a_queue_deleted_after_the_poll(
    any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll, client: Client
) -> None:
    channel = amqp.channel()
    channel.queue_declare("work", durable=True)
    mine = register(any_broker)
    read(mine)
    tick(mine)
    channel.queue_delete("work")
    assert "The queue no longer exists" in text(client, mine, vhost, "work", "queue/asked")
    for _ in range(60):
        # Only the definitions prove that a queue is gone. A queue without metrics may just be down.
        read(mine)
        tick(mine)
        if ">Deleted<" in text(client, mine, vhost, "work"):
            break
        time.sleep(1)
    assert "was deleted or expired at" in text(client, mine, vhost, "work")
