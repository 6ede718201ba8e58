"""RabbitMQ caches some lists for a multiple of the time that they took, which is minutes after a node freezes."""

import pytest

from brokers.registry.connections import get_api_as_management_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


@pytest.mark.parametrize("release", ["3.10", "4.3"])
def test_lists_are_current_while_rabbitmq_caches_them(release, tmp_path):
    with run_own_broker(release, tmp_path, config="management.db_cache_multiplier = 1000000") as broker:
        api = get_api_as_management_user(register_test_broker(broker))
        # RabbitMQ doesn't cache a list that took less than a millisecond.
        for number in range(100):
            broker.api("PUT", f"queues/%2F/orders-{number}", {"durable": True})
        for path in ("queues", "channels", "connections"):
            broker.api("GET", path)
        with broker.connect("/") as connection:
            connection.channel().basic_publish("", "orders-0", b"order")
            wait_until(lambda: any(queue.messages for queue in api.list_queues()), 30, "the message is listed")
            wait_until(lambda: api.list_channels() and api.list_connection_summaries(), 30, "the client is listed")
        assert not any(queue.get("messages") for queue in broker.api("GET", "queues")), "The cache must be in effect."
