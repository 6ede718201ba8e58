"""How the collector finds stuck consumers."""

from __future__ import annotations

from unittest.mock import Mock

from brokers.collect.definitions.clients import find_stuck, stuck_names
from brokers.rabbitmq.channels import ChannelInfo, ChannelStats, ConnectionRef, Rate
from brokers.rabbitmq.structs import ChannelDetails, Consumer, QueueRef
from brokers.registry.slots import ObjectName


def channel(name: str, unacked: int, rate: float = 0, last_minute: float = 0) -> ChannelInfo:
    stats = ChannelStats(ack_details=Rate(rate=rate, avg_rate=last_minute))
    connection = ConnectionRef(name=f"connection of {name}")
    return ChannelInfo(name=name, messages_unacknowledged=unacked, message_stats=stats, connection_details=connection)


def test_only_full_consumers_without_acks_for_a_minute_are_stuck() -> None:
    channels = {
        one.name: one
        for one in (
            *(channel(name, 20) for name in ("named", "unnamed", "peek")),
            channel("slow", 20, last_minute=0.1),
            channel("busy", 20, rate=50),
            channel("idle", 3),
        )
    }
    queue = QueueRef(vhost="shop", name="orders")
    consumers = [
        Consumer(consumer_tag=f"tag-{name}", queue=queue, prefetch_count=20, channel_details=ChannelDetails(name=name))
        for name in channels
    ]
    api = Mock(**{"channel.side_effect": channels.__getitem__})
    found = find_stuck(api, consumers, channels.values())
    clients = {"connection of named": "charge-2", "connection of peek": "Warren: peek"}
    assert stuck_names(found[ObjectName("shop", "orders")], clients) == ("charge-2", "tag-unnamed")
    assert {call.args[0] for call in api.channel.call_args_list} == {"named", "unnamed", "peek", "slow"}
