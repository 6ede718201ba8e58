"""Tests for the topology page and API on a real broker."""

from typing import Any
from urllib.parse import urlencode

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail, QueueDetail
from brokers.registry.models import Broker
from brokers.topology import graph
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
# A poll with this interval stays fresh however long a test takes.
SELDOM_MS = 600_000


@pytest.fixture
def shop(any_broker: TestBroker) -> Broker:
    return make_broker(
        "shop", management_url=any_broker.management, username=any_broker.username, password=any_broker.password
    )


@pytest.fixture
def channel(amqp: pika.BlockingConnection) -> BlockingChannel:
    opened = amqp.channel()
    opened.exchange_declare("orders", "topic")
    return opened


def declare(channel: BlockingChannel, name: str, key: str = "", **arguments: Any) -> None:
    """Declare a queue, bound to `orders` if there is a key. `message_ttl` stands for `x-message-ttl`."""
    channel.queue_declare(name, durable=True, arguments={f"x-{k.replace('_', '-')}": v for k, v in arguments.items()})
    if key:
        channel.queue_bind(name, "orders", key)


def topology(broker: Broker, vhost: str, **query: str) -> Page:
    client = signed_in(make_user(None, Role.VIEWER))
    return Page.open(client, f"/brokers/{broker.pk}/topology", vhost=vhost, **query)


def test_each_node_shows_metrics_and_links_to_its_page(shop: Broker, vhost: str, channel: BlockingChannel) -> None:
    for name in ("mails", "stuck", "new"):
        declare(channel, name, name)
    declare(channel, "log", "#", queue_type="stream")
    queues = [
        snapshot_queue(vhost, "mails", ready=0, unacked=0, consumers=2),
        snapshot_queue(vhost, "stuck", ready=1200, unacked=0, consumers=0),
        snapshot_queue(vhost, "log", ready=9, consumers=0, detail=QueueDetail(type="stream", state="running")),
    ]
    exchanges = [SnapshotObject(vhost, "orders", {"published": 0}, ExchangeDetail(type="topic"))]
    append_snapshot(shop, {Kind.QUEUE: queues, Kind.EXCHANGE: exchanges}, cadence_ms=SELDOM_MS)
    page = topology(shop, vhost)
    assert {"mails, 0 ready, 2 consumers", "log, stream", "new, waiting for data"} <= page.links.keys()
    assert page.links["stuck, 1,200 ready, no consumers"].endswith("name=stuck")
    assert {"log", "mails", "new", "stuck"} <= page.follow("orders, topic").links.keys()


