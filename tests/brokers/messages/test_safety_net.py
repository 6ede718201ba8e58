"""Tests that guard policies and safety queues are removed afterward and never block reading."""

from collections.abc import Iterator

import pytest

from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage, QueueHold
from brokers.messages.reading import lock_cleanup, queue_lock
from brokers.messages.reading.delivery_limit import interrupted_reads
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, string_field
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

# No policy can raise this limit, so a safety queue protects the messages.
LIMITED = ((b"x-queue-type", string_field("quorum")), (b"x-delivery-limit", Field("I", 0)))


def queues(broker: TestBroker, vhost: str) -> list[tuple[str, str]]:
    return sorted((one["name"], one["type"]) for one in broker.api("GET", f"queues/{vhost}"))


@pytest.fixture
def here(broker: TestBroker, vhost: str) -> Broker:
    """A broker with two messages in `dlq`, in a vhost that defaults to quorum queues if supported."""
    if broker.release >= (4, 0):
        broker.api("PUT", f"vhosts/{vhost}", {"default_queue_type": "quorum"})
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"0", b"1"], LIMITED)
    return register_test_broker(broker)


def test_temporary_queue_is_removed_after_archiving(here: Broker, broker: TestBroker, vhost: str) -> None:
    with queue_lock.lock_queue(here, vhost, "dlq") as hold:
        assert hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, fetch_queue_info(here, vhost, "dlq", 1))
        assert [kind for name, kind in queues(broker, vhost) if name != "dlq"] == ["classic"]
    for _ in range(2):
        assert len(archiving.archive_messages(here, vhost, "dlq", 1, "").ids) == 1
    assert queues(broker, vhost) == [("dlq", "quorum")]
    assert not broker.api("GET", f"policies/{vhost}")
    assert not QueueHold.objects.exists()


@pytest.fixture
def narrow(here: Broker, broker: TestBroker, vhost: str) -> Iterator[Broker]:
    """The same broker, with a user who can write policies but can access only the queue `dlq`."""
    name, password = broker.make_monitoring_user()
    broker.api("PUT", f"users/{name}", {"password": password, "tags": "monitoring,policymaker"})
    broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": "^dlq$", "write": "^dlq$", "read": "^dlq$"})
    yield register_test_broker(
        TestBroker(broker.version, broker.amqp, broker.management, broker.prometheus, name, password)
    )
    broker.delete_user(name)


def test_archiving_works_without_permission_to_declare_a_temporary_queue(
    narrow: Broker, broker: TestBroker, vhost: str
) -> None:
    for _ in range(2):
        assert len(archiving.archive_messages(narrow, vhost, "dlq", 1, "").ids) == 1
    assert not broker.api("GET", f"policies/{vhost}")
    assert not QueueHold.objects.exists()


def test_abandoned_safety_queues_are_removed(here: Broker, broker: TestBroker, vhost: str) -> None:
    """One of them is a quorum queue, and the other was never declared."""
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "warren.safety.a", [b"saved"], ((b"x-queue-type", string_field("quorum")),))
    for queue, name in (("dlq", "warren.safety.a"), ("other", "warren.safety.b")):
        QueueHold.objects.create(broker=here, vhost=vhost, queue=queue, policy="warren-look-a", safety_queue=name)
    assert lock_cleanup.release_abandoned_locks() == 0
    assert queues(broker, vhost) == [("dlq", "quorum")]
    assert not QueueHold.objects.exists()
    message = ArchivedMessage.objects.get()
    assert (read_body(message), message.queue, message.acknowledged) == (b"saved", "dlq", True)


def test_archiving_works_if_a_leftover_queue_cannot_be_deleted(narrow: Broker, broker: TestBroker, vhost: str) -> None:
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        connection.channel().declare_queue(b"warren.safety.a")
    hold = {"policy": "warren-look-a", "safety_queue": "warren.safety.a"}
    QueueHold.objects.create(broker=narrow, vhost=vhost, queue="dlq", **hold)
    assert len(archiving.archive_messages(narrow, vhost, "dlq", 2, "").ids) == 2
    left = lock_cleanup.find_leftover_temporary_policy(narrow, vhost, "dlq")
    assert left is not None
    assert "the queue warren.safety.a" in left.detail
    assert "refused access to queue" in left.reason
    # An administrator grants the missing permission.
    broker.api("PUT", f"permissions/{vhost}/{narrow.username}", {"configure": ".*", "write": ".*", "read": ".*"})
    assert lock_cleanup.release_abandoned_locks() == 0
    assert lock_cleanup.find_leftover_temporary_policy(narrow, vhost, "dlq") is None
    assert queues(broker, vhost) == [("dlq", "quorum")]


def test_policy_stays_until_a_lost_connections_messages_are_requeued(
    here: Broker, broker: TestBroker, vhost: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_and_time_out() -> None:
        with queue_lock.lock_queue(here, vhost, "dlq") as hold:
            assert hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, fetch_queue_info(here, vhost, "dlq", 1))
            lost.channel().basic_consume("dlq", lambda *_: None)
            raise build_reply_timeout_error("the broker", 10)

    monkeypatch.setattr(interrupted_reads, "STATS_LAG_S", 0.9)
    # The broker hasn't noticed that this connection is lost.
    with broker.connect(vhost) as lost:
        for _ in range(2):
            with pytest.raises(BrokerError):
                read_and_time_out()
        assert len(broker.api("GET", f"policies/{vhost}")) == 1
    wait_until(lambda: not lock_cleanup.release_abandoned_locks(), 60, "the policy is removed")
    assert not broker.api("GET", f"policies/{vhost}")
    assert sorted(map(read_body, ArchivedMessage.objects.all())) == [b"0", b"1"]
