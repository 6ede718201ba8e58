"""Tests for polling a broker or proxy that starts to misbehave."""

import json
import ssl
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.polling import claims, poll
from brokers.polling.models import PollState
from brokers.polling.responses.families import PLAIN_NAMES
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import Poll, load_directory, load_latest_snapshot, register
from tests.support.builders import make_broker, make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.simulated.misbehaving import (
    Behaviour,
    MisbehavingServer,
    Request,
    ServerConnection,
    flood_with_length,
    misbehaving_server,
    respond_truncated,
    respond_with,
    route_by_path,
)
from tests.support.warren.pages import read_html
from tests.support.warren.polls import fetch_and_store

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

WHO = 'rabbitmq_identity_info{rabbitmq_node="a@127.0.0.1",rabbitmq_cluster="a",rabbitmq_cluster_permanent_id="x"} 1\n'
DEPTH = "".join(
    f'# TYPE rabbitmq_detailed_queue_{name} gauge\nrabbitmq_detailed_queue_{name}{{vhost="/",queue="orders"}} {value}\n'
    for name, value in (("messages_ready", 7), ("messages_unacked", 2), ("messages", 9))
)
BODY = "# TYPE rabbitmq_identity_info untyped\n" + WHO + DEPTH


@pytest.fixture
def prometheus() -> Iterator[tuple[MisbehavingServer, dict[str, Behaviour]]]:
    """A Prometheus endpoint that always reports its identity and handles other requests with `rest`."""
    held: dict[str, Behaviour] = {"rest": respond_with(BODY, content_type="text/plain")}

    def behave(talk: ServerConnection, request: Request) -> None:
        if "family=identity" in request.path:
            respond_with(BODY, content_type="text/plain")(talk, request)
        else:
            held["rest"](talk, request)

    with misbehaving_server(behave) as server:
        yield server, held


def build_management_routes(*ports: int, nodes: tuple[str, ...] = ("a@127.0.0.1",)) -> dict[str, Behaviour]:
    listeners = [
        {"node": f"{name}@127.0.0.1", "ip_address": "127.0.0.1", "port": port, "protocol": "http/prometheus"}
        for name, port in zip("abc", ports, strict=False)
    ]
    return {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5", "listeners": listeners}),
        "/api/nodes": respond_with([{"name": node, "running": True} for node in nodes]),
        "/api/feature-flags": respond_with([]),
    }


def fetch_collector_page() -> str:
    client = Client()
    client.force_login(make_user(None, Role.VIEWER))
    answer = client.get("/settings/brokers")
    assert answer.status_code == 200
    return read_html(answer)


def poll_once(row: Broker) -> poll.PollOutcome:
    claims.list_broker_ids_due_for_poll(0)
    PollState.objects.filter(broker=row).update(next_due_ms=0)
    claimed = claims.claim_poll(row.id, now_ms())
    assert claimed is not None
    return fetch_and_store(row.id, claimed.token)


@pytest.mark.slow
@pytest.mark.parametrize("value", ["+Inf", "-Inf", "NaN", "1e308", "-7", "1e-320"])
def test_impossible_values_do_not_break_pages(
    prometheus: tuple[MisbehavingServer, dict[str, Behaviour]], value: str
) -> None:
    node, held = prometheus
    strange = BODY.replace("} 7\n", f"}} {value}\n").replace("} 2\n", f"}} {value}\n")
    plain = "".join(f"{name} {value}\n" for name in sorted(PLAIN_NAMES))
    held["rest"] = respond_with(strange + plain, content_type="text/plain")
    with misbehaving_server(route_by_path(build_management_routes(node.port))) as api:
        row = make_broker("shop", management_url=api.url)
        for _ in range(4):
            assert poll_once(row) is poll.PollOutcome.STORED
    client = Client()
    client.force_login(make_user("mara", Role.ADMINISTRATOR))
    queue = "vhost=%2F&name=orders"
    for path in ("/", "/queues", f"/brokers/{row.pk}", f"/brokers/{row.pk}/queue?{queue}", "/settings/brokers"):
        assert client.get(path).status_code == 200, path
    for path in ("/metrics", f"/api/v1/brokers/{row.pk}", f"/api/v1/brokers/{row.pk}/queues"):
        answer = client.get(path)
        assert answer.status_code == 200, path
    json.loads(answer.content, parse_constant=pytest.fail)


