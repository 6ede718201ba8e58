"""The queue page, its chart data and its live sections: permissions and escaping."""

import json
import re
import time
from html import unescape
from typing import Any
from urllib.parse import urlencode

import msgspec
import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext

from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.polling.models import PollState
from brokers.polling.responses import streams
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.models import Role, User
from dashboard.queues.queries import read_consumers_and_bindings
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.pages import read_html, strip_volatile_values

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
HOSTILE = "<script>alert('x')</script><b>\"%2F../\u202eabc\n😀</script>"
HOST = "rabbit.example"
DETAIL = QueueDetail(
    type="quorum", durable=True, state="running", node="rabbit@secret-node", members=("rabbit@secret-node",)
)
PARTS = ["queue", "queue/points", "queue/rest", "queue/asked", "queue/routing", "queue/settings", "queue/activity"]


@pytest.fixture(autouse=True)
def refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail the page's broker requests without using the network."""

    def refuse(_: Broker) -> None:
        raise BrokerError(HOST, f"Connection refused on {HOST}:9.", "Start the broker.")

    monkeypatch.setattr(read_consumers_and_bindings, "clients_of", refuse)


def now() -> int:
    return time.time_ns() // 1_000_000


def signed_in(user: User) -> Client:
    client = Client()
    client.force_login(user)
    return client


def polled(name: str = "shop", *queues: tuple[str, str], **figures: float) -> Broker:
    broker = make_broker(name, management_url=f"http://{HOST}:9", password="stored-secret")
    named = queues or (("mine", "orders"), ("theirs", "orders of theirs"))
    for number, moment in enumerate((now() - 10_000, now() - 300)):
        rows = [
            snapshot_queue(
                vhost,
                queue,
                detail=DETAIL,
                **{
                    "ready": 7,
                    "unacked": 2,
                    "consumers": 1,
                    "published": 100.0 * number,
                    "consumer_state": 1,
                    **figures,
                },
            )
            for vhost, queue in named
        ]
        vhosts = [
            SnapshotObject("", vhost, {"ready": 7.0, "published": 100.0 * number}, VhostDetail())
            for vhost in {one[0] for one in named}
        ]
        append_snapshot(broker, {Kind.QUEUE: rows, Kind.VHOST: vhosts}, whole={"ready": 7_654_321.0}, at_ms=moment)
    detect_problems(broker)
    return broker


def address(broker: Broker, vhost: str = "mine", name: str = "orders", part: str = "queue", **more: str) -> str:
    return f"/brokers/{broker.pk}/{part}?{urlencode({'vhost': vhost, 'name': name, **more})}"


def extract_chart_data(page: str, key: str) -> Any:
    found = re.search(rf'<script id="chart-{key}" type="application/json">(.*?)</script>', page, re.DOTALL)
    assert found
    return json.loads(found[1])


def test_only_operators_see_the_messages_link() -> None:
    shop = polled()
    link = address(shop, part="queue/messages").replace("&", "&amp;")
    assert link in read_html(signed_in(make_user("o", Role.OPERATOR)).get(address(shop)))
    assert link not in read_html(signed_in(make_user("v", Role.VIEWER)).get(address(shop)))


def test_actions_depend_on_role_and_queue_type() -> None:
    shop = polled("shop", ("mine", "orders"), ("mine", "events"))
    BrokerObject.objects.filter(broker=shop, name="events").update(
        detail=msgspec.json.encode(QueueDetail(type="stream"))
    )
    admin, viewer = signed_in(make_user("a", Role.ADMINISTRATOR)), signed_in(make_user("v", Role.VIEWER))

    def offered(client: Client, name: str) -> set[str]:
        return set(re.findall(r"operations/((?:queue|binding)\.\w+)", client.get(address(shop, name=name)).text))

    assert offered(admin, "orders") == {"binding.add", "queue.purge", "queue.delete"}
    assert offered(admin, "events") == {"binding.add", "queue.delete"}
    assert offered(viewer, "orders") == set()


def test_rare_actions_are_only_on_the_settings_tab() -> None:
    shop = polled("shop", ("mine", "orders"))
    admin, viewer = signed_in(make_user("a", Role.ADMINISTRATOR)), signed_in(make_user("v", Role.VIEWER))
    rare = ["Edit queue profile…", "Set pace…", "Dead-letter detection…", "Message protocol…"]

    def offered(client: Client, part: str) -> list[str]:
        html = client.get(address(shop, part=part)).text
        return [label for label in rare if label in html]

    assert offered(admin, "queue/settings") == rare
    assert offered(admin, "queue") == offered(viewer, "queue/settings") == []


