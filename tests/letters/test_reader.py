"""Which messages a reader has the broker forget."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.look import wait_for_return
from brokers.messages.reader import ConsumerChannel, Reader
from brokers.rabbitmq.amqp.connection import connect
from tests.support.looking import address_of, fill, text


@given(st.permutations(range(1, 8)), st.integers(0, 7), st.integers(1, 3))
def test_it_acknowledges_no_message_that_is_kept(tags, count, at_once):
    gone = set()

    def ack(tag, *, multiple=False):
        gone.update(range(1, tag + 1) if multiple else [tag])

    reader, consumer = (
        Reader(None, b"dead", 0),
        ConsumerChannel(SimpleNamespace(ack=ack, ack_each=gone.update), 1000, 7, None),
    )
    for first in range(0, count, at_once):
        reader.done(consumer, tags[first : min(count, first + at_once)])
        assert gone == set(tags[: min(count, first + at_once)])


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_no_acknowledged_message_comes_back_where_others_are_returned(broker, vhost, queue_type):
    """A quorum queue forgets single acknowledgements of a channel that closes at once, now and then."""
    bodies = [b"%d" % number for number in range(500)]
    for turn in range(5):
        queue = b"q%d" % turn
        with connect(address_of(broker, vhost), "Warren tests") as connection:
            fill(connection, queue.decode(), bodies, ((b"x-queue-type", text(queue_type)),))
            reader = Reader(connection, queue, len(bodies))
            while not reader.exhausted:
                came = reader.read()
                if came is None:
                    connection.pump(0.02)
                    continue
                consumer, letters = came
                reader.hold(consumer, [one.tag for one in letters if one.tag % 45 == 7])
                reader.done(consumer, [one.tag for one in letters if one.tag % 45 != 7])
            kept = reader.holding
            reader.give_back()
        with connect(address_of(broker, vhost), "Warren tests") as connection:
            wait_for_return(connection, queue.decode(), kept)
            assert connection.channel().count(queue)[0] == kept


def test_a_parked_consumer_stays_subscribed_and_receives_nothing_more(broker, vhost):
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dead", [b"%d" % number for number in range(300)], ((b"x-queue-type", text("quorum")),))
        reader, tags = Reader(connection, b"dead", 200, parks=True), []
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                connection.pump(0.02)
            else:
                consumer = came[0]
                tags += [message.tag for message in came[1]]
        reader.hold(consumer, tags[:80])
        for batch in (tags[80:140], tags[140:]):
            reader.done(consumer, batch)
            assert (consumer.parked is not None, consumer.due) == (True, [])
        assert connection.channel().count(b"dead") == (100, 1)
        assert reader.holding == 80
        reader.give_back()
        wait_for_return(connection, "dead", 180)
        assert connection.channel().count(b"dead") == (180, 0)
