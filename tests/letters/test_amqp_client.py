"""Our AMQP client against real brokers: messages go through byte for byte, and refusals come as sentences."""

import time
from dataclasses import replace

import pytest

from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.errors import TooLargeError
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.frames import header_frame_size
from brokers.rabbitmq.amqp.properties import NONE, Properties, encode
from brokers.rabbitmq.amqp.wire import wait
from brokers.rabbitmq.errors import NotFoundError, UnauthorisedError
from tests.support.looking import address_of


def settle(connection, channel, publishes: int) -> None:
    """Wait until so many publishes are confirmed."""
    end = time.monotonic() + 20
    while (not channel.confirms or channel.confirms[-1].tag < publishes) and time.monotonic() < end:
        wait([connection], 0.2)


def test_it_carries_a_message_of_many_frames(broker, vhost):
    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.confirm()
        channel.declare(b"q")
        body = bytes(range(256)) * 4096
        channel.publish(b"", b"q", NONE, body)
        channel.publish(b"", b"q", NONE, b"")
        settle(connection, channel, 2)
        first, second = channel.get(b"q"), channel.get(b"q")
        assert first is not None
        assert (first.body, first.properties, first.redelivered) == (body, NONE, False)
        assert second is not None
        assert second.body == b""
        channel.give_back(second.tag, multiple=True)
        again = channel.get(b"q")
        assert again is not None
        assert (again.body, again.redelivered) == (body, True)


def test_it_tells_a_returned_message_before_its_confirm(broker, vhost):
    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.confirm()
        tag = channel.publish(b"", b"nowhere", NONE, b"x" * 200_000)
        settle(connection, channel, tag)
        assert [one.reason for one in channel.returned] == ["NO_ROUTE"]
        assert len(channel.returned[0].body) == 200_000
        assert channel.confirms[0].ok


def test_a_message_with_too_large_headers_is_not_sent_and_harms_no_other(broker, vhost):
    def headers(size: int) -> bytes:
        return encode(Properties(headers=((b"trace", Field("S", b"x" * size)),)))

    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.confirm()
        channel.declare(b"q")
        most = connection.frame_max - header_frame_size(headers(0))
        assert channel.fits(headers(most))
        assert not channel.fits(headers(most + 1))
        channel.publish(b"", b"q", headers(most), b"largest")
        with pytest.raises(TooLargeError, match="at most 128 KiB"):
            channel.publish(b"", b"q", headers(most + 1), b"too large")
        settle(connection, channel, channel.publish(b"", b"q", NONE, b"next"))
        assert channel.count(b"q") == (2, 0)


def test_it_takes_no_more_than_the_prefetch(broker, vhost):
    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        channel.confirm()
        channel.declare(b"q")
        for number in range(50):
            channel.publish(b"", b"q", NONE, str(number).encode())
        settle(connection, channel, 50)
        channel.prefetch(20)
        consumer = channel.consume(b"q")
        end = time.monotonic() + 10
        while len(channel.deliveries) < 20 and time.monotonic() < end:
            wait([connection], 0.2)
        channel.cancel(consumer)
        assert [one.body for one in channel.deliveries] == [str(number).encode() for number in range(20)]


def test_a_refusal_is_a_sentence(broker, vhost):
    with pytest.raises(UnauthorisedError, match="refused the AMQP login"):
        connect(replace(address_of(broker, vhost), password="wrong"), "test")
    with pytest.raises(NotFoundError, match="can't open vhost “nowhere”"):
        connect(address_of(broker, "nowhere"), "test")
    with connect(address_of(broker, vhost), "test") as connection:
        channel = connection.channel()
        with pytest.raises(NotFoundError, match="no queue 'gone'"):
            channel.count(b"gone")
        assert connection.channel().declare(b"other") is None
