"""Tests for the message counts in previews and the scope of confirmation tokens, on a real broker."""

import time
from datetime import timedelta

import pika
import pytest
from django.utils import timezone

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.common.confirmations.contract import (
    NO_CONSENT,
    ConfirmationRequiredError,
    Consent,
    issue_confirmation_token,
)
from dashboard.common.confirmations.models import Confirmation
from dashboard.operations.actions import operations
from dashboard.operations.queries.losses import count_messages_at_risk, count_messages_lost_by_deleting_vhost
from dashboard.operations.queries.queue_counter import QueueCounter
from tests.shell.api.conftest import make_api_client
from tests.support.builders import append_snapshot, make_user, snapshot_queue
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
DELETE = OPERATIONS["queue.delete"]


def fill(amqp, name, count, **arguments):
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.queue_declare(
        name, durable=True, arguments={key.replace("_", "-"): value for key, value in arguments.items()}
    )
    for _ in range(count):
        channel.basic_publish("", name, b"0123456789")
    return channel


def policy_losses(shop, vhost, definition):
    step = Step("policy.set", {"vhost": vhost, "name": "cap", "pattern": ".*", "definition": definition})
    return {loss.name: loss.messages for loss in count_messages_at_risk(shop, [step])}


def test_policy_preview_matches_what_rabbitmq_drops(broker, vhost, amqp):
    shop, channel = register_test_broker(broker), fill(amqp, "classic", 20)
    fill(amqp, "quorum", 20, x_queue_type="quorum")
    fill(amqp, "small", 3)
    fill(amqp, "capped", 20, x_max_length=4)
    assert policy_losses(shop, vhost, {"message-ttl": 1}) == {}
    assert policy_losses(shop, vhost, {"max-length": 5}) == {"classic": 15, "quorum": 15}
    consumer = amqp.channel()
    consumer.basic_qos(prefetch_count=1)
    consumer.basic_consume("small", lambda *_: None)
    assert policy_losses(shop, vhost, {"expires": 60_000}) == {"classic": 20, "quorum": 20, "capped": 4}
    definition = {"max-length": 5, "overflow": "reject-publish"}
    assert policy_losses(shop, vhost, definition) == {"classic": 15}

    def ready(name):
        return channel.queue_declare(name, passive=True).method.message_count

    broker.api("PUT", f"policies/{vhost}/cap", {"pattern": ".*", "definition": definition})
    wait_until(lambda: ready("classic") == 5, 20, "the classic queue is cut")
    assert (ready("quorum"), ready("capped")) == (20, 4)


@pytest.mark.slow
def test_deletion_preview_counts_unacked_messages(broker, vhost, amqp):
    shop, channel = register_test_broker(broker), fill(amqp, "orders", 10)
    fill(amqp, "quorum", 4, x_queue_type="quorum")
    for _ in range(3):
        channel.basic_get("orders")
    [loss] = operations.preview_operation(
        get_command_line_actor(), shop, DELETE, {"vhost": vhost, "name": "orders"}
    ).losses
    assert (loss.messages, loss.detail) == (10, "7 ready, 3 unacked, no consumers.")
    Broker.objects.update(amqp_urls=f"amqp://127.0.0.1:{free_port()}", revision=shop.revision + 1)
    shop.refresh_from_db()
    assert (
        operations.preview_operation(
            get_command_line_actor(), shop, DELETE, {"vhost": vhost, "name": "orders"}
        ).lost_message_count
        == 10
    )
    [loss] = operations.preview_operation(
        get_command_line_actor(), shop, DELETE, {"vhost": vhost, "name": "quorum"}
    ).losses
    assert (loss.messages, "last statistics" in loss.detail) == (4, True)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_deletion_needs_reconfirming_if_unacked_messages_appear(broker, vhost, amqp, kind):
    shop, queue = register_test_broker(broker), {"vhost": vhost, "name": "orders"}
    channel = fill(amqp, "orders", 0, x_queue_type=kind)
    channel.basic_consume("orders", lambda *_: None)
    token = issue_confirmation_token(
        get_command_line_actor(),
        operations.preview_operation(get_command_line_actor(), shop, DELETE, queue, patient=False),
    )
    for _ in range(5):
        channel.basic_publish("", "orders", b"held")
    with pytest.raises(ConfirmationRequiredError, match="would now lose 5 messages"):
        operations.run(get_command_line_actor(), shop, DELETE, queue, Consent(token))


