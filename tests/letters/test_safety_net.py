"""What Warren sets on a broker to protect letters is gone afterwards, and never stands in the way of reading."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from brokers.messages import inbox, queue_lock
from brokers.messages.look_plan import Guard
from brokers.messages.models import InboxLetter, QueueHold
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.registry.models import Broker
from tests.support.brokers import TestBroker
from tests.support.letters import watched
from tests.support.looking import address_of, fill, text

pytestmark = pytest.mark.django_db(transaction=True)

# No policy can raise this limit, so a safety queue protects the letters.
LIMITED = ((b"x-queue-type", text("quorum")), (b"x-delivery-limit", Field("I", 0)))


def queues(broker: TestBroker, vhost: str) -> list[tuple[str, str]]:
    return sorted((one["name"], one["type"]) for one in broker.api("GET", f"queues/{vhost}"))


@pytest.fixture
def here(broker: TestBroker, vhost: str) -> Broker:
    """A broker with two letters in `dlq`, in a vhost whose queues are quorum queues by default where it has that."""
    if broker.release >= (4, 0):
        broker.api("PUT", f"vhosts/{vhost}", {"default_queue_type": "quorum"})
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", [b"0", b"1"], LIMITED)
    return watched(broker)


def test_a_safety_queue_is_classic_and_goes_once_nobody_reads(here: Broker, broker: TestBroker, vhost: str) -> None:
    with queue_lock.lock(here, vhost, "dlq") as hold:
        assert hold.protect(Guard.SAFETY_QUEUE, None)
        assert [kind for name, kind in queues(broker, vhost) if name != "dlq"] == ["classic"]
    for _ in range(2):
        assert len(inbox.take(here, vhost, "dlq", 1, "").ids) == 1
    assert queues(broker, vhost) == [("dlq", "quorum")]
    assert not broker.api("GET", f"policies/{vhost}")
    assert not QueueHold.objects.exists()


@pytest.fixture
def narrow(here: Broker, broker: TestBroker, vhost: str) -> Iterator[Broker]:
    """The same broker by a user who may write policies, and may use no queue but `dlq`."""
    name, password = broker.make_watcher()
    broker.api("PUT", f"users/{name}", {"password": password, "tags": "monitoring,policymaker"})
    broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": "^dlq$", "write": "^dlq$", "read": "^dlq$"})
    yield watched(TestBroker(broker.version, broker.amqp, broker.management, broker.prometheus, name, password))
    broker.delete_user(name)


def test_who_may_make_no_safety_queue_can_take_letters_all_the_same(
    narrow: Broker, broker: TestBroker, vhost: str
) -> None:
    for _ in range(2):
        assert len(inbox.take(narrow, vhost, "dlq", 1, "").ids) == 1
    assert not broker.api("GET", f"policies/{vhost}")
    assert not QueueHold.objects.exists()


def test_it_removes_the_safety_queues_that_earlier_versions_left(here: Broker, broker: TestBroker, vhost: str) -> None:
    """They were quorum queues in such a vhost, or had never been made."""
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "warren.safety.a", [b"saved"], ((b"x-queue-type", text("quorum")),))
    for queue, name in (("dlq", "warren.safety.a"), ("other", "warren.safety.b")):
        QueueHold.objects.create(broker=here, vhost=vhost, queue=queue, policy="warren-look-a", safety_queue=name)
    assert queue_lock.end_abandoned() == 0
    assert queues(broker, vhost) == [("dlq", "quorum")]
    assert not QueueHold.objects.exists()
    letter = InboxLetter.objects.get()
    assert (bytes(letter.body), letter.queue, letter.acknowledged) == (b"saved", "dlq", True)


def test_reading_goes_on_where_a_safety_queue_can_not_be_removed(
    narrow: Broker, broker: TestBroker, vhost: str
) -> None:
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        connection.channel().declare(b"warren.safety.a")
    hold = {"policy": "warren-look-a", "safety_queue": "warren.safety.a"}
    QueueHold.objects.create(broker=narrow, vhost=vhost, queue="dlq", **hold)
    assert len(inbox.take(narrow, vhost, "dlq", 2, "").ids) == 2
    left = queue_lock.left_on_broker(narrow, vhost, "dlq")
    assert left is not None
    assert "the queue warren.safety.a" in left.sentence
    assert "refused access to queue" in left.reason
    # An administrator gives the user the right.
    broker.api("PUT", f"permissions/{vhost}/{narrow.username}", {"configure": ".*", "write": ".*", "read": ".*"})
    assert queue_lock.end_abandoned() == 0
    assert queue_lock.left_on_broker(narrow, vhost, "dlq") is None
    assert queues(broker, vhost) == [("dlq", "quorum")]
