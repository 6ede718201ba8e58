"""Tests for which messages a reader acknowledges, and how it holds the others."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.reading.consuming import consumer_channel
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.memory_budget import MemoryBudget, MemoryLimit
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.rabbitmq.amqp.connection import connect
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, string_field
from tests.support.waiting import scale_timeout


@given(st.permutations(range(1, 8)), st.integers(0, 7), st.integers(1, 3))
def test_reader_acknowledges_only_finished_messages(tags, count, at_once):
    gone = set()

    def ack(tag, *, multiple=False):
        gone.update(range(1, tag + 1) if multiple else [tag])

    reader, consumer = (
        Reader(None, b"dead", 0),
        ConsumerChannel(SimpleNamespace(ack=ack, ack_messages_in_transaction=gone.update), b"dead", 1000, 7, None),
    )
    for first in range(0, count, at_once):
        reader.acknowledge(consumer, tags[first : min(count, first + at_once)])
        assert gone == set(tags[: min(count, first + at_once)])


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_acknowledged_messages_are_not_requeued(broker, vhost, queue_type):
    """A quorum queue sometimes loses single acknowledgments if the channel closes right after them."""
    bodies = [b"%d" % number for number in range(500)]
    for turn in range(5):
        queue = b"q%d" % turn
        with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
            declare_and_fill(connection, queue.decode(), bodies, ((b"x-queue-type", string_field(queue_type)),))
            reader = Reader(connection, queue, len(bodies))
            while not reader.exhausted:
                came = reader.read()
                if came is None:
                    connection.process_events(0.02)
                    continue
                consumer, messages = came
                reader.keep_unacked(consumer, [one.tag for one in messages if one.tag % 45 == 7])
                reader.acknowledge(consumer, [one.tag for one in messages if one.tag % 45 != 7])
            kept = reader.held_count
            reader.requeue_held_messages()
        with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
            wait_for_requeue(connection, queue.decode(), kept)
            assert connection.channel().fetch_queue_counts(queue)[0] == kept


def test_paused_consumer_collects_its_acks_and_receives_no_more_messages(broker, vhost, clock):
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(
            connection, "dead", [b"%d" % number for number in range(300)], ((b"x-queue-type", string_field("quorum")),)
        )
        budget = MemoryBudget()
        budget.total_size = 900
        reader, tags = Reader(connection, b"dead", 200, parks=True, budget=budget), []
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                connection.process_events(0.02)
            else:
                consumer = came[0]
                tags += [message.tag for message in came[1]]
        reader.keep_unacked(consumer, tags[:80])
        reader.acknowledge(consumer, tags[80:140])
        assert consumer.due == tags[80:140]
        clock.advance(1)
        reader.maintain()
        assert consumer.due == []
        reader.acknowledge(consumer, tags[140:])
        assert (consumer.parked is not None, consumer.due) == (True, [])
        assert connection.channel().fetch_queue_counts(b"dead") == (100, 1)
        assert reader.held_count == 80
        reader.requeue_held_messages()
        wait_for_requeue(connection, "dead", 180)
        assert connection.channel().fetch_queue_counts(b"dead") == (180, 0)


@pytest.mark.parametrize("kind", ["classic", "quorum", "single active consumer"])
@pytest.mark.parametrize(("window", "max_prefetch"), [(1, 65_535), (6, 20)])
def test_many_subscriptions_share_a_few_channels_and_keep_the_order(
    broker, vhost, amqp, monkeypatch, kind, window, max_prefetch
):
    monkeypatch.setattr(consumer_channel, "MAX_PREFETCH", max_prefetch)
    monkeypatch.setattr("brokers.messages.reading.consuming.reader.MAX_CHANNELS", 4)
    budget = MemoryBudget()
    budget.is_quorum = kind != "classic"
    arguments = {
        "x-queue-type": "quorum" if budget.is_quorum else "classic",
        "x-single-active-consumer": kind == "single active consumer",
    }
    channel = amqp.channel()
    channel.queue_declare("dead", durable=True, arguments=arguments)
    for number in range(220):
        channel.basic_publish("", "dead", b"%d" % number)

    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        wait_for_requeue(connection, "dead", 220)
        free = connection.count_free_channels()
        reader = Reader(connection, b"dead", 200, window, parks=kind == "quorum", budget=budget)
        seen = []
        while not reader.exhausted:
            if (came := reader.read()) is None:
                connection.process_events(0.001)
                continue
            consumer, messages = came
            assert window > 1 or len(messages) == 1
            seen += [int(one.body) for one in messages]
            reader.keep_unacked(consumer, [one.tag for one in messages if int(one.body) % 5])
            reader.acknowledge(consumer, [one.tag for one in messages if not int(one.body) % 5])
        runs_out_of_tags = window == 1 and budget.is_quorum and broker.release < (3, 13)
        assert seen == list(range(200))
        expected = [number for number in range(220) if number % 5 or number >= len(seen)]
        assert free - connection.count_free_channels() == (6 if runs_out_of_tags else 4)
        reader.requeue_held_messages(by_closing=budget.is_quorum and broker.release < (4, 3))
        wait_for_requeue(connection, "dead", len(expected))

    deliveries = channel.consume("dead", inactivity_timeout=scale_timeout(10))
    assert [int(next(deliveries)[2]) for _ in expected] == expected


def test_read_stops_when_it_runs_out_of_tags_and_channels(broker, vhost, monkeypatch):
    monkeypatch.setattr(consumer_channel, "MAX_PREFETCH", 1)
    monkeypatch.setattr("brokers.messages.reading.consuming.reader._MAX_TAGS", 1)
    budget = MemoryBudget()
    budget.is_quorum = True
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dead", [b""] * 100, ((b"x-queue-type", string_field("quorum")),))
        reader = Reader(connection, b"dead", 100, 1, budget=budget)
        while not reader.exhausted:
            connection.process_events(0.001)
            reader.read()
            reader.keep_unsettled_messages()
        assert (reader.held_count, reader.memory_limit) == (64, MemoryLimit.CHANNELS)