@pytest.mark.parametrize(
    ("behaviour", "says"),
    [
        (respond_with(BODY.removesuffix("\n"), content_type="text/plain"), "was cut off"),
        (respond_truncated(BODY.encode(), 9999, Content_Type="text/plain"), "was cut off"),
        (flood_with_length(200 * 1024 * 1024), "The limit is"),
        (respond_with("<html><title>Login</title></html>", content_type="text/html"), "HTML page"),
        (respond_with({"metrics": 5}), "not a RabbitMQ"),
        (respond_with("who are you?", 401), "denied access to its Prometheus endpoint"),
    ],
    ids=["truncated", "cut off", "200 MB", "HTML", "JSON", "401"],
)
def test_invalid_response_is_reported_and_not_stored(
    prometheus: tuple[MisbehavingServer, dict[str, Behaviour]], behaviour: Behaviour, says: str
) -> None:
    node, held = prometheus
    with misbehaving_server(route_by_path(build_management_routes(node.port))) as api:
        row = make_broker("shop", management_url=api.url)
        assert poll_once(row) is poll.PollOutcome.STORED
        good = held["rest"]
        held["rest"] = behaviour
        for _ in range(2):
            assert poll_once(row) is poll.PollOutcome.FAILED
        assert says in PollState.objects.get(broker=row).error_detail
        assert Snapshot.objects.filter(broker_id=row.id).count() == 1
        assert says in fetch_collector_page().replace("&quot;", '"')
        held["rest"] = good
        assert poll_once(row) is poll.PollOutcome.STORED
        assert load_latest_snapshot(row).table(Kind.QUEUE).column("ready").tolist() == [7]
        assert says not in fetch_collector_page()


def test_changed_password_is_reported_until_restored(any_broker: TestBroker, vhost: str, tick: Poll) -> None:
    name = f"watch-{time.time_ns()}"

    def set_password(value: str) -> None:
        any_broker.api("PUT", f"users/{name}", {"password": value, "tags": "monitoring"})

    set_password("first")
    try:
        any_broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": "", "write": "", "read": ""})
        row = register(any_broker)
        watched = make_broker("watched", management_url=any_broker.management, username=name, password="first")
        assert (tick(row), tick(watched)) == (poll.PollOutcome.STORED, poll.PollOutcome.STORED)
        set_password("second")
        for _ in range(2):
            assert tick(watched) is poll.PollOutcome.FAILED
        state = PollState.objects.get(broker=watched)
        assert state.error_kind == "unauthorised"
        page = fetch_collector_page()
        assert name in page
        assert "first" not in state.error_detail + state.error_remedy
        assert tick(row) is poll.PollOutcome.STORED
        set_password("first")
        assert tick(watched) is poll.PollOutcome.STORED
    finally:
        any_broker.api("DELETE", f"users/{name}", expect=(404,))


def test_certificate_expiring_between_polls_is_reported(tmp_path: Path) -> None:
    authority = make_certificate("authority", authority=True)
    pairs = [make_certificate("broker", "127.0.0.1", signed_by=authority, days=days) for days in ((-9, 9), (-9, -1))]
    paths = {"/api/overview": respond_with({"rabbitmq_version": "4.0.5"}), "/api/queues": respond_with([])}
    row: Broker | None = None
    for number, pair in enumerate(pairs):
        folder = tmp_path / str(number)
        folder.mkdir()
        tls: ssl.SSLContext = make_server_context(folder, pair)
        with misbehaving_server(route_by_path(paths), tls=tls) as api:
            if row is None:
                row = make_broker("shop", management_url=api.url, ca_pem=authority.cert_pem)
                assert poll_once(row) is poll.PollOutcome.STORED
                continue
            Broker.objects.filter(id=row.id).update(management_url=api.url, revision=row.revision + 1)
            for _ in range(2):
                assert poll_once(row) is poll.PollOutcome.FAILED
    assert row is not None
    assert PollState.objects.get(broker=row).error_kind == "tls_expired"
    assert "expired" in fetch_collector_page()


