"""Tells a polling program from a user who clicks "Get messages", and finds a shovel's source."""

import msgspec
import pytest

from brokers.messages.follow.collecting.read_counters import CERTAIN_POLLS, Polling, compare_counters
from brokers.messages.followed.models import CollectedQueue
from brokers.rabbitmq.management.links import ShovelParameter, build_shovel_links
from brokers.rabbitmq.management.structs import MessageStats

START_MS = 10**12


def poll_at(*seconds, gets=1):
    polling = Polling()
    for second in seconds:
        polling = polling.add_empty_gets(gets, START_MS + second * 1000)
    return polling


def test_occasional_clicks_are_not_polling():
    for seconds in (0, 2, 4, 6), (0, 20), (0, 300, 1000, 1200, 90_000, 200_000):
        assert not poll_at(*seconds).is_suspected(START_MS + seconds[-1] * 1000)


def test_a_schedule_is_suspected_until_a_poll_is_missed():
    polling = poll_at(0, 3610, 7195)
    assert polling.is_suspected(START_MS + 10_800_000)
    assert not polling.is_suspected(START_MS + 11_000_000)


def test_one_poll_per_second_is_certain_after_two_checks():
    assert poll_at(0, gets=20).count < CERTAIN_POLLS <= poll_at(0, 20, gets=20).count


@pytest.mark.parametrize(
    ("acks", "has_reader"), [((60, 60, 30, 100), False), ((60, 101), True), ((60, 61), True), ((60, 100, 140), True)]
)
def test_acks_that_come_back_after_a_partition_are_not_a_reader(db, acks, has_reader):
    row = CollectedQueue(pk=1, broker_id=1, checked_ms=START_MS, read_counters={"stats": {"ack": 100}})
    for ack in acks:
        counters, has_removed = compare_counters(row, MessageStats(ack=ack))
        row.read_counters = msgspec.to_builtins(counters)
    assert has_removed is has_reader


def test_a_shovel_reads_only_its_source_queue():
    for value, expected in (
        ({"src-uri": "amqp://user:secret@host/shop", "src-queue": "dlq"}, ("shop", "dlq")),
        ({"src-uri": "amqp://host?hostname=vhost:shop", "src-address": "/queues/a%2Fb"}, ("shop", "a/b")),
        ({"src-uri": "amqp://", "src-exchange": "dlq", "dest-uri": "amqp://", "dest-queue": "dlq"}, None),
    ):
        [link] = build_shovel_links([], [ShovelParameter(name="move", vhost="/", value=value)])
        assert link.source_queue == expected
