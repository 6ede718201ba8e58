"""Tests for the management API client against real brokers of each version."""

import json
import time
from collections.abc import Callable, Iterator

import pika
import pytest
import requests

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, ForbiddenError, NotFoundError, NoVhostPermissionsError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import Client, RequestStats
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Queue
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.gate

NAMES = [
    "plain",
    "a/b",
    "100%",
    "%2F",
    "<script>alert(1)</script>",
    "quote'\"back\\",
    "ünï😀",
    "with space ",
    "?x=1#y",
    "+",
]


@pytest.fixture
def management(broker: TestBroker) -> Iterator[Management]:
    """The API as the administrator."""
    with Management(Endpoint(broker.management, username=broker.username, password=broker.password)) as made:
        yield made


@pytest.fixture
def watching(broker: TestBroker, watcher: tuple[str, str]) -> Iterator[Management]:
    """The API as a monitoring user with access to `/` and the test's vhost."""
    with Management(Endpoint(broker.management, username=watcher[0], password=watcher[1])) as made:
        yield made


def test_every_response_is_decoded(
    broker: TestBroker, management: Management, vhost: str, amqp: pika.BlockingConnection
) -> None:
    channel = amqp.channel()
    channel.exchange_declare("topic", "topic", durable=True, arguments={"alternate-exchange": "amq.fanout"})
    for name in NAMES:
        channel.queue_declare(name, durable=True, arguments={"x-max-length": 9})
        channel.queue_bind(name, "topic", f"key.{name}", arguments={"x": 1})
        channel.exchange_declare(f"ex {name}", "fanout", durable=True)
    channel.basic_qos(prefetch_count=7)
    channel.basic_consume("plain", lambda *_: None, consumer_tag="tag")
    channel.basic_publish("", "a/b", b"x")
    broker.api("PUT", f"policies/{vhost}/p", {"pattern": "^a", "definition": {"max-length": 5}, "apply-to": "queues"})
    if broker.release >= (4, 0):
        broker.api("PUT", f"operator-policies/{vhost}/o", {"pattern": ".", "definition": {"expires": 10**7}})
    overview = management.fetch_overview()
    assert (overview.rabbitmq_version or "").startswith(broker.version)
    assert overview.node == broker.nodes[0]["name"]
    assert {"amqp", "http", "http/prometheus"} <= {one.protocol for one in overview.listeners or ()}
    assert overview.totals.queues is not None
    # A broker that has just started reports no node metrics until its first statistics interval.
    end = time.monotonic() + scale_timeout(60)
    while (node := next(one for one in management.list_nodes() if one.name == overview.node)).mem_used is None:
        assert time.monotonic() < end, node
        time.sleep(0.5)
    assert node.running is True
    assert None not in (node.mem_used, node.mem_limit, node.disk_free, node.fd_total, node.uptime, node.mem_alarm)
    assert "rabbitmq_management" in (node.enabled_plugins or ())
    assert "administrator" in management.whoami().tag_set
    assert {flag.state for flag in management.list_feature_flags()} <= {
        "enabled",
        "disabled",
        "unavailable",
        "state_changing",
    }
    assert vhost in {one.name for one in management.list_vhosts()}
    exchanges = {one.name: one for one in management.list_exchanges(vhost)}
    assert exchanges["topic"].declared_arguments == {"alternate-exchange": "amq.fanout"}
    assert exchanges[""].type == "direct"
    assert {one.name for one in management.list_exchanges()} >= exchanges.keys()
    queues = {one.name: one for one in management.list_queues(vhost)}
    assert queues.keys() == set(NAMES)
    assert queues["plain"].declared_arguments["x-max-length"] == 9
    assert queues["plain"].durable is True
    assert {one.name for one in management.list_queue_definitions(vhost)} == set(NAMES)
    assert [one.name for one in management.list_policies(vhost)] == ["p"]
    assert management.list_policies(vhost)[0].keys == {"max-length": 5}
    if broker.release >= (4, 0):
        assert [one.name for one in management.list_operator_policies(vhost)] == ["o"]
    bindings = management.list_bindings(vhost)
    assert {(one.destination, one.routing_key) for one in bindings if one.source == "topic"} == {
        (name, f"key.{name}") for name in NAMES
    }
    for name in NAMES:
        assert management.fetch_queue(vhost, name).name == name
        assert {one.source for one in management.list_queue_bindings(vhost, name)} == {"", "topic"}
        assert management.fetch_exchange(vhost, f"ex {name}").name == f"ex {name}"
    assert management.fetch_exchange(vhost, "").name == ""


