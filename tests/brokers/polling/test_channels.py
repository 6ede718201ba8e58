"""Tests for deriving prefetch limits and publisher confirms from consumers and channels."""

import math
import time
from contextlib import closing

import msgspec
import pytest
import requests
from pika import spec

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.responses import channels
from brokers.polling.responses.channels import KEPT, Publishers, sum_prefetch_by_queue, summarize_publishers
from brokers.rabbitmq.management.channels import ChannelInfo, ChannelStats, ConnectionRef, Rate
from brokers.rabbitmq.management.structs import Consumer, QueueRef
from brokers.registry.slots import ObjectName
from tests.brokers.polling.conftest import Poll, load_detail, load_directory, load_latest_snapshot, register
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.traffic.wire import RawAmqpClient
from tests.support.waiting import scale_timeout

FIGURES = {"prefetch", "capacity", "message_bytes", "memory", "unconfirmed"}


def make_consumer(limit: int | None, *, queue: str = "q", acks: bool = True, status: str = "up") -> Consumer:
    return Consumer(
        queue=QueueRef(vhost="/", name=queue), prefetch_count=limit, ack_required=acks, activity_status=status
    )


def make_channel(
    number: int, *, confirm: bool, published: int | None, waiting: int = 0, rate: float = 0.0
) -> ChannelInfo:
    return ChannelInfo(
        name=f"here ({number})",
        vhost="/",
        user="guest",
        confirm=confirm,
        transactional=False,
        messages_unconfirmed=waiting,
        connection_details=ConnectionRef(name="here"),
        message_stats=ChannelStats(publish=published, publish_details=Rate(rate=rate)),
    )


def test_prefetch_is_summed_per_queue() -> None:
    told = [make_consumer(10), make_consumer(5), make_consumer(3, queue="other")]
    assert sum_prefetch_by_queue(told) == {ObjectName("/", "q"): (15, 2), ObjectName("/", "other"): (3, 1)}


@pytest.mark.parametrize("other", [make_consumer(0), make_consumer(None), make_consumer(5, acks=False)])
def test_one_unlimited_consumer_makes_the_prefetch_unlimited(other: Consumer) -> None:
    for told in ([make_consumer(10), other], [other, make_consumer(10)]):
        assert sum_prefetch_by_queue(told) == {ObjectName("/", "q"): (None, 2)}


def test_standby_consumer_is_excluded_from_the_prefetch_total() -> None:
    assert sum_prefetch_by_queue([make_consumer(10), make_consumer(7, status="waiting")]) == {
        ObjectName("/", "q"): (10, 2)
    }


def test_channels_are_ranked_by_unconfirmed_messages() -> None:
    told = [make_channel(number, confirm=True, published=9, waiting=number) for number in range(30)]
    found = summarize_publishers(told, 1000)
    assert [one.unconfirmed for one in found.waiting] == list(range(29, 29 - KEPT, -1))
    assert (found.at_ms, found.channels, found.without_confirms_count) == (1000, 30, 0)
    assert (found.waiting[0].channel, found.waiting[0].connection) == ("here (29)", "here")


def test_publishers_without_confirms_are_listed() -> None:
    told = [
        make_channel(1, confirm=False, published=100, rate=1.0),
        make_channel(2, confirm=False, published=5, rate=8.0),
        make_channel(3, confirm=False, published=None),
        make_channel(4, confirm=True, published=7),
        ChannelInfo(name="tx", confirm=False, transactional=True, message_stats=ChannelStats(publish=3)),
        ChannelInfo(name="new", message_stats=[]),
    ]
    found = summarize_publishers(told, 1000)
    assert [one.channel for one in found.without_confirms] == ["here (2)", "here (1)"]
    assert found.without_confirms_count == 2


def test_publishers_can_be_encoded_and_decoded() -> None:
    found = summarize_publishers([make_channel(1, confirm=False, published=3)], 5)
    assert channels.decode_publishers(msgspec.json.encode(found)) == found
    assert channels.decode_publishers(b"") == channels.decode_publishers(b"broken") == Publishers()
    assert summarize_publishers(None, 5, "Too many.") == Publishers(why="Too many.")


@pytest.mark.slow
def test_new_channel_with_confirms_is_not_listed_without_them(broker: TestBroker, vhost: str) -> None:
    url = f"{broker.management}/api/vhosts/{vhost}/channels"
    with closing(RawAmqpClient(broker.amqp, vhost)) as wire:
        end, number, seen = time.monotonic() + scale_timeout(60), 0, 0
        # The broker copies its statistics every five seconds, so some channels are always newer than that.
        while time.monotonic() < end and seen < 20:
            number += 1
            wire.open(number, confirms=True)
            wire.publish(number, "amq.fanout", "")
            wire.wait(number, spec.Basic.Ack)
            response = requests.get(url, auth=(broker.username, broker.password), timeout=30)
            listed = msgspec.json.decode(response.content, type=list[ChannelInfo])
            assert summarize_publishers(listed, 1000).without_confirms == ()
            seen = sum(bool(one.stats.publish) for one in listed)
            time.sleep(0.5)
    assert seen >= 20


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_real_broker_reports_prefetch_and_missing_confirms(
    broker: TestBroker, vhost: str, read: Poll, tick: Poll
) -> None:
    row = register(broker)
    wire = RawAmqpClient(broker.amqp, vhost)
    wire.open(1)
    wire.call_method(1, spec.Queue.Declare(0, "held"), spec.Queue.DeclareOk)
    for _ in range(5):
        wire.publish(1, "", "held")
    for number, limit in ((2, 7), (3, 4)):
        wire.open(number)
        wire.call_method(number, spec.Basic.Qos(0, limit), spec.Basic.QosOk)
        wire.call_method(number, spec.Basic.Consume(0, "held", f"c{number}"), spec.Basic.ConsumeOk)
    end = time.monotonic() + scale_timeout(60)
    bare: list[channels.Publisher] = []
    held: int | None = None
    # Channel and consumer statistics are each emitted every five seconds, independently.
    while time.monotonic() < end and not (bare and held == 11):
        read(row)
        held = load_detail(row, Kind.QUEUE, vhost, "held").prefetch
        found = channels.decode_publishers(PollState.objects.get(broker=row).publishers)
        bare = [one for one in found.without_confirms if one.vhost == vhost]
        time.sleep(0.5)
    assert [(one.published, one.user) for one in bare] == [(5, broker.username)]
    assert bare[0].channel.startswith(bare[0].connection)
    assert held == 11
    told: dict[str, float] = {}
    end = time.monotonic() + scale_timeout(60)
    # Not every poll fetches all these metrics, and the queue emits its statistics independently too.
    while time.monotonic() < end and not (told.keys() >= FIGURES and told["message_bytes"] == 5):
        tick(row)
        snapshot = load_latest_snapshot(row)
        slot = load_directory(row).get_object_id(Kind.QUEUE, vhost, "held")
        values = {name: snapshot.table(Kind.QUEUE).value(slot or 0, name) for name in FIGURES - {"unconfirmed"}}
        values["unconfirmed"] = snapshot.table(Kind.BROKER).value(0, "unconfirmed")
        told |= {name: value for name, value in values.items() if not math.isnan(value)}
        time.sleep(0.5)
    wire.close()
    assert told.keys() >= FIGURES
    assert (told["prefetch"], told["message_bytes"]) == (11, 5)
    assert told["memory"] > 0
    assert 0 <= told["capacity"] <= 1
    assert told["unconfirmed"] >= 0