def test_dead_letters_of_unrelated_queues_are_not_counted() -> None:
    shop = make_broker()
    source = QueueDetail(type="classic", arguments={"x-dead-letter-exchange": "dlx"})
    queues = [
        snapshot_queue("mine", "orders", detail=source, ready=0),
        snapshot_queue(
            "mine", "orders.dlq", detail=QueueDetail(type="classic", dead_letters_of=("orders",)), ready=412
        ),
        snapshot_queue("mine", "mail.dlq", detail=QueueDetail(type="classic", dead_letters_of=("mail",)), ready=5),
        snapshot_queue("theirs", "other.dlq", detail=QueueDetail(type="classic", dead_letters_of=("orders",)), ready=7),
    ]
    append_snapshot(shop, {Kind.QUEUE: queues})
    page = signed_in(make_user("v", Role.VIEWER)).get(address(shop)).text
    assert '.dead">412<' in page
    assert ">In orders.dlq<" in page


def test_first_screen_and_the_rest_add_up_to_the_refreshed_page() -> None:
    broker, client = polled(), signed_in(make_user("a", Role.VIEWER))
    page = read_html(client.get(address(broker, range="15m")))
    assert extract_chart_data(page, "waiting")["window"]["range"] == "15m"
    assert 'data-topic="queue"' in page
    assert "Keeping up" in page
    rest = read_html(client.get(unescape(re.search('data-deferred="(/[^"]+)"', page)[1])))
    assert extract_chart_data(rest, "lag")["window"]["range"] == "15m"
    whole = read_html(client.get(address(broker, range="15m"), headers={"Warren-Refresh": "1"}))
    charts = [re.findall(r'data-chart="(\w+)"', html) for html in (page, rest, whole)]
    assert charts == [["waiting"], ["lag", "flow", "failures"], ["waiting", "lag", "flow", "failures"]]
    assert ["Message outcomes" in html for html in (page, rest, whole)] == [False, True, True]
    assert "Based on " in whole


def test_first_chart_has_its_points_in_the_page() -> None:
    broker = polled()
    # Make the history a day old, because ranges are clipped to the stored history.
    Snapshot.objects.filter(pk=Snapshot.objects.earliest("id").pk).update(at_ms=now() - 86_400_000)
    client = signed_in(make_user("a", Role.VIEWER))
    page = read_html(client.get(address(broker, range="24h")))
    told = client.get(address(broker, part="queue/points", range="24h", chart="depth")).json()
    assert told["charts"]["waiting"]["values"]["ready"][-1] == 7
    assert list(told["charts"]) == ["waiting"]
    assert extract_chart_data(page, "waiting")["points"] == told["charts"]["waiting"]
    assert len(client.get(address(broker, part="queue/points")).json()["charts"]) == 4


def test_chart_shows_the_time_range_from_the_url() -> None:
    broker = polled()
    start, end = now() - 60_000, now() - 5_000
    page = read_html(
        signed_in(make_user("a", Role.VIEWER)).get(
            address(broker, chart="rates", **{"from": str(start), "to": str(end)})
        )
    )
    told = extract_chart_data(page, "flow")
    caption = "one point per poll, every 5 s"
    assert told["window"] == {"start": start, "end": end, "step": 1000, "range": "", "says": caption}
    assert "data-fixed" in page
    assert 'data-requested-chart="flow"' in page


@pytest.mark.slow
@pytest.mark.parametrize("part", PARTS)
def test_hidden_queue_looks_like_a_missing_queue(part: str) -> None:
    broker, other = polled(), polled("other")
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    assert client.get(address(broker, part=part)).status_code == 200
    hidden = client.get(address(broker, "theirs", "orders of theirs", part=part))
    absent = client.get(address(broker, "theirs", "orders if theirs", part=part))
    assert hidden.status_code == absent.status_code == 404
    renamed = read_html(hidden).replace("orders of", "orders if")
    assert strip_volatile_values(renamed) == strip_volatile_values(read_html(absent))
    assert client.get(address(other, part=part)).status_code == 404
    assert Client().get(address(broker, part=part)).status_code == 302


def test_404_page_suggests_only_visible_queues() -> None:
    broker = polled()
    missing = address(broker, "theirs", "orders of their")
    limited = signed_in(make_user("v", (Role.VIEWER, broker, "mine"))).get(missing)
    assert limited.status_code == 404
    assert "orders of theirs" not in read_html(limited)
    assert "vhost=mine&amp;name=orders" in read_html(limited)
    whole = signed_in(make_user("a", Role.VIEWER)).get(missing)
    assert whole.status_code == 404
    assert "orders of theirs" in read_html(whole)