def test_queue_response_includes_consumers_with_their_prefetch(
    management: Management, vhost: str, amqp: pika.BlockingConnection
) -> None:
    channel = amqp.channel()
    channel.queue_declare("q")
    channel.basic_qos(prefetch_count=7)
    channel.basic_consume("q", lambda *_: None, consumer_tag="tag")
    # The broker reports a consumer's statistics shortly after it starts consuming.
    end = time.monotonic() + scale_timeout(60)
    while not (found := management.fetch_queue(vhost, "q").consumer_details) or not found[0].channel.user:
        assert time.monotonic() < end, found
        amqp.process_data_events(0.1)
    (consumer,) = found
    assert (consumer.consumer_tag, consumer.prefetch_count, consumer.queue.name) == ("tag", 7, "q")
    assert consumer.ack_required is True
    assert consumer.channel.user == management.endpoint.username


def _declare_many(amqp: pika.BlockingConnection) -> set[str]:
    """Declare more queues than a page holds; return their names."""
    channel = amqp.channel()
    wanted = {f"q{number:04}" for number in range(520)}
    for name in wanted:
        channel.queue_declare(name, exclusive=True)
    return wanted


@pytest.mark.slow
@pytest.mark.parametrize("call", [Management.list_queues, Management.list_queue_definitions])
def test_large_queue_list_is_fetched_in_pages(
    call: Callable[..., list[Queue]],
    management: Management,
    vhost: str,
    amqp: pika.BlockingConnection,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    wanted = _declare_many(amqp)
    # The broker may start reporting message counts between calls, which nearly doubles the response.
    taken: list[RequestStats] = []
    whole = call(Management(management.endpoint, client=management.client, measured=taken.append), vhost)
    assert {one.name for one in whole} == wanted
    assert len(whole) == len(wanted)
    assert ["page=" in measure.what for measure in taken] == [False]
    monkeypatch.setattr("brokers.rabbitmq.management.client.PAGE_SIZE", 150)
    narrow = Client(management.endpoint, Limits(max_bytes=taken.pop().bytes * 2 // 3))
    found = call(Management(management.endpoint, client=narrow, measured=taken.append), vhost)
    assert {one.name for one in found} == wanted
    assert len(found) == len(wanted)
    assert [measure.what.partition("page=")[2][0] for measure in taken] == ["1", "2", "3", "4"]


def test_empty_vhost_returns_empty_lists(management: Management, vhost: str) -> None:
    assert management.list_queues(vhost) == []
    assert management.list_queue_definitions(vhost) == []
    assert management.list_policies(vhost) == []
    assert management.list_bindings(vhost) == []


def test_monitoring_user_can_read_what_it_needs(broker: TestBroker, watching: Management, vhost: str) -> None:
    assert watching.whoami().tag_set == {"monitoring"}
    assert watching.list_nodes()
    assert watching.fetch_overview().listeners
    assert watching.can_access_vhost(vhost)
    assert watching.can_access_vhost(f"{vhost}-just-deleted")
    assert watching.list_queues(vhost) == []
    if broker.release >= (4, 0):
        assert watching.list_feature_flags()
    else:
        with pytest.raises(ForbiddenError) as raised:
            watching.list_feature_flags()
        assert raised.value.missing_tag == "administrator"


def test_distinguishes_inaccessible_vhost_from_missing_vhost(broker: TestBroker, watching: Management) -> None:
    closed = broker.make_vhost("closed")
    try:
        assert closed in {one.name for one in watching.list_vhosts()}
        assert not watching.can_access_vhost(closed)
        for call in (watching.list_queues, watching.list_exchanges, watching.list_bindings, watching.list_policies):
            with pytest.raises(NoVhostPermissionsError) as raised:
                call(closed)
            assert raised.value.vhost == closed
            assert f"rabbitmqctl set_permissions -p {closed} " in raised.value.remedy
        with pytest.raises(NoVhostPermissionsError):
            watching.fetch_queue(closed, "q")
    finally:
        broker.delete_vhost(closed)
    with pytest.raises(NotFoundError) as gone:
        watching.list_queues(closed)
    assert "There is no vhost" in gone.value.detail


def test_not_found_error_names_the_object(management: Management, watching: Management, vhost: str) -> None:
    for api in (management, watching):
        with pytest.raises(NotFoundError) as raised:
            api.fetch_queue(vhost, "nowhere")
        assert f"There is no queue “nowhere” in vhost “{vhost}”" in raised.value.detail
        with pytest.raises(NotFoundError, match="There is no exchange"):
            api.fetch_exchange(vhost, "nowhere")


def test_forbidden_error_names_the_missing_tag(broker: TestBroker) -> None:
    name, password = broker.make_monitoring_user()
    try:
        broker.api("PUT", f"users/{name}", {"password": password, "tags": ""})
        with Management(Endpoint(broker.management, username=name, password=password)) as api:
            with pytest.raises(ForbiddenError) as raised:
                api.fetch_overview()
            assert raised.value.missing_tag == "monitoring"
            broker.api("PUT", f"users/{name}", {"password": password, "tags": "management"})
            assert api.whoami().tag_set == {"management"}
            with pytest.raises(ForbiddenError) as raised:
                api.list_nodes()
            assert raised.value.missing_tag == "monitoring"
    finally:
        broker.delete_user(name)


@pytest.mark.slow
def test_exchange_with_undefined_auto_delete_is_decoded(own_broker: OwnBroker) -> None:
    # On a broker that others use too, lists of exchanges did not answer for half a minute.
    broker = own_broker.start()
    vhost = broker.make_vhost()
    management = Management(Endpoint(broker.management, username=broker.username, password=broker.password))
    # What a file lacks stays undefined on 3.10 and 4.0, and is shown as that word.
    definitions = {"exchanges": [{"name": "imported", "type": "topic", "durable": True, "arguments": {}}]}
    done = requests.post(
        f"{broker.management}/api/definitions/{vhost}",
        auth=(broker.username, broker.password),
        data=json.dumps(definitions),
        headers={"Content-Type": "application/json"},
        timeout=scale_timeout(20),
    )
    assert done.status_code < 300
    (found,) = [one for one in management.list_exchanges(vhost) if one.name == "imported"]
    assert found.auto_delete in {None, False}
    assert found.durable is True
    assert management.fetch_exchange(vhost, "imported").type == "topic"


def test_each_call_records_its_size_and_duration(broker: TestBroker) -> None:
    taken: list[RequestStats] = []
    endpoint = Endpoint(broker.management, username=broker.username, password=broker.password)
    with Management(endpoint, measured=taken.append) as api:
        api.fetch_overview()
    (measure,) = taken
    assert measure.what == "/api/overview"
    assert measure.bytes >= measure.wire_bytes > 0
    assert measure.seconds > 0


def test_page_out_of_range_raises_a_specific_error(management: Management, vhost: str) -> None:
    answer = management.get(["queues", vhost], {"page": "7", "page_size": "100"})
    assert answer.status == 400
    assert response_errors.build_status_error(answer, management.endpoint).kind is ErrorKind.PAGE_OUT_OF_RANGE
