"""After a deletion and its undo, every header and property is equal, apart from what RabbitMQ forces."""

from dataclasses import fields, replace

import pytest

from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import decode_properties, encode_properties
from tests.brokers.messages.test_message_round_trip import HEADERS, build_properties, wait_for_message
from tests.messages.replays.dialogs import open_replay_dialog
from tests.messages.replays.test_undo import run_job
from tests.support.messages.consumers import create_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.peeks import build_amqp_address, string_field
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

# A quorum queue sets the counts on each delivery, and CC would route the message again.
NEVER_KEPT = {"x-delivery-count", "x-acquired-count", "CC"}
DEATH_PREFIXES = ("x-death", "x-first-death-", "x-last-death-")
BODIES = [b"rejected", b"published"]


def declare_queues(channel, queue_type, *, is_shared):
    channel.exchange_declare("orders", "topic", durable=True)
    channel.exchange_declare("dlx", "topic", durable=True)
    channel.queue_declare("work", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
    channel.queue_bind("work", "orders", "order.*")
    channel.queue_declare("dead", durable=True, arguments={"x-queue-type": queue_type})
    channel.queue_bind("dead", "dlx", "order.*")
    channel.queue_declare("audit", durable=True)
    if is_shared:
        channel.queue_bind("audit", "dlx", "#")


def fill_dead_letter_queue(broker, vhost, channel):
    """Add a message that RabbitMQ dead-lettered, and one whose headers don't record its origin."""
    headers = (*HEADERS, (b"CC", Field("A", (string_field("nobody"),))))
    properties = encode_properties(replace(build_properties(broker), headers=headers, expiration=b"600000"))
    # pika can't encode every header type.
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        publisher = connection.channel()
        publisher.publish(b"dlx", b"order.paid", properties, b"published")
        publisher.publish(b"orders", b"order.created", properties, b"rejected")
        publisher.close()
    method = wait_until(lambda: channel.basic_get("work")[0], 10, "the message arrives")
    channel.basic_reject(method.delivery_tag, requeue=False)


def wait_for_depth(channel, queue, depth):
    def has_depth():
        return channel.queue_declare(queue, passive=True).method.message_count == depth

    wait_until(has_depth, 10, f"{queue} has {depth} messages")


def peek(broker, vhost):
    """Return each message's route, properties and typed headers, by body."""
    messages = {}
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        channel = connection.channel()
        for _ in BODIES:
            delivery = wait_for_message(channel, b"dead")
            properties = decode_properties(delivery.properties)
            message = {"exchange": delivery.exchange, "routing_key": delivery.routing_key}
            message |= {field.name: getattr(properties, field.name) for field in fields(properties)}
            message |= {name.decode(): value for name, value in message.pop("headers")}
            messages[delivery.body] = {name: value for name, value in message.items() if name not in NEVER_KEPT}
    return messages


def apply_forced_changes(message, *, keeps_deaths, keeps_user_id, is_shared):
    expected = dict(message)
    if not keeps_user_id:
        expected["x-warren-user-id"] = Field("S", message["user_id"])
        expected["user_id"] = None
    if is_shared:
        expected["exchange"] = b"warren.replay.dead"
    if is_shared and "x-death" not in message:
        expected["x-warren-exchange"] = Field("S", message["exchange"])
        expected["x-warren-routing-key"] = Field("S", message["routing_key"])
    if not keeps_deaths and "x-death" in message:
        expected = {name: value for name, value in expected.items() if not name.startswith(DEATH_PREFIXES)}
        expected["x-warren-deaths"] = message["x-death"]
        expected["x-warren-failed-in"] = string_field("rejected:work")
    return expected


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize(
    ("tags", "is_shared"),
    [
        pytest.param("administrator,impersonator", False, id="impersonator"),
        pytest.param("monitoring,policymaker", False, id="foreign-user-id"),
        pytest.param("administrator,impersonator", True, id="shared-exchange"),
    ],
)
def test_undone_deletion_restores_headers_and_properties(broker, vhost, amqp, api, admin, queue_type, tags, is_shared):
    channel = amqp.channel()
    declare_queues(channel, queue_type, is_shared=is_shared)
    fill_dead_letter_queue(broker, vhost, channel)
    before = peek(broker, vhost)
    wait_for_depth(channel, "dead", len(BODIES))

    with create_user(broker, vhost, tags=tags) as management_user:
        registered = register_test_broker(management_user)
        open_replay_dialog(admin, registered, vhost, "delete").submit(do="start", typed="dead")
        deletion = run_job()
        wait_for_depth(channel, "dead", 0)
        channel.queue_purge("audit")
        assert api.status(f"/replays/{deletion.pk}/put-back", "POST") == 201
        run_job()

    wait_for_depth(channel, "dead", len(BODIES))
    after = peek(broker, vhost)
    for body in BODIES:
        expected = apply_forced_changes(
            before[body],
            keeps_deaths=broker.release >= (4,),
            keeps_user_id="impersonator" in tags,
            is_shared=is_shared,
        )
        different = [name for name in expected | after[body] if after[body].get(name) != expected.get(name)]
        assert after[body] == expected, f"{body} differs in {different}"
    assert channel.basic_get("audit")[0] is None