@pytest.mark.usefixtures("without_problem_badge")
def test_query_count_does_not_reveal_hidden_queues() -> None:
    broker = polled()
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    client.get(address(broker))
    counts = []
    for name in ("orders of theirs", "nothing"):
        with CaptureQueriesContext(
            connection,
        ) as asked:
            client.get(address(broker, "theirs", name))
        counts.append(len(asked))
    assert counts[0] == counts[1]


def test_vhost_viewer_sees_no_nodes_hosts_or_credentials() -> None:
    broker = polled()
    PollState.objects.filter(broker=broker).update(
        failures=3, failing_since_ms=now(), error_detail=f"Connection refused on {HOST}:9.", error_remedy="Start it."
    )
    client = signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
    for part in PARTS:
        page = read_html(client.get(address(broker, part=part)))
        assert HOST not in page
        assert "secret-node" not in page
        assert "stored-secret" not in page
    whole = read_html(signed_in(make_user("a", Role.VIEWER)).get(address(broker)))
    assert f"Connection refused on {HOST}:9." in whole
    assert "Stale" in whole


def test_page_shows_stored_data_if_the_broker_is_unreachable() -> None:
    broker = polled()
    page = signed_in(make_user("a", Role.VIEWER)).get(address(broker, part="queue/asked"))
    assert page.status_code == 200
    assert "Consumers unknown." in read_html(page)
    assert "quorum, durable" in signed_in(make_user("b", Role.VIEWER)).get(address(broker, part="queue/settings")).text


def test_paused_broker_receives_no_requests() -> None:
    broker = polled()
    Broker.objects.filter(pk=broker.pk).update(paused=True)
    page = read_html(signed_in(make_user("a", Role.VIEWER)).get(address(broker, part="queue/asked")))
    assert "Polling is paused for shop." in page


@pytest.mark.parametrize("part", PARTS)
def test_page_escapes_special_characters_in_names(part: str) -> None:
    broker = polled("hostile", (HOSTILE, HOSTILE))
    answer = signed_in(make_user("a", Role.ADMINISTRATOR)).get(address(broker, HOSTILE, HOSTILE, part))
    assert answer.status_code == 200
    page = read_html(answer)
    assert "<script>alert" not in page
    assert '<b>"' not in page
    if part == "queue":
        told = extract_chart_data(page, "waiting")
        assert HOSTILE not in json.dumps(told["figure"])
        assert "hx-get" in page


def test_deleted_queue_keeps_its_history() -> None:
    broker = polled()
    gone = now() - 60_000
    BrokerObject.objects.filter(broker=broker, kind="queue", vhost="mine").update(gone_ms=gone)
    BrokerObject.objects.filter(broker=broker).update(revision=10_000)
    client = signed_in(make_user("a", Role.VIEWER))
    page = read_html(client.get(address(broker, range="15m")))
    assert ">Deleted<" in page
    assert "was deleted or expired at" in page
    assert 'data-chart="waiting"' in page
    points = signed_in(make_user(None, Role.VIEWER)).get(address(broker, part="queue/points")).json()
    assert 7 in points["charts"]["waiting"]["values"]["ready"]


def test_missing_queue_is_shown_as_deleted() -> None:
    broker = polled()
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("theirs", "orders of theirs", ready=1)]})
    client = signed_in(make_user("a", Role.VIEWER))
    assert ">Deleted<" not in read_html(client.get(address(broker)))
    BrokerObject.objects.filter(broker=broker, kind="queue", vhost="mine").update(detail=b"{}")
    assert ">Deleted<" in read_html(client.get(address(broker)))


def test_page_explains_how_to_grant_access_to_a_vhost() -> None:
    broker = make_broker("closed", username="watch")
    append_snapshot(
        broker,
        {
            Kind.QUEUE: [snapshot_queue("my vhost", "q")],
            Kind.VHOST: [SnapshotObject("", "my vhost", {}, VhostDetail(readable=False))],
        },
    )
    whole = read_html(signed_in(make_user("a", Role.VIEWER)).get(address(broker, "my vhost", "q")))
    assert "No access" in whole
    assert "rabbitmqctl set_permissions -p &#x27;my vhost&#x27; watch" in whole
    limited = read_html(signed_in(make_user("v", (Role.VIEWER, broker, "my*"))).get(address(broker, "my vhost", "q")))
    assert "rabbitmqctl" not in limited