def test_unknown_count_is_not_reported_as_zero(any_broker, vhost, amqp, monkeypatch):
    """The records are as RabbitMQ returns them for a queue whose node is down, and with the delayed-message plugin."""
    shop, read = register_test_broker(any_broker), OperationCalls.fetch_json
    records = {
        ("queues", vhost, "down"): {"vhost": vhost, "name": "down", "type": "classic", "state": "down"},
        ("exchanges", vhost, "later"): {"name": "later", "type": "x-delayed-message", "messages_delayed": 7},
    }
    monkeypatch.setattr(
        OperationCalls, "fetch_json", lambda calls, *path, **query: records.get(path) or read(calls, *path, **query)
    )
    steps = [
        Step("queue.delete", {"vhost": vhost, "name": "down"}),
        Step("exchange.delete", {"vhost": vhost, "name": "later"}),
    ]
    held = 7 if len(any_broker.api("GET", "nodes")) == 1 else None
    assert [(loss.name, loss.messages) for loss in count_messages_at_risk(shop, steps)] == [
        ("down", None),
        ("later", held),
    ]


def test_purging_additional_messages_requires_a_new_confirmation(any_broker, vhost, amqp):
    shop, channel = register_test_broker(any_broker), fill(amqp, "orders", 2)
    url = f"/brokers/{shop.pk}/operations/queue.purge"
    page = Page.open(signed_in(make_user("root", Role.ADMINISTRATOR)), url, vhost=vhost, name="orders")
    assert "in the meantime" not in page.text
    channel.basic_publish("", "orders", b"new")
    page = page.press("Purge orders", typed="orders")
    assert "“orders” would now lose 3 messages, but only 2 were confirmed." in page.text
    assert "Also delete messages that arrive in the meantime" in page.text
    channel.basic_publish("", "orders", b"newer")
    assert "This deleted 4 messages." in page.press("Purge orders", typed="orders", include_new="1").text


@pytest.mark.parametrize("verb", ["Purge", "Delete"])
def test_growing_queue_needs_only_one_confirmation(any_broker, vhost, amqp, verb):
    shop, channel = register_test_broker(any_broker), fill(amqp, "orders", 2)
    fill(amqp, "idle", 2)
    for poll in range(8):
        depths = {"idle": 2, "orders": 100 * poll}
        queues = [snapshot_queue(vhost, name, ready=depth, unacked=0) for name, depth in depths.items()]
        append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=now_ms() - 5000 * (7 - poll))
    root, url = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{shop.pk}/operations/queue.{verb.lower()}"
    assert "in the meantime" not in Page.open(root, url, vhost=vhost, name="idle").text
    page = Page.open(root, url, vhost=vhost, name="orders")
    assert "Also delete messages that arrive in the meantime" in page.text
    channel.basic_publish("", "orders", b"new")
    page.press(f"{verb} orders", typed="orders", include_new="1")
    assert channel.queue_declare("orders", durable=True).method.message_count == 0


