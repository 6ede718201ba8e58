"""How the collector finds stuck consumers."""

from unittest.mock import Mock

from brokers.polling.definitions.clients import (
    confirm_stuck_consumers,
    find_queues_without_channel_statistics,
    find_stuck_consumers,
    list_stuck_consumer_names,
)
from brokers.rabbitmq.management.channels import ChannelInfo, ChannelStats, ConnectionRef, Rate
from brokers.rabbitmq.management.structs import ChannelDetails, Consumer, QueueRef
from brokers.registry.slots import ObjectName


def make_channel_info(name: str, unacked: int, rate: float = 0, last_minute: float = 0) -> ChannelInfo:
    stats = ChannelStats(ack_details=Rate(rate=rate, avg_rate=last_minute))
    connection = ConnectionRef(name=f"connection of {name}")
    return ChannelInfo(name=name, messages_unacknowledged=unacked, message_stats=stats, connection_details=connection)


def test_consumer_with_full_prefetch_and_no_acks_is_stuck() -> None:
    channels = {
        one.name: one
        for one in (
            *(make_channel_info(name, 20) for name in ("named", "unnamed", "peek")),
            make_channel_info("slow", 20, last_minute=0.1),
            make_channel_info("busy", 20, rate=50),
            make_channel_info("idle", 3),
        )
    }
    queue = QueueRef(vhost="shop", name="orders")
    consumers = [
        Consumer(consumer_tag=f"tag-{name}", queue=queue, prefetch_count=20, channel_details=ChannelDetails(name=name))
        for name in channels
    ]
    api = Mock(**{"fetch_channel.side_effect": channels.__getitem__})
    found = find_stuck_consumers(api, consumers, channels.values())
    clients = {"connection of named": "charge-2", "connection of peek": "Warren: peek"}
    assert list_stuck_consumer_names(found[ObjectName("shop", "orders")], clients) == ("charge-2", "tag-unnamed")
    assert {call.args[0] for call in api.fetch_channel.call_args_list} == {"named", "unnamed", "peek", "slow"}


def test_consumer_with_long_jobs_is_stuck_only_after_two_jobs_without_an_ack() -> None:
    silent, verdicts = (), []
    for minute, acks in enumerate([0, 0, 1, 1, 2, 2, 2, 2, 2]):
        suspects = [(Consumer(), ChannelInfo(name="videos", message_stats=ChannelStats(ack=acks)))]
        stuck, silent = confirm_stuck_consumers(suspects, silent, 100, 60_000 * minute)
        verdicts.append(bool(stuck))
    assert verdicts == [False] * 8 + [True]
    assert confirm_stuck_consumers(suspects, (), 0, 0)[0] == suspects


def test_missing_channel_statistics_are_not_a_recovery() -> None:
    consumers = [
        Consumer(queue=QueueRef(vhost="shop", name=name), channel_details=ChannelDetails(name=name))
        for name in ("measured", "blank", "unlisted")
    ]
    channels = [make_channel_info("measured", 0), ChannelInfo(name="blank")]
    assert {queue.name for queue in find_queues_without_channel_statistics(consumers, channels)} == {
        "blank",
        "unlisted",
    }