@pytest.mark.parametrize(
    "query", ["", "?vhost=mine", "?name=orders", "?vhost=%00&name=%00", "?vhost=mine&name=orders&range=%00"]
)
def test_malformed_queries_cause_no_server_error(query: str) -> None:
    broker = polled()
    client = signed_in(make_user("a", Role.VIEWER))
    for part in PARTS:
        assert client.get(f"/brokers/{broker.pk}/{part}{query}").status_code in {200, 404}
    assert client.post(address(broker)).status_code == 405


def test_charts_include_only_visible_vhosts() -> None:
    broker = polled()
    whole = signed_in(make_user("a", Role.VIEWER)).get(f"/brokers/{broker.pk}/cluster/points?range=5m").json()
    assert whole["charts"]["waiting"]["values"]["ready"][-1] == 7_654_321
    assert "churn" in whole["charts"]
    limited = (
        signed_in(make_user("v", (Role.VIEWER, broker, "mine")))
        .get(f"/brokers/{broker.pk}/cluster/points?range=5m")
        .json()
    )
    assert limited["charts"]["waiting"]["values"]["ready"][-1] == 7
    assert "churn" not in limited["charts"]
    assert limited["charts"]["flow"]["values"]["confirm_rate"] == [None, None]
    assert "7654321" not in json.dumps(limited)
    nothing = (
        signed_in(make_user("n", (Role.VIEWER, broker, "none-such")))
        .get(f"/brokers/{broker.pk}/cluster/points?range=5m")
        .json()
    )
    assert nothing["charts"]["waiting"]["times"] == []


def test_cluster_page_embeds_broker_chart_data() -> None:
    broker = polled()
    page = read_html(signed_in(make_user("a", Role.VIEWER)).get(f"/brokers/{broker.pk}/cluster?range=5m"))
    assert extract_chart_data(page, "waiting")["points"]["values"]["ready"][-1] == 7_654_321


def test_stream_page_shows_consumer_groups_and_their_lag() -> None:
    broker = polled("shop", ("mine", "events"), ("mine", "orders"))
    one = BrokerObject.objects.get(broker=broker, kind=Kind.QUEUE.value, name="events")
    BrokerObject.objects.filter(pk=one.pk).update(detail=msgspec.json.encode(QueueDetail(type="stream")))
    client = signed_in(make_user("anna", (Role.VIEWER, broker, "mine")))
    readers = (
        streams.StreamReader("mine", "events", HOSTILE, "a -> b", 1, True, 1_040, 20, 12.0),
        streams.StreamReader("mine", "events", HOSTILE, "a -> c", 2, False, 10, 1_050, 3_700.0, at_least=True),
        streams.StreamReader("theirs", "events", "hidden group", "x -> y", 3, True, 10, 1, 1.0),
    )
    told = msgspec.json.encode(streams.StreamReaderSummary(now(), 3, readers))
    PollState.objects.filter(broker=broker).update(stream_readers=told)
    page = read_html(client.get(address(broker, name="events")))
    # A connection name reveals the client's address.
    assert "Consumer, subscription 1" in page
    assert "a -&gt; b" not in page
    whole = read_html(signed_in(make_user("zoe", (Role.VIEWER, broker))).get(address(broker, name="events")))
    assert "a -&gt; b, subscription 1" in whole
    assert "standby (single active consumer)" in page
    assert "1,040" in page
    assert "hidden group" not in page
    assert "<script>alert(" not in page
    # A group's lag is that of its active consumer. Standby consumers don't count.
    groups = re.findall(r"<b>([^<]*)</b></td><td class=\"num\"><b>([^<]*)</b>", page)
    assert groups == [("20", "12 s")]
    PollState.objects.filter(broker=broker).update(
        stream_readers=msgspec.json.encode(streams.StreamReaderSummary(why="It is off."))
    )
    assert "It is off." in read_html(client.get(address(broker, name="events")))
    assert "Stream protocol consumers" not in read_html(client.get(address(broker, name="orders")))


def test_legend_matches_the_tile_when_points_are_averages() -> None:
    broker = polled(time_lag=1)
    Snapshot.objects.filter(pk=Snapshot.objects.earliest("id").pk).update(at_ms=now() - 7 * 86_400_000)
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("mine", "orders", ready=7, time_lag=541)]})
    client = signed_in(make_user("a", Role.VIEWER))
    assert "9 min 1 s" in client.get(address(broker, range="7d")).text
    charts = client.get(address(broker, part="queue/points", range="7d")).json()["charts"]
    assert charts["lag"]["values"]["time_lag:latest"][-1] == 541
