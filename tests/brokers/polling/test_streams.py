"""Tests for the offset lag and time lag of stream protocol consumers."""

import json
import time

import msgspec
import pika
import pytest

from brokers.polling.models import PollState
from brokers.polling.responses import streams
from brokers.rabbitmq.management.decoding import decode_list
from brokers.rabbitmq.management.streams import StreamConsumer
from tests.brokers.polling.conftest import Poll, register
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, respond_with, route_by_path
from tests.support.traffic.stream_reader import stalled_stream


def make_consumers_body(**fields: object) -> bytes:
    consumer = {"queue": {"vhost": "/", "name": "events"}, "offset": 9, "offset_lag": 4, "subscription_id": 1}
    return json.dumps([consumer | fields]).encode()


def parse_reader(body: bytes, age: tuple[float, bool] | None = (12.34, False)) -> streams.StreamReader:
    found = streams.summarize_stream_consumers(
        decode_list(body, StreamConsumer), 1000, lambda asked: [age] * len(asked)
    )
    return streams.decode_stream_consumers(msgspec.json.encode(found)).filter_by_stream("/", "events")[0]


def test_stream_consumer_is_parsed() -> None:
    found = parse_reader(
        make_consumers_body(properties={"name": "billing"}, connection_details={"name": "a -> b"}, active=True)
    )
    assert (found.group, found.connection, found.active) == ("billing", "a -> b", True)
    assert (found.offset, found.behind, found.behind_s, found.at_least) == (9, 4, 12.3, False)


def test_lag_is_unknown_before_the_first_message() -> None:
    found = parse_reader(make_consumers_body(offset="first", offset_lag=0, properties=[], connection_details=[]))
    assert (found.offset, found.behind, found.behind_s, found.group, found.connection) == (None, None, None, "", "")


def test_lag_in_seconds_is_unknown_without_history() -> None:
    found = parse_reader(make_consumers_body(), age=None)
    assert (found.behind, found.behind_s) == (4, None)


def test_only_the_slowest_consumers_are_kept() -> None:
    consumers = [
        one
        for many in range(streams.KEPT + 5)
        for one in decode_list(make_consumers_body(offset_lag=many, subscription_id=many), StreamConsumer)
    ]
    found = streams.summarize_stream_consumers(consumers, 1000, lambda asked: [None] * len(asked))
    assert (found.many, len(found.readers)) == (streams.KEPT + 5, streams.KEPT)
    assert min(one.behind or 0 for one in found.readers) == 5


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(
    ("queues", "there"),
    [(respond_with([{"name": "a", "vhost": "/", "type": "classic"}]), False), (respond_with("", 500), None)],
)
def test_broker_may_have_streams_if_listing_queues_fails(
    queues: Behaviour, there: bool | None, read: Poll, tick: Poll
) -> None:
    paths = {"/api/overview": respond_with({"rabbitmq_version": "4.0.5"}), "/api/queues": queues}
    with misbehaving_server(route_by_path(paths)) as server:
        row = make_broker(management_url=server.url)
        tick(row)
        read(row)
        assert streams.decode_stream_consumers(PollState.objects.get(broker=row).stream_readers).streams is there
        tick(row)
    told = PollState.objects.get(broker=row).unknown["queue.stream_lag"]
    assert (told == "The broker has no streams.") is (there is False)


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("status", [404, 406])
def test_missing_stream_plugin_is_reported(status: int, read: Poll, tick: Poll) -> None:
    paths = {
        "/api/overview": respond_with({"rabbitmq_version": "3.10.8"}),
        "/api/queues": respond_with([{"name": "events", "vhost": "/", "type": "stream"}]),
        "/api/stream/consumers": respond_with("", status),
    }
    with misbehaving_server(route_by_path(paths)) as server:
        row = make_broker(management_url=server.url)
        tick(row)
        read(row)
    state = PollState.objects.get(broker=row)
    why = "the rabbitmq_stream_management plugin is not enabled"
    assert why in streams.decode_stream_consumers(state.stream_readers).why
    # A missing plugin is not an error.
    assert "stream consumers" not in state.definitions_error


@pytest.mark.django_db(transaction=True)
@pytest.mark.timeout(180)
@pytest.mark.slow
def test_lag_is_reported_for_a_stalled_consumer(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll, read: Poll
) -> None:
    row = register(broker)
    with stalled_stream(broker, vhost, "events", "billing") as stream:
        # The broker doesn't report AMQP consumers of a stream.
        channel = amqp.channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("events", lambda *_: None, arguments={"x-stream-offset": "first"})
        read(row)
        tick(row)
        began = time.time()
        stream.publish(60)
        ends = began + 90
        found: tuple[streams.StreamReader, ...] = ()
        while time.time() < ends:
            tick(row)
            read(row)
            known = streams.decode_stream_consumers(PollState.objects.get(broker=row).stream_readers)
            assert known.streams
            found = known.filter_by_stream(vhost, "events")
            if found and (found[0].behind or 0) >= 60 and (found[0].behind_s or 0) >= 12:
                break
            amqp.sleep(1)
        age = time.time() - began
    assert [(one.group, bool(one.connection)) for one in found] == [("billing", True)]
    assert 60 <= (found[0].behind or 0) <= 70
    assert found[0].behind_s is not None
    # Allow for one statistics interval and one poll on either side.
    assert 12 <= found[0].behind_s <= age + 12