def test_removed_node_does_not_delay_polls(
    prometheus: tuple[MisbehavingServer, dict[str, Behaviour]],
) -> None:
    """The node's URL stays cached until the next capability check."""
    node, _ = prometheus
    timed_out = threading.Event()
    there = {"/metrics/detailed": respond_with(BODY.replace("a@127", "b@127"), content_type="text/plain")}
    with misbehaving_server(route_by_path(there)) as other:
        paths = build_management_routes(node.port, other.port, nodes=("a@127.0.0.1", "b@127.0.0.1"))
        with misbehaving_server(route_by_path(paths)) as api:
            row = make_broker("shop", management_url=api.url)
            assert poll_once(row) is poll.PollOutcome.STORED
            assert len(load_latest_snapshot(row).table(Kind.NODE).slots) == 2
            paths["/api/nodes"] = build_management_routes(node.port)["/api/nodes"]
            there["/metrics/detailed"] = lambda connection, _: (connection.wait(), timed_out.set())
            assert poll_once(row) is poll.PollOutcome.STORED
            assert not timed_out.wait(0.2), "The poll waited for the removed node."
            assert load_latest_snapshot(row).complete
            slot = load_directory(row).get_object_id(Kind.NODE, "", "a@127.0.0.1")
            assert load_latest_snapshot(row).table(Kind.NODE).slots.tolist() == [slot]


def test_queue_names_with_special_characters_are_monitored(
    broker: TestBroker, vhost: str, tick: Poll, read: Poll
) -> None:
    """Names from metrics and from definitions map to the same object, which any database can store."""
    odd = [
        "a\x00b",
        "\x01",
        "a\tb",
        "\u2028\u202e",
        "é🐇",
        'a"b\\c}',
        'a{x="1"} 5',
        " a ",
        "a\\u0000b",
        '"} 7 #',
        "z" * 255,
    ]
    with broker.connect(vhost) as connection:
        for name in odd:
            connection.channel().queue_declare(name)
    row = register(broker)
    # Poll until the broker's statistics include the queues.
    wanted = {name.replace("\0", "\ufffd") for name in odd}
    for _ in range(60):
        assert tick(row) is poll.PollOutcome.STORED
        there = {
            name.name: slot for name, slot in load_directory(row).by_name[Kind.QUEUE].items() if name.vhost == vhost
        }
        if wanted <= there.keys():
            break
        time.sleep(0.2)
    assert there.keys() == wanted
    read(row)
    known = load_directory(row)
    assert {name.name: slot for name, slot in known.by_name[Kind.QUEUE].items() if name.vhost == vhost} == there
    assert all(b'"type":"classic"' in known.by_slot[Kind.QUEUE][slot].detail for slot in there.values())


def test_overlong_vhost_name_does_not_affect_other_vhosts(tick: Poll, read: Poll) -> None:
    """RabbitMQ accepts such names over HTTP, but PostgreSQL's columns and indexes don't."""
    names = ["/", "v" * 1020, "w" * 1021, "é" * 1000]
    queues = [{"name": "orders", "vhost": name, "messages_ready": 1, "messages_unacknowledged": 0} for name in names]
    queues.append({"name": "q" * 1600, "vhost": "v" * 1000, "messages_ready": 1, "messages_unacknowledged": 0})
    paths = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5"}),
        "/api/vhosts": respond_with([{"name": name} for name in names]),
        "/api/queues": respond_with(queues),
        "/api/exchanges": respond_with([{"name": "", "vhost": name} for name in names]),
    }
    with misbehaving_server(route_by_path(paths)) as api:
        row = make_broker("shop", management_url=api.url)
        assert tick(row) is poll.PollOutcome.STORED
        assert tick(row) is poll.PollOutcome.STORED
        assert read(row) is poll.PollOutcome.STORED
    known = load_directory(row).by_name
    assert {name.name[0] for name in known[Kind.VHOST]} == {"/", "v", "é"}
    assert {name.vhost[0] for name in known[Kind.QUEUE]} == {"/", "v", "é"}
    assert len(known[Kind.QUEUE]) == 3
    assert (
        "4 objects have names that are too long to store, and are not monitored."
        in PollState.objects.get(broker=row).definitions_error
    )


def test_poll_query_count_is_independent_of_queue_count(tick: Poll) -> None:
    counts = []
    for number in (10, 2000):
        queues: list[dict[str, Any]] = [
            {"name": f"q{index}", "vhost": f"v{index % 9}", "messages_ready": 1, "messages_unacknowledged": 0}
            for index in range(number)
        ]
        paths = {"/api/overview": respond_with({"rabbitmq_version": "4.0.5"}), "/api/queues": respond_with(queues)}
        with misbehaving_server(route_by_path({**paths, "/api/exchanges": respond_with([])})) as api:
            row = make_broker(management_url=api.url)
            for _ in range(3):
                assert tick(row) is poll.PollOutcome.STORED
            with CaptureQueriesContext(connection) as asked:
                assert poll_once(row) is poll.PollOutcome.STORED
        counts.append(len(asked))
    assert counts[0] == counts[1] <= 18
