"""Tests for Warren's AMQP client against real brokers."""

import time
from dataclasses import replace

import pytest

from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.errors import TooLargeError
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.frames import HEADER_OVERHEAD
from brokers.rabbitmq.amqp.properties import NONE, Properties, encode_properties
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.errors import NotFoundError, UnauthorizedError
from tests.support.messages.peeks import build_amqp_address
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.gate


def wait_for_confirms(connection, channel, publishes: int) -> None:
    """Wait until the given number of publishes are confirmed."""
    end = time.monotonic() + scale_timeout(20)
    while (not channel.confirms or channel.confirms[-1].tag < publishes) and time.monotonic() < end:
        wait_for_io([connection], 0.2)


def test_multi_frame_message_round_trips(broker, vhost):
    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.enable_confirms()
        channel.declare_queue(b"q")
        body = bytes(range(256)) * 4096
        channel.publish(b"", b"q", NONE, body)
        channel.publish(b"", b"q", NONE, b"")
        wait_for_confirms(connection, channel, 2)
        first, second = channel.get(b"q"), channel.get(b"q")
        assert first is not None
        assert (first.body, first.properties, first.redelivered) == (body, NONE, False)
        assert second is not None
        assert second.body == b""
        channel.requeue(second.tag, multiple=True)
        again = channel.get(b"q")
        assert again is not None
        assert (again.body, again.redelivered) == (body, True)


def test_returned_message_is_reported_before_it_is_confirmed(broker, vhost):
    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.enable_confirms()
        tag = channel.publish(b"", b"nowhere", NONE, b"x" * 200_000)
        wait_for_confirms(connection, channel, tag)
        assert [one.reason for one in channel.returned] == ["NO_ROUTE"]
        assert len(channel.returned[0].body) == 200_000
        assert channel.confirms[0].ok


def test_oversized_headers_are_rejected_without_closing_the_channel(broker, vhost):
    def headers(size: int) -> bytes:
        return encode_properties(Properties(headers=((b"trace", Field("S", b"x" * size)),)))

    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.enable_confirms()
        channel.declare_queue(b"q")
        most = connection.frame_max - HEADER_OVERHEAD - len(headers(0))
        assert channel.can_publish(headers(most))
        assert not channel.can_publish(headers(most + 1))
        channel.publish(b"", b"q", headers(most), b"largest")
        with pytest.raises(TooLargeError, match="at most 128 KiB"):
            channel.publish(b"", b"q", headers(most + 1), b"too large")
        wait_for_confirms(connection, channel, channel.publish(b"", b"q", NONE, b"next"))
        assert channel.fetch_queue_counts(b"q") == (2, 0)


def test_deliveries_are_limited_by_prefetch(broker, vhost):
    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.enable_confirms()
        channel.declare_queue(b"q")
        for number in range(50):
            channel.publish(b"", b"q", NONE, str(number).encode())
        wait_for_confirms(connection, channel, 50)
        channel.set_prefetch(20)
        consumer = channel.consume(b"q")
        end = time.monotonic() + scale_timeout(10)
        while len(channel.deliveries) < 20 and time.monotonic() < end:
            wait_for_io([connection], 0.2)
        channel.cancel_consumer(consumer)
        assert [one.body for one in channel.deliveries] == [str(number).encode() for number in range(20)]


def test_broker_refusals_raise_readable_errors(broker, vhost):
    with pytest.raises(UnauthorizedError, match="refused the AMQP login"):
        connect(replace(build_amqp_address(broker, vhost), password="wrong"), "test")
    with pytest.raises(NotFoundError, match="can't open vhost “nowhere”"):
        connect(build_amqp_address(broker, "nowhere"), "test")
    with connect(build_amqp_address(broker, vhost), "test") as connection:
        channel = connection.channel()
        with pytest.raises(NotFoundError, match="no queue 'gone'"):
            channel.fetch_queue_counts(b"gone")
        assert connection.channel().declare_queue(b"other") is None
