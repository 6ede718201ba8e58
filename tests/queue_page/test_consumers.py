"""Which consumer of a queue is at fault, and what people limited to some vhosts are told of it."""

from __future__ import annotations

from dataclasses import replace

from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY
from brokers.rabbitmq.channels import ChannelInfo, ChannelStats, ConnectionInfo, Rate
from brokers.rabbitmq.structs import ChannelDetails, Consumer
from brokers.rabbitmq.stuck_consumers import HeldMessages, stuck
from dashboard.queries.queue_page.consumer_rows import (
    at_fault,
    consumer_row,
    with_channel,
    with_connection,
    without_hosts,
)
from tests.support.cases import all_cases


@all_cases(
    ("held", "stalled", "found"),
    [
        (HeldMessages(20, 20, 0.0, 0.3), True, True),
        # It has only just stopped: where the queue moves on, a minute must pass.
        (HeldMessages(20, 20, 0.0, 0.3), False, False),
        (HeldMessages(20, 20, 0.0, 0.0), False, True),
        # It may work long on the only message that it takes at a time.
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
def test_a_consumer_is_stuck_that_holds_all_it_may_and_acknowledges_nothing(
    held: HeldMessages, stalled: bool, found: bool
) -> None:
    assert stuck(held, stalled=stalled) is found


def test_it_names_who_is_at_fault_and_no_host_to_people_limited_to_some_vhosts() -> None:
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
    row = replace(consumer_row(consumer), client="mailer")
    assert row.icon == "ok"
    row = with_channel(row, consumer, ChannelInfo(messages_unacknowledged=20, message_stats=stats), stalled=True)
    assert at_fault([row]) == (row,)
    assert (row.icon, row.name) == ("warning", "mailer")
    assert row.says == "on 10.1.2.3 has 20 unacked messages and is not acking."
    limited = without_hosts(row)
    assert limited.says == "has 20 unacked messages and is not acking."
    assert "10.1.2" not in repr(limited)


def test_warrens_own_consumer_is_labeled_and_never_stuck() -> None:
    consumer = Consumer(consumer_tag="ctag1", ack_required=True, activity_status="up", prefetch_count=20)
    connection = ConnectionInfo(client_properties={"connection_name": "Warren: peek", NONCE_PROPERTY: "1"})
    channel = ChannelInfo(messages_unacknowledged=20, message_stats=ChannelStats(ack_details=Rate(rate=0.0)))
    row = with_channel(with_connection(consumer_row(consumer), connection), consumer, channel, stalled=True)
    assert (row.name, row.word, row.stuck) == ("Warren: peek", "Warren’s own", False)