def test_confirmation_token_is_rejected_if_mismatched_or_expired(any_broker, vhost, amqp):
    shop, twin, channel = register_test_broker(any_broker), register_test_broker(any_broker), fill(amqp, "orders", 2)
    fill(amqp, "mails", 1)
    root, other = (make_api_client(make_user(name, Role.ADMINISTRATOR)) for name in ("root", "other"))

    def purge(api=root, broker=shop, **body):
        return api.call(
            "POST", f"/brokers/{broker.pk}/operations/queue.purge", {"vhost": vhost, "name": "orders", **body}
        )

    def token():
        return purge(dry_run=True).json()["preview"]["confirmation"]

    assert purge(api=other, confirmation=token()).status_code == 409
    assert purge(broker=twin, confirmation=token()).status_code == 409
    assert purge(name="mails", confirmation=token()).status_code == 409
    old = token()
    Confirmation.objects.update(expires_at=timezone.now() - timedelta(seconds=1))
    assert purge(confirmation=old).status_code == 409
    assert purge(if_empty=True).status_code == 422
    assert purge(confirmation="").status_code == 422
    url = f"/brokers/{shop.pk}/queues/{vhost}/orders/messages?confirm=orders"
    assert root.call("DELETE", url, {"dry_run": True}).status_code == 422
    assert channel.queue_declare("orders", passive=True).method.message_count == 2
    # Existing API clients send neither a token nor a count.
    assert purge().json()["deleted_messages"] == 2


OTHER_KEYS = {
    "initial-cluster-size": 1,
    "queue-leader-locator": "client-local",
    "queue-master-locator": "random",
    "delivery-limit": 3,
    "dead-letter-strategy": "at-most-once",
    "target-group-size": 1,
    "max-age": "1D",
    "queue-mode": "lazy",
    "queue-version": 2,
    "ha-mode": "all",
    "consumer-timeout": 600_000,
    "expires": 600_000,
    "max-in-memory-length": 5,
    "stream-max-segment-size-bytes": 10**6,
    "alternate-exchange": "x",
    "message-ttl": 600_000,
    "dead-letter-exchange": "x",
    "dead-letter-routing-key": "x",
    "overflow": "drop-head",
}


@pytest.mark.slow
def test_preview_handles_unsupported_policy_keys(broker, vhost, amqp):
    """RabbitMQ ignores a policy with a key that a queue's type doesn't support, and applies the next one."""
    names = []
    for key, value in OTHER_KEYS.items():
        for role, extra in (("above", {}), ("own", {"max-length": 1})):
            prefix = f"{role}.{key}."
            for kind in ("classic", "quorum"):
                channel = fill(amqp, prefix + kind, 3, x_queue_type=kind)
                names.append(prefix + kind)
            policy = {"pattern": f"^{prefix}", "apply-to": "queues", "priority": 9, "definition": {key: value, **extra}}
            if role == "above":
                broker.api("PUT", f"policies/{vhost}/{prefix}", policy, expect=(400,))
    changes = {
        "low": {"pattern": "^above", "definition": {"max-length": 1}},
        **{
            key: {"pattern": f"^own.{key}[.]", "definition": {key: value, "max-length": 1}}
            for key, value in OTHER_KEYS.items()
        },
    }
    steps = [Step("policy.set", {"vhost": vhost, "name": name}, body) for name, body in changes.items()]
    announced = {loss.name for loss in count_messages_at_risk(register_test_broker(broker), steps)}
    for name, body in changes.items():
        broker.api("PUT", f"policies/{vhost}/{name}", body, expect=(400,))

    def cut():
        return {name for name in names if channel.queue_declare(name, passive=True).method.message_count < 3}

    wait_until(lambda: "own.overflow.quorum" in cut(), 30, "the last policy applies")
    assert "above.initial-cluster-size.classic" in cut()
    assert cut() <= announced
    assert "above.message-ttl.quorum" not in announced


