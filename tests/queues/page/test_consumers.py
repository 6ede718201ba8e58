"""Detecting stuck consumers, and hiding their hosts from users limited to vhosts."""

from dataclasses import replace

from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY
from brokers.rabbitmq.connections.stuck_consumers import HeldMessages, is_consumer_stuck
from brokers.rabbitmq.management.channels import ChannelInfo, ChannelStats, ConnectionInfo, Rate
from brokers.rabbitmq.management.structs import ChannelDetails, Consumer
from dashboard.queues.queries.consumer_rows import (
    add_channel_stats,
    add_connection_details,
    build_consumer_row,
    list_stuck_consumers,
    redact_hosts,
)
from tests.support.cases import all_cases


@all_cases(
    ("held", "stalled", "found"),
    [
        (HeldMessages(20, 20, 0.0, 0.3), True, True),
        # The consumer has only just stopped. If the queue is still moving, a minute must pass first.
        (HeldMessages(20, 20, 0.0, 0.3), False, False),
        (HeldMessages(20, 20, 0.0, 0.0), False, True),
        # With a prefetch of 1, the consumer may just be slow on a single message.
        (HeldMessages(1, 1, 0.0, 0.0), False, False),
        (HeldMessages(1, 1, 0.0, 0.0), True, True),
        (HeldMessages(20, 20, 4.0, 4.0), True, False),
        (HeldMessages(5, 20, 0.0, 0.0), True, False),
        (HeldMessages(5000, 0, 0.0, 0.0), True, True),
        (HeldMessages(0, 20, 0.0, 0.0), True, False),
        (HeldMessages(20, 20, None, None), True, False),
        (HeldMessages(), True, False),
    ],
)
def test_consumer_with_full_prefetch_and_no_acks_is_stuck(held: HeldMessages, stalled: bool, found: bool) -> None:
    assert is_consumer_stuck(held, stalled=stalled) is found


def test_stuck_consumer_description_can_omit_the_host() -> None:
    details = ChannelDetails(name="10.1.2.3:5 -> 10.1.2.4:5672 (1)", connection_name="10.1.2.3:5", peer_host="10.1.2.3")
    consumer = Consumer(
        consumer_tag="ctag1",
        channel_details=details,
        ack_required=True,
        active=True,
        activity_status="up",
        prefetch_count=20,
    )
    stats = ChannelStats(ack_details=Rate(rate=0.0, avg_rate=0.0))
    row = replace(build_consumer_row(consumer), client="mailer")
    assert row.icon == "ok"
    row = add_channel_stats(row, consumer, ChannelInfo(messages_unacknowledged=20, message_stats=stats), stalled=True)
    assert list_stuck_consumers([row]) == (row,)
    assert (row.icon, row.name) == ("warning", "mailer")
    assert row.stuck_consumer_description == "on 10.1.2.3 has 20 unacked messages and is not acking."
    limited = redact_hosts(row)
    assert limited.stuck_consumer_description == "has 20 unacked messages and is not acking."
    assert "10.1.2" not in repr(limited)


def test_warrens_own_consumer_is_never_reported_as_stuck() -> None:
    consumer = Consumer(consumer_tag="ctag1", ack_required=True, activity_status="up", prefetch_count=20)
    connection = ConnectionInfo(client_properties={"connection_name": "Warren: peek", NONCE_PROPERTY: "1"})
    channel = ChannelInfo(messages_unacknowledged=20, message_stats=ChannelStats(ack_details=Rate(rate=0.0)))
    row = add_channel_stats(
        add_connection_details(build_consumer_row(consumer), connection), consumer, channel, stalled=True
    )
    assert (row.name, row.word, row.stuck) == ("Warren: peek", "Warren’s own", False)
