"""Tests that totals match the broker's own once traffic stops."""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pika
import pytest

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, Rule
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling import poll
from brokers.polling.fetching import prometheus_discovery
from brokers.polling.models import PollState
from brokers.polling.pacing.plan import CounterApi
from brokers.polling.snapshot.counters import decode_raw_counters
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_directory, load_latest_snapshot, register
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.waiting import scale_timeout

# Some tests start their own nodes.
pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(420)]

Figures = dict[str, tuple[float, float, float]]


def send_traffic(broker: TestBroker, vhost: str, kinds: dict[str, str]) -> Figures:
    """Declare queues, leave messages in them, and return each queue's ready, unacked and consumer counts."""
    connection = broker.connect(vhost)
    channel = connection.channel()
    channel.confirm_delivery()
    left: Figures = {}
    for number, (name, kind) in enumerate(kinds.items()):
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
        for _ in range(number + 3):
            channel.basic_publish("", name, b"x", mandatory=True)
        method, _, _ = _wait_for_message(channel, name)
        channel.basic_ack(method.delivery_tag)
        method, _, _ = _wait_for_message(channel, name)  # stays unacknowledged as long as the channel is open
        if kind == "quorum":  # which would count the fetching channel as a consumer
            channel.basic_ack(method.delivery_tag)
        left[name] = (number + 1, int(kind != "quorum"), 0)
    broker_connections.append(connection)
    return left


broker_connections: list[pika.BlockingConnection] = []


@pytest.fixture(autouse=True)
def _no_connection_left() -> Any:
    yield
    while broker_connections:
        connection = broker_connections.pop()
        with suppress(pika.exceptions.AMQPError):  # its vhost was deleted, or its node killed
            connection.close()


def _wait_for_message(channel: Any, queue: str) -> Any:
    end = time.monotonic() + scale_timeout(30)
    while True:
        found = channel.basic_get(queue)
        if found[0] is not None:
            return found
        assert time.monotonic() < end, f"Nothing came to {queue}."


def poll_until(row: Broker, tick: Poll, good: Callable[[Snapshot], bool]) -> Snapshot:
    """Poll until a snapshot satisfies `good` or 60 s pass, and return the last snapshot."""
    end = time.monotonic() + scale_timeout(60)
    while True:
        assert tick(row) == poll.PollOutcome.STORED, PollState.objects.get(broker=row).error_detail
        snapshot = load_latest_snapshot(row)
        if good(snapshot) or time.monotonic() > end:
            return snapshot
        time.sleep(0.5)


def get_queue_metrics(row: Broker, snapshot: Snapshot, vhost: str) -> Figures:
    slots = {name.name: slot for name, slot in load_directory(row).by_name[Kind.QUEUE].items() if name.vhost == vhost}
    table = snapshot.table(Kind.QUEUE)
    return {
        name: (table.value(slot, "ready"), table.value(slot, "unacked"), table.value(slot, "consumers"))
        for name, slot in slots.items()
    }


def get_vhost_metrics(row: Broker, snapshot: Snapshot, vhost: str, *names: str) -> list[float]:
    slot = load_directory(row).get_object_id(Kind.VHOST, "", vhost)
    assert slot is not None
    return [snapshot.table(Kind.VHOST).value(slot, name) for name in names]


def test_queue_and_vhost_totals_match_the_broker(broker: TestBroker, vhost: str, tick: Poll) -> None:
    row = register(broker)
    left = send_traffic(broker, vhost, {"a": "classic", "b": "quorum", "c": "classic"})
    snapshot = poll_until(row, tick, lambda frame: get_queue_metrics(row, frame, vhost) == left)
    assert get_queue_metrics(row, snapshot, vhost) == left
    assert get_vhost_metrics(row, snapshot, vhost, "queues", "ready", "unacked", "consumers") == [3, 6, 2, 0]
    end = time.monotonic() + scale_timeout(20)
    told: Figures = {}
    while told != left and time.monotonic() < end:
        told = {
            one["name"]: (one.get("messages_ready"), one.get("messages_unacknowledged"), one.get("consumers", 0))
            for one in broker.api("GET", f"queues/{vhost}")
        }
        time.sleep(0.2)
    assert told == left
    # Broker totals equal the sum over vhosts, whatever other tests do on this broker.
    vhosts = snapshot.table(Kind.VHOST)
    for name in ("queues", "ready", "unacked", "consumers"):
        assert snapshot.table(Kind.BROKER).value(0, name) == float(vhosts.column(name).sum())


def get_counter_source(row: Broker) -> str:
    baseline = decode_raw_counters(PollState.objects.get(broker=row).base_parts)
    return baseline.source if baseline else ""