@pytest.mark.slow
def test_preview_waits_for_fresh_statistics(broker, vhost, amqp):
    shop, channel = register_test_broker(broker), fill(amqp, "orders", 10)
    channel.queue_declare("temporary", durable=True, auto_delete=True)
    channel.basic_publish("", "temporary", b"x")
    fill(amqp, "log", 4, x_queue_type="stream")

    def listed():
        sizes = broker.api("GET", f"queues/{vhost}/orders").get("message_bytes_ready")
        return sizes and [row["name"] for row in broker.api("GET", "connections") if row["vhost"] == vhost]

    [connection] = wait_until(listed, 60, "RabbitMQ reports the first sizes and the connection")
    channel.basic_publish("", "orders", b"x" * 100_000)
    channel.basic_publish("", "log", b"x")
    channel.basic_consume("temporary", lambda *_: None)
    steps = [
        Step(
            "policy.set",
            {"vhost": vhost, "name": "cap", "pattern": "^orders", "definition": {"max-length-bytes": 5000}},
        ),
        Step("connection.close", {"vhost": vhost, "name": connection}),
        Step("queue.delete", {"vhost": vhost, "name": "log"}),
    ]
    losses = {loss.name: loss.messages for loss in count_messages_at_risk(shop, steps, patient=True)}
    assert losses == {"orders": 11, "temporary": 1, "log": 5}


@pytest.mark.slow
def test_deletion_preview_counts_messages_waiting_to_be_dead_lettered(broker, vhost, amqp):
    definition = {"dead-letter-strategy": "at-least-once", "overflow": "reject-publish", "dead-letter-exchange": "none"}
    broker.api("PUT", f"policies/{vhost}/safe", {"pattern": "^orders$", "definition": definition})
    shop, channel = register_test_broker(broker), fill(amqp, "orders", 12, x_queue_type="quorum")
    for _ in range(10):
        channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=False)
    for operation, name, messages in (
        ("queue.delete", "orders", 12),
        ("queue.purge", "orders", 12),
        ("policy.delete", "safe", 10),
    ):
        preview = operations.preview_operation(
            get_command_line_actor(), shop, OPERATIONS[operation], {"vhost": vhost, "name": name}
        )
        assert preview.lost_message_count == messages


@pytest.mark.faults
def test_deletion_preview_includes_queues_on_other_or_stopped_nodes(local_cluster):
    rabbit = local_cluster.start(2, prometheus=False)
    shop, second = register_test_broker(rabbit), local_cluster.nodes[1]
    wait_until(
        lambda: second.amqp_port in [row["port"] for row in rabbit.api("GET", "overview")["listeners"]], 60, "AMQP"
    )
    with pika.BlockingConnection(pika.URLParameters(second.amqp)) as connection:
        fill(connection, "classic", 20)
        channel = fill(connection, "quorum", 9, x_queue_type="quorum")
        channel.basic_consume("quorum", lambda *_: None)
        assert (
            operations.preview_operation(
                get_command_line_actor(), shop, DELETE, {"vhost": "/", "name": "quorum"}
            ).lost_message_count
            == 9
        )
        channel.queue_delete("quorum")
    local_cluster.kill(2)
    wait_until(lambda: rabbit.api("GET", "queues")[0].get("state") == "down", 60, "the queue is down")
    deletion = Step("queue.delete", {"vhost": "/", "name": "classic"})
    for losses in (count_messages_at_risk(shop, [deletion]), count_messages_lost_by_deleting_vhost(shop, "/")):
        assert [(loss.name, loss.messages) for loss in losses] == [("classic", None)]
    with pytest.raises(ActionRefusedError, match=r"is down|unknown number"):
        operations.run(get_command_line_actor(), shop, DELETE, deletion.values, NO_CONSENT)


def test_preview_waits_for_a_size_that_lags_behind_the_count(broker, vhost, amqp, monkeypatch):
    """RabbitMQ 4.0 and 4.3 can briefly report a current message count with the size of the empty queue."""
    shop, began = register_test_broker(broker), time.monotonic()
    fill(amqp, "orders", 12)

    def get_statistics(*_):
        return {"orders": {"messages_ready": 12, "message_bytes_ready": 120 if time.monotonic() > began + 2 else 0}}

    monkeypatch.setattr(QueueCounter, "get_statistics", get_statistics)
    policy = {"vhost": vhost, "name": "cap", "pattern": "^orders", "definition": {"max-length-bytes": 25}}
    assert [loss.messages for loss in count_messages_at_risk(shop, [Step("policy.set", policy)], patient=True)] == [12]
