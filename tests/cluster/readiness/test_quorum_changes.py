"""The changes to quorum queues that the check predicts for a real RabbitMQ 4.2 happen on a real 4.3."""

from contextlib import suppress

import pika
import pytest

from brokers.cluster.readiness import changes
from brokers.cluster.readiness.checks import find_affected_objects
from brokers.cluster.readiness.inventory import read_inventory
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.client import Management
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
QUEUES = {
    "argument": {"x-delivery-limit": 3},
    "default": {},
    "policy": {},
    "operator": {},
    "unlimited": {"x-delivery-limit": -1},
    "timeout": {"x-delivery-limit": -1, "x-consumer-timeout": 1000},
}


def test_quorum_queues_change_as_predicted(any_broker, vhost, tmp_path):
    if any_broker.release[:2] != (4, 3):
        pytest.skip("This test requires RabbitMQ 4.3.")
    with run_own_broker("4.2", tmp_path / "node") as old:
        old_vhost = old.make_vhost()
        limited, order, timeout = observe(old, old_vhost)
        api = Management(Endpoint(old.management, old.username, old.password))
        found = find_affected_objects(read_inventory(api, api), (4, 3))
    predicted = {one.name: one.detail for one in found[changes.NACK_NOT_COUNTED]}
    assert predicted.keys() == limited
    assert predicted == {
        "argument": "Delivery limit: 3",
        "default": "Delivery limit: 20 (default)",
        "policy": "Delivery limit: 5",
        "operator": "Delivery limit: 5",
    }
    assert [one.name for one in found[changes.TIMEOUT_CANCELS]] == ["timeout"]
    assert (order, timeout) == ([5, 9, 1, 9, 9, None], "channel closed")
    assert observe(any_broker, vhost) == (set(), [9, 9, 9, 5, None, 1], "consumer canceled")


def observe(broker: TestBroker, vhost: str) -> tuple[set[str], list[int | None], str]:
    """Return the queues that end a nack loop, the delivery order of priorities, and the effect of a timeout."""
    for path, name in (("policies", "policy"), ("operator-policies", "operator")):
        policy = {"pattern": f"^{name}$", "apply-to": "queues", "definition": {"delivery-limit": 5}}
        broker.api("PUT", f"{path}/{vhost}/{name}", policy)
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for name, arguments in QUEUES.items():
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum", **arguments})
        for priority in (1, None, 5, 9, 9, 9):
            channel.basic_publish("", "default", b"", pika.BasicProperties(priority=priority))
        order = [channel.basic_get("default", auto_ack=True)[1].priority for _ in range(6)]
        limited = {name for name in QUEUES.keys() - {"timeout"} if ends_nack_loop(channel, name)}

        canceled = []
        channel.add_on_cancel_callback(canceled.append)
        channel.basic_publish("", "timeout", b"")
        channel.basic_consume("timeout", lambda *_: None)
        # Before 4.3, a channel checks for timeouts once a minute.
        with suppress(pika.exceptions.ChannelClosedByBroker):
            wait_until(lambda: connection.process_data_events(0.2) or canceled or channel.is_closed, 150, "the timeout")
        return limited, order, "channel closed" if channel.is_closed else "consumer canceled"


def ends_nack_loop(channel, queue: str) -> bool:
    channel.basic_publish("", queue, b"")
    for _ in range(30):
        if (method := channel.basic_get(queue)[0]) is None:
            return True
        channel.basic_nack(method.delivery_tag, requeue=True)
    return False