def test_many_queues_collapse_into_an_expandable_node(
    shop: Broker, vhost: str, channel: BlockingChannel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(graph, "_QUEUES", 3)
    names = [f"{region}.{kind}" for region in ("eu", "us") for kind in ("mails", "bills", "refunds")]
    for name in names:
        declare(channel, name, name)
    queues = [snapshot_queue(vhost, name, ready=5 * (name == "eu.mails"), unacked=0, consumers=0) for name in names]
    append_snapshot(shop, {Kind.QUEUE: queues}, cadence_ms=SELDOM_MS)
    page = topology(shop, vhost)
    assert "eu.mails, " not in " ".join(page.links)
    opened = page.follow("eu.…, 3 queues, 1 warning")
    assert {"eu.mails, 5 ready, no consumers", "us.…, 3 queues"} <= opened.links.keys()


def test_diagram_shows_how_many_messages_wait_for_a_retry(shop: Broker, vhost: str, channel: BlockingChannel) -> None:
    channel.exchange_declare("later", "fanout")
    declare(channel, "work", "order.#", dead_letter_exchange="later")
    declare(channel, "wait", message_ttl=5000, dead_letter_exchange="orders")
    channel.queue_bind("wait", "later")
    append_snapshot(shop, {Kind.QUEUE: [snapshot_queue(vhost, "wait", ready=7, consumers=0)]}, cadence_ms=SELDOM_MS)
    page = topology(shop, vhost, exchange="orders", key="order.paid")
    assert "expires after 5 s, it goes to work via orders with the key order.paid." in page.text
    assert "This is a cycle through work" in page.text
    assert "later, fanout" in page.follow("later, 1 step, 7 waiting").links


def test_trace_shows_where_dead_letters_go(shop: Broker, vhost: str, channel: BlockingChannel) -> None:
    declare(channel, "dead")
    declare(channel, "brief", message_ttl=500)
    declare(channel, "log", "log", queue_type="stream")
    declare(channel, "full", "full", max_length=5, dead_letter_exchange="", dead_letter_routing_key="dead")
    limited = {"queue_type": "quorum", "delivery_limit": 3}
    declare(channel, "poison", "poison", **limited, dead_letter_exchange="", dead_letter_routing_key="brief")
    declare(channel, "leaky", "leaky", dead_letter_exchange="amq.direct")
    fates = {
        "log": ["log is a stream, so messages stay until the retention policy removes them."],
        "full": [
            "or is pushed out by the length limit, it goes to dead via the default exchange with the key dead.",
            "The message stays in dead until it is consumed or replayed.",
        ],
        "poison": ["or exceeds the delivery limit, it goes to brief", "brief drops the message after 500 ms."],
        "leaky": ["it is lost because amq.direct with the key leaky does not route to any queue."],
    }
    for key, details in fates.items():
        text = topology(shop, vhost, exchange="orders", key=key).text
        for detail in details:
            assert detail in text


def test_headers_binding_is_labeled_with_its_headers(shop: Broker, vhost: str, channel: BlockingChannel) -> None:
    for name, arguments in {
        "both": {"x-match": "all", "region": "eu", "tier": 1},
        "either": {"x-match": "any", "region": "eu", "tier": 2},
        "other": {"region": "us"},
    }.items():
        declare(channel, name)
        channel.queue_bind(name, "amq.headers", "", arguments)
    text = topology(shop, vhost, exchange="amq.headers", headers='{"region": "eu", "tier": 1}').text
    assert "Routed to 2 queues." in text
    assert "both via amq.headers all of region=eu, tier=1" in text
    assert "either via amq.headers any of region=eu, tier=2" in text
    assert "Not routed to other via amq.headers region=us" in text


def test_traced_binding_is_labeled_with_the_matching_routing_key(
    shop: Broker, vhost: str, channel: BlockingChannel
) -> None:
    declare(channel, "invoice", "order.*.cancelled")
    channel.queue_bind("invoice", "orders", "order.*.paid")
    append_snapshot(
        shop, {Kind.VHOST: [SnapshotObject("", "zz", {"queues": 0}), SnapshotObject("", vhost, {"queues": 1})]}
    )
    # With all vhosts selected, the page shows the largest. Blank fields trace nothing.
    untraced = topology(shop, "", exchange="", key="")
    assert "order.*.cancelled +1" in untraced.text
    assert "outed to" not in untraced.text
    assert untraced.links["zz"].endswith("vhost=zz")
    traced = topology(shop, vhost, exchange="orders", key="order.eu.paid").text
    assert "invoice via orders order.*.paid" in traced
    assert "order.*.cancelled" not in traced


def test_graph_is_available_as_json_and_mermaid(shop: Broker, vhost: str, channel: BlockingChannel) -> None:
    channel.exchange_declare("dlx", "fanout")
    declare(channel, "work", "order.#", dead_letter_exchange="dlx")
    declare(channel, "dead")
    channel.queue_bind("dead", "dlx")
    found = make_api_client(make_user("viewer", Role.VIEWER)).get(f"/brokers/{shop.pk}/topology?vhost={vhost}")
    messages = {one["name"]: one["letters"] for one in found["nodes"]}
    assert messages == {"orders": False, "work": False, "dlx": True, "dead": True}
    edges = {(one["source"], one["target"]): one["keys"] for one in found["edges"]}
    assert edges.keys() == {("orders", "work"), ("work", "dlx"), ("dlx", "dead")}
    assert edges["orders", "work"] == ["order.#"]
    mermaid = topology(shop, vhost, format="mermaid").text
    assert mermaid.startswith("flowchart")
    assert all(f'"{name}"' in mermaid for name in messages)


@all_cases(
    ("path", "query", "status", "detail"),
    [
        ("route", {"exchange": "nope"}, 404, "Exchange “nope” does not exist"),
        ("route", {"headers": "region=eu"}, 422, "JSON"),
        ("sources", {"queue": "nope"}, 404, "There is no queue nope"),
    ],
)
def test_api_explains_invalid_queries(
    shop: Broker, vhost: str, path: str, query: dict[str, str], status: int, detail: str
) -> None:
    address = f"/brokers/{shop.pk}/{path}?{urlencode({'vhost': vhost, **query})}"
    answer = make_api_client(make_user(None, Role.VIEWER)).call("GET", address)
    assert answer.status_code == status
    assert detail in read_html(answer)


def test_api_returns_503_if_the_broker_fails() -> None:
    with misbehaving_server(respond_with({"error": "Internal Server Error"}, 500)) as server:
        broker = make_broker("shop", management_url=server.url)
        answer = make_api_client(make_user("viewer", Role.VIEWER)).call(
            "GET", f"/brokers/{broker.pk}/topology?vhost=eu"
        )
    assert answer.status_code == 503
    assert f"127.0.0.1:{server.port}" in answer.json()["detail"]