def poll_until_prometheus_is_used(row: Broker, tick: Poll) -> None:
    """Poll until the counter baseline includes Prometheus, or fail.

    If discovery times out, Warren uses the management API for a minute, which is as long as `poll_until` waits. Totals
    restart at the switch, because the two APIs' counters aren't comparable.
    """

    def rediscover_and_poll(broker: Broker) -> poll.PollOutcome:
        PollState.objects.filter(broker=broker).update(capabilities_ms=0)
        return tick(broker)

    sources = {CounterApi.PROMETHEUS, CounterApi.MIXED}
    poll_until(row, rediscover_and_poll, lambda _: get_counter_source(row) in sources)
    assert get_counter_source(row) in sources, PollState.objects.get(broker=row).unknown


def test_vhost_counters_match_the_traffic(broker: TestBroker, vhost: str, tick: Poll) -> None:
    assert_vhost_counters_match_new_traffic(register(broker), broker, vhost, tick)


def test_vhost_counters_match_after_prometheus_is_found_late(
    broker: TestBroker, vhost: str, tick: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    row = register(broker)
    timeout = UnreachableError(ErrorKind.CONNECT_TIMEOUT, "The connection timed out.", "")
    with monkeypatch.context() as patch:
        patch.setattr(prometheus_discovery, "identify_nodes", lambda _client, urls, *_: dict.fromkeys(urls, timeout))
        poll_until(row, tick, lambda _: bool(get_counter_source(row)))
    assert get_counter_source(row) == CounterApi.MANAGEMENT

    assert_vhost_counters_match_new_traffic(row, broker, vhost, tick)


def assert_vhost_counters_match_new_traffic(row: Broker, broker: TestBroker, vhost: str, tick: Poll) -> None:
    if any("prometheus" in listener["protocol"] for listener in broker.api("GET", "overview")["listeners"]):
        poll_until_prometheus_is_used(row, tick)
    else:
        tick(row)
    source = get_counter_source(row)
    send_traffic(broker, vhost, {"a": "classic", "b": "quorum"})
    counted = ("published", "delivered", "acknowledged")

    def get_counters(frame: Snapshot) -> list[float]:
        return get_vhost_metrics(row, frame, vhost, *counted)

    snapshot = poll_until(row, tick, lambda frame: get_counters(frame) == [7, 4, 3])
    assert get_counters(snapshot) == [7, 4, 3], f"Counter source: {source}, then {get_counter_source(row)}"


def test_totals_match_when_prometheus_is_unreachable(broker: TestBroker, vhost: str, tick: Poll) -> None:
    row = register(broker, prometheus=("http://127.0.0.1:9",))
    left = send_traffic(broker, vhost, {"a": "classic", "b": "quorum", "c": "classic"})
    snapshot = poll_until(row, tick, lambda frame: get_queue_metrics(row, frame, vhost) == left)
    assert get_queue_metrics(row, snapshot, vhost) == left
    assert get_vhost_metrics(row, snapshot, vhost, "queues", "ready", "unacked", "consumers") == [3, 6, 2, 0]
    state = PollState.objects.get(broker=row)
    assert "127.0.0.1:9" in state.unknown["broker.dead_lettered"]
    assert math.isnan(snapshot.table(Kind.BROKER).value(0, "dead_lettered"))


def test_totals_match_without_the_prometheus_plugin(local_cluster: LocalCluster, tick: Poll) -> None:
    broker = local_cluster.start(1, prometheus=False)
    vhost = broker.make_vhost()
    row = register(broker)
    left = send_traffic(broker, vhost, {"a": "classic", "b": "quorum", "c": "classic"})

    snapshot = poll_until(row, tick, lambda frame: get_queue_metrics(row, frame, vhost) == left)

    assert get_queue_metrics(row, snapshot, vhost) == left
    assert get_vhost_metrics(row, snapshot, vhost, "queues", "ready", "unacked", "consumers") == [3, 6, 2, 0]
    total = snapshot.table(Kind.BROKER)
    assert [total.value(0, name) for name in ("queues", "ready", "unacked")] == [3, 6, 2]
    assert list_queues_with_ctl(local_cluster, vhost) == left
    unknown = PollState.objects.get(broker=row).unknown
    assert "no Prometheus endpoint" in unknown["broker.dead_lettered"]
    assert math.isnan(total.value(0, "dead_lettered"))
    counted = ("published", "delivered", "acknowledged")
    snapshot = poll_until(row, tick, lambda frame: get_vhost_metrics(row, frame, vhost, *counted) == [12, 6, 4])
    assert get_vhost_metrics(row, snapshot, vhost, *counted) == [12, 6, 4]


def test_cluster_totals_include_queues_on_all_nodes(
    local_cluster: LocalCluster, tick: Poll, read: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    broker = local_cluster.start(3)
    vhost = broker.make_vhost()
    row = register(broker)
    left: Figures = {}
    for number, node in enumerate(local_cluster.nodes):
        here = TestBroker(broker.version, node.amqp, node.management, "", node.username, node.password)
        names = {f"q{number}{message}": kind for message, kind in (("a", "classic"), ("b", "quorum"), ("c", "classic"))}
        left |= send_traffic(here, vhost, names)

    snapshot = poll_until(row, tick, lambda frame: get_queue_metrics(row, frame, vhost) == left)

    assert get_queue_metrics(row, snapshot, vhost) == left
    assert list_queues_with_ctl(local_cluster, vhost) == left
    ready, unacked = (sum(figures[at] for figures in left.values()) for at in (0, 1))
    assert get_vhost_metrics(row, snapshot, vhost, "queues", "ready", "unacked") == [9, ready, unacked]
    total = snapshot.table(Kind.BROKER)
    assert [total.value(0, name) for name in ("queues", "ready", "unacked", "nodes_running")] == [9, ready, unacked, 3]
    assert total.value(0, "connections") == 3
    nodes = snapshot.table(Kind.NODE)
    # Each node leads its own: every queue is counted once.
    assert sorted(nodes.column("leaders").tolist()) == [3, 3, 3]
    assert nodes.column("running").tolist() == [1, 1, 1]

    read(row)
    rules = [
        Rule.objects.create(name=kind, kind=kind, measure="ready", above=ready - 1, changed_ms=0)
        for kind in (Kind.VHOST.value, Kind.BROKER.value)
    ]
    tick(row)
    evaluate_rules(row.pk)
    firing = list(Alert.objects.filter(rule__in=rules, ended_ms=None).values_list("pk", flat=True))
    assert len(firing) == 2
    # One known value below the threshold would now resolve an alert.
    monkeypatch.setattr("brokers.alerts.evaluation.condition.SETTLES_MS", 0)

    local_cluster.kill(3)
    lost = local_cluster.nodes[2].node

    def is_node_down(frame: Snapshot) -> bool:
        slot = load_directory(row).get_object_id(Kind.NODE, "", lost)
        return slot is not None and frame.table(Kind.NODE).value(slot, "running") == 0

    snapshot = poll_until(row, tick, is_node_down)
    assert is_node_down(snapshot)
    assert snapshot.table(Kind.BROKER).value(0, "nodes_running") == 2
    # The node's classic queues still exist, but their depth is unknown, not zero.
    figures = get_queue_metrics(row, snapshot, vhost)
    assert math.isnan(figures["q2a"][0])
    assert figures["q0a"] == left["q0a"]
    read(row)
    tick(row)
    snapshot = load_latest_snapshot(row)
    assert all(math.isnan(total) for total in get_vhost_metrics(row, snapshot, vhost, "ready", "unacked"))
    assert math.isnan(snapshot.table(Kind.BROKER).value(0, "ready"))
    assert f"unavailable while {lost} is down." in PollState.objects.get(broker=row).unknown["vhost.ready"]
    evaluate_rules(row.pk)
    assert Alert.objects.filter(pk__in=firing, ended_ms=None).count() == 2


def test_each_nodes_queues_are_counted_once(broker: TestBroker, vhost: str, tick: Poll) -> None:
    row = register(broker)
    left: Figures = {}
    nodes = [node["amqp"] for node in broker.nodes] or [broker.amqp]
    for number, address in enumerate(nodes):
        here = replace(broker, amqp=address)
        left |= send_traffic(here, vhost, {f"q{number}{kind}": kind for kind in ("classic", "quorum")})

    snapshot = poll_until(row, tick, lambda frame: get_queue_metrics(row, frame, vhost) == left)

    assert get_queue_metrics(row, snapshot, vhost) == left
    ready, unacked = (sum(figures[at] for figures in left.values()) for at in (0, 1))
    assert get_vhost_metrics(row, snapshot, vhost, "queues", "ready", "unacked") == [len(left), ready, unacked]
    # Each classic queue stands on the node that it was declared through.
    leaders = snapshot.table(Kind.NODE).column("leaders")
    assert len(leaders) == len(nodes)
    assert (leaders >= 1).all()


def list_queues_with_ctl(cluster: LocalCluster, vhost: str) -> Figures:
    """Return what rabbitmqctl list_queues says."""
    columns = ("name", "messages_ready", "messages_unacknowledged", "consumers")
    printed = cluster.ctl("list_queues", "--vhost", vhost, "--no-table-headers", *columns)
    rows = [line.split("\t") for line in printed.splitlines() if line.strip()]
    return {name: (float(ready), float(unacked), float(consumers)) for name, ready, unacked, consumers in rows}
