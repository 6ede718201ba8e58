"""The queue list against real brokers: metrics match once traffic stops, and special names work."""

import re
import time
from collections.abc import Callable
from html import unescape
from urllib.parse import quote, urlencode

import pika
import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.core.text.formats import format_display_name
from brokers.core.text.queue_links import build_queue_list_url, build_queue_url
from brokers.polling import poll
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.lists.page_builder import build_list_page
from dashboard.queues.lists.listing import QUEUES
from dashboard.queues.lists.query import QueuesQuery
from tests.brokers.polling.conftest import register
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import read_html

# Polling writes rows in its own transactions.
pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
Poll = Callable[[Broker], poll.PollOutcome]
HOSTILE = [
    "<script>alert('x')</script>",
    "\"quotes\" & 'more' <b>",
    "a/b//c/..",
    "..",
    "100%25 %zz %2F",
    "😀" * 63,
    "\u202eRTL\u200f \u05d0\u05d1",
    "?name=#x&y=1",
    "plus+and space ",
    "ready:5; drop",
]


def get_listed_counts(user_rights: object, broker: Broker, vhost: str) -> dict[str, tuple[str, str, str]]:
    """Return ready, unacked and consumers by queue, as the list shows them."""
    made = build_list_page(
        QUEUES,
        user_rights,  # type: ignore[arg-type]
        QueuesQuery(vhost=vhost, page_size=200),
        now_ms(),
        broker.pk,
    )
    assert made is not None
    return {
        row.name: tuple(made.cells[f"{row.key}.{name}"].text for name in ("ready", "unacked", "consumers"))  # type: ignore[misc]
        for row in made.rows
    }


def fetch_broker_counts(broker: TestBroker, vhost: str) -> dict[str, tuple[str, str, str]]:
    """Return the same counts from the management API. Values that it doesn't report yet are empty."""
    rows = broker.api("GET", f"queues/{quote(vhost, safe='')}")
    return {
        row["name"]: tuple(
            f"{row[name]:,}" if name in row else ""
            for name in ("messages_ready", "messages_unacknowledged", "consumers")
        )
        for row in rows
    }


def wait_for_value(ask: Callable[[], object], wanted: object, seconds: float = 90) -> None:
    """Wait until `ask` returns `wanted`. Raises AssertionError with the difference on timeout."""
    end = time.monotonic() + scale_timeout(seconds)
    while (answer := ask()) != wanted and time.monotonic() < end:
        time.sleep(0.5)
    assert answer == wanted


@pytest.mark.slow
def test_list_matches_the_broker_once_traffic_stops(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll
) -> None:
    channel = amqp.channel()
    channel.confirm_delivery()
    arguments = {"classic": {}, "quorum": {"x-queue-type": "quorum"}, "classic.2": {"x-max-length": 3}}
    for name, more in arguments.items():
        channel.queue_declare(name, durable=True, arguments=more)
    for number in range(12):
        for name in arguments:
            channel.basic_publish("", name, f"{number}".encode())
    # Each consumer keeps its deliveries unacked, except that the quorum queue's consumer acks its first two.
    channel.basic_qos(prefetch_count=5)
    held: list[int] = []
    channel.basic_consume("classic", lambda *_: None)
    channel.basic_consume("quorum", lambda _channel, method, *_: held.append(method.delivery_tag))
    while len(held) < 5:
        amqp.process_data_events(0.2)
    for delivery_tag in held[:2]:
        channel.basic_ack(delivery_tag)
    amqp.process_data_events(0.5)
    wanted = {"classic": ("7", "5", "1"), "quorum": ("5", "5", "1"), "classic.2": ("3", "0", "0")}
    wait_for_value(lambda: fetch_broker_counts(broker, vhost), wanted)

    warren = register(broker)
    rights = load_rights(make_user("v", Role.VIEWER))
    read(warren)

    def shown() -> dict[str, tuple[str, str, str]]:
        tick(warren)
        amqp.process_data_events(0)
        return get_listed_counts(rights, warren, vhost)

    wait_for_value(shown, wanted)
    made = build_list_page(QUEUES, rights, QUEUES.parse_query({"vhost": vhost}), now_ms(), warren.pk)
    assert made is not None
    assert "3 queues on shop, 15 ready." in made.cells["page.matching"].text
    types = {row.name: [cell.plain.text for cell in row.cells if cell.css == "p2" and cell.plain] for row in made.rows}
    assert types == {"classic": ["classic"], "quorum": ["quorum"], "classic.2": ["classic"]}


def test_names_with_special_characters_are_escaped(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll
) -> None:
    channel = amqp.channel()
    for name in HOSTILE:
        channel.queue_declare(name, durable=True)
    warren = register(broker, "<i>shop</i>")
    tick(warren)
    read(warren)
    tick(warren)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    page = read_html(client.get(build_queue_list_url(warren.pk, vhost=vhost)))
    links = [unescape(found) for found in re.findall(r'<span class="cellname"><a href="([^"]+)"', page)]
    assert sorted(links) == sorted(build_queue_url(warren.pk, vhost, name) for name in HOSTILE)
    assert "<script>alert" not in page
    assert "<i>shop" not in page
    for name in HOSTILE:
        found = client.get(
            f"{build_queue_list_url(warren.pk)}?{urlencode({'vhost': vhost, 'name': name, 'sort': 'name'})}"
        )
        assert f"<bdi>{format_display_name(name)}</bdi>" in unescape(read_html(found)), name
        assert client.get(build_queue_url(warren.pk, vhost, name)).status_code == 200
        gone = client.get("/find", {"q": name})
        assert gone.status_code in {200, 302}
        assert b"<script>alert" not in gone.content


def test_idle_celery_delay_queues_are_collapsed(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll
) -> None:
    channel = amqp.channel()
    channel.queue_declare("celery", durable=True)
    for level in range(4):
        delay = {"x-queue-type": "quorum", "x-message-ttl": 1000 * 2**level, "x-dead-letter-exchange": "amq.topic"}
        channel.queue_declare(f"celery_delayed_{level}", durable=True, arguments=delay)
    shop = register(broker)
    rights = load_rights(make_user(None, Role.VIEWER))
    read(shop)

    def count_idle_queues() -> int:
        tick(shop)
        query = QueuesQuery(vhost=vhost, state="idle")
        return len(build_list_page(QUEUES, rights, query, now_ms(), shop.pk).rows)

    wait_until(lambda: count_idle_queues() == 5, 60, "five idle queues")
    assert list(get_listed_counts(rights, shop, vhost)) == ["celery"]
