"""A live tap is not usage, but an application can't hide behind a tap's names."""

import pytest

from brokers.access.usage.channels import ChannelTracker
from brokers.access.usage.interpreter import EventInterpreter
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME, TAP_CONSUMER_TAG

TAP = "warren.tap.0123abcd"
EVENTS = {
    "connection.created": {"user_provided_name": TAP_CONNECTION_NAME},
    "queue.created": {"name": TAP, "arguments": {"x-dead-letter-exchange": TAP}},
    "binding.created": {"source_name": "orders", "destination_kind": "queue", "destination_name": TAP},
    "consumer.created": {"queue": "events", "consumer_tag": TAP_CONSUMER_TAG},
    "queue.deleted": {"name": TAP},
}


@pytest.mark.parametrize("routing_key", EVENTS)
def test_only_the_management_users_taps_are_ignored(routing_key):
    interpreter = EventInterpreter(ChannelTracker(), "warren-admin")
    for user in ("warren-admin", "billing"):
        event = EVENTS[routing_key] | {"vhost": "/", "user": user, "user_who_performed_action": user}
        interpreter.handle_event(routing_key, event, 1000)
    assert {key.user for key in interpreter.batch.rows} == {"billing"}
