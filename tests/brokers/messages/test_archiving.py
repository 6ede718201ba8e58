"""Tests for archiving: messages are stored before they are acknowledged, and recognized after a crash."""

from contextlib import ExitStack

import pytest

from brokers.messages.jobs.archive import archiving, consume_loop
from brokers.messages.models import ArchivedMessage, Place, QueueHold
from brokers.messages.reading import lock_cleanup, queue_lock
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection, PeekMethod
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.messages.store import storage
from brokers.messages.store.notes import Doubt
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode_headers, edit_properties, encode_properties
from brokers.rabbitmq.dead_letters.deaths import find_message_origin
from brokers.rabbitmq.management.structs import Policy
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from tests.brokers.messages.test_peek_planning_real import dead_letter_by_delivery_limit
from tests.support.builders import make_broker
from tests.support.messages.archive import find_ids, put_back, read_body
from tests.support.messages.dead_letters import enqueue_replay, register_test_broker
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, receive_unacked, string_field
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BODIES = [b"%d" % number for number in range(600)]


@pytest.fixture
def address(broker: TestBroker, vhost: str) -> Address:
    return build_amqp_address(broker, vhost)


def list_archived_bodies(place: Place = Place.HERE) -> list[bytes]:
    return [read_body(one) for one in ArchivedMessage.objects.filter(place=place).order_by("id")]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_archiving_takes_the_oldest_messages_first(
    broker: TestBroker, vhost: str, address: Address, queue_type: str
) -> None:
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES, ((b"x-queue-type", string_field(queue_type)),))
        archived = archiving.archive_messages(register_test_broker(broker), vhost, "dlq", 550, "ada")
        assert (len(archived.ids), archived.again, archived.doubtful, archived.fewer) == (550, 0, 0, "")
        assert list_archived_bodies() == BODIES[:550]
        _, rest = receive_unacked(connection, "dlq", 50)
    assert [one.body for one in rest] == BODIES[550:]
    assert not any(one.redelivered for one in rest)
    assert not QueueHold.objects.exists()
    assert not broker.api("GET", f"policies/{vhost}")


def test_messages_over_the_delivery_limit_can_be_archived(broker: TestBroker, vhost: str, address: Address) -> None:
    if broker.release < (4, 0):
        pytest.skip("3.10 has no limit unless one is set")
    dead_letter_by_delivery_limit(address, "quorum")
    here = register_test_broker(broker)
    if broker.release >= (4, 3):
        with pytest.raises(PeekRefusedError) as refused:
            peeking.peek_queue(here, vhost, "dlq", 10, allow_policy=False)
        assert refused.value.plan.method is PeekMethod.ARCHIVE
    assert len(archiving.archive_messages(here, vhost, "dlq", 10, "").ids) == 3
    assert list_archived_bodies() == [b"0", b"1", b"2"]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_recognizes_messages_archived_before_a_crash(
    broker: TestBroker, vhost: str, address: Address, queue_type: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = register_test_broker(broker)
    with_id = encode_properties(Properties(message_id=b"7"))
    stored, gone = _crash_while_archiving(broker, here, vhost, address, queue_type, monkeypatch, with_id)
    archived = archiving.archive_messages(here, vhost, "dlq", 200, "")
    assert (archived.again, archived.doubtful, len(archived.ids)) == (stored - gone, 0, 200)
    assert list_archived_bodies() == BODIES[: stored + 200]
    assert list_archived_bodies(Place.COPY) == BODIES[gone:stored]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_flags_possible_duplicates_without_message_id(
    broker: TestBroker, vhost: str, address: Address, queue_type: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = register_test_broker(broker)
    stored, gone = _crash_while_archiving(broker, here, vhost, address, queue_type, monkeypatch)
    # A quorum queue requeues these behind the other returned messages, so new messages come first.
    peeking.peek_queue(here, vhost, "dlq", 2)
    archiving.archive_messages(here, vhost, "dlq", stored, "")
    archiving.archive_messages(here, vhost, "dlq", 300, "")
    noted = {read_body(one) for one in ArchivedMessage.objects.exclude(note="")}
    assert noted == set(BODIES[gone:stored])
    assert len(list_archived_bodies()) == 300 + stored - gone
    # The queue is empty, so no earlier message can be redelivered.
    assert not ArchivedMessage.objects.filter(acknowledged=False).exists()


def test_message_archived_twice_is_flagged_as_a_possible_duplicate(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    limited = ((b"x-queue-type", string_field("quorum")), (b"x-delivery-limit", Field("I", 1)))
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES[:3], limited)
    here = register_test_broker(broker)
    with monkeypatch.context() as patched:
        patched.setattr(Reader, "acknowledge", _crash)
        with pytest.raises(KeyboardInterrupt):
            archiving.archive_messages(here, vhost, "dlq", 1, "")
    with connect(address, "Warren tests") as connection:
        wait_for_requeue(connection, "dlq", 3)
    peeking.peek_queue(here, vhost, "dlq", 1)
    if broker.release >= (4, 3):
        # The peek's requeue uses up no delivery, so the message is still in the queue.
        archiving.archive_messages(here, vhost, "dlq", 1, "")
    first, second = ArchivedMessage.objects.filter(place=Place.HERE).order_by("id")
    assert (read_body(first), read_body(second)) == (b"0", b"0")
    assert second.doubt == Doubt.ARCHIVED_BEFORE


def _crash(*_: object) -> None:
    raise KeyboardInterrupt


def _archive_without_recording_acks(here: Broker, vhost: str, address: Address) -> None:
    """Archive ten messages and simulate a crash after acknowledging them but before recording the acks."""
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES[:10])
    archiving.archive_messages(here, vhost, "dlq", 10, "")
    ArchivedMessage.objects.update(acknowledged=False)


def test_unarchived_messages_can_be_archived_again(broker: TestBroker, vhost: str, address: Address) -> None:
    here = register_test_broker(broker)
    _archive_without_recording_acks(here, vhost, address)
    assert put_back(here, vhost, "dlq", ArchivedMessage.objects.all()) == 10
    peeking.peek_queue(here, vhost, "dlq", 10)
    assert len(archiving.archive_messages(here, vhost, "dlq", 10, "").ids) == 10
    assert [read_body(one) for one in archiving.get_archived_messages(here, vhost, "dlq")] == BODIES[:10]


def test_new_message_identical_to_an_archived_one_is_kept(broker: TestBroker, vhost: str, address: Address) -> None:
    here = register_test_broker(broker)
    _archive_without_recording_acks(here, vhost, address)
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES[:10])
    peeking.peek_queue(here, vhost, "dlq", 10)
    archiving.archive_messages(here, vhost, "dlq", 10, "")
    assert list_archived_bodies() == BODIES[:10] * 2


def test_message_deleted_from_the_archive_can_be_archived_again(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = register_test_broker(broker)
    stored, _ = _crash_while_archiving(broker, here, vhost, address, "classic", monkeypatch)
    archiving.discard_messages(ArchivedMessage.objects.all())
    archiving.archive_messages(here, vhost, "dlq", 200, "")
    assert [read_body(one) for one in archiving.get_archived_messages(here, vhost, "dlq")][:stored] == BODIES[:stored]


def _crash_while_archiving(
    broker: TestBroker,
    here: Broker,
    vhost: str,
    address: Address,
    queue_type: str,
    monkeypatch: pytest.MonkeyPatch,
    properties: bytes = b"\0\0",
) -> tuple[int, int]:
    """Crash while archiving from a queue of 300 messages.

    Return how many messages were stored, and how many of those left the queue.
    """
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES[:300], ((b"x-queue-type", string_field(queue_type)),), properties)
    acknowledged: list[int] = []
    done = Reader.acknowledge

    def acknowledge_or_crash(reader: Reader, consumer: ConsumerChannel, tags: list[int]) -> None:
        """Crash between the commit and the acknowledgment, once enough messages are stored."""
        if len(list_archived_bodies()) >= 3:
            raise KeyboardInterrupt
        done(reader, consumer, tags)
        consumer.channel.fetch_queue_counts(b"dlq")  # A round trip, so that the acks reach the broker.
        acknowledged.extend(tags)

    with monkeypatch.context() as patched:
        patched.setattr(consume_loop, "_BATCH", 10)
        patched.setattr(Reader, "acknowledge", acknowledge_or_crash)
        with pytest.raises(KeyboardInterrupt):
            archiving.archive_messages(here, vhost, "dlq", 100, "")
    # The first messages can arrive alone: always from a quorum queue on 4.0, and sometimes on a busy machine.
    with connect(address, "Warren tests") as connection:
        wait_for_requeue(connection, "dlq", 300 - len(acknowledged))
        # Only the broker knows which acks it applied before the crash.
        gone = 300 - connection.channel().fetch_queue_counts(b"dlq")[0]
    assert gone <= len(acknowledged)
    return len(list_archived_bodies()), gone


def test_temporary_objects_are_removed_after_a_crash(broker: TestBroker, vhost: str, address: Address) -> None:
    if broker.release < (4, 0):
        pytest.skip("3.10 has no limit unless one is set")
    with connect(address, "Warren tests") as connection:
        limited = ((b"x-queue-type", string_field("quorum")), (b"x-delivery-limit", Field("I", 0)))
        declare_and_fill(connection, "dlq", [b"0", b"1"], limited)
    short = Policy(vhost=vhost, name="short", pattern="dlq", definition={"max-length": 9})
    broker.api("PUT", f"policies/{vhost}/short", {"pattern": "dlq", "definition": short.definition})
    here = register_test_broker(broker)
    with queue_lock.lock_queue(here, vhost, "dlq") as hold:
        hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, fetch_queue_info(here, vhost, "dlq", 1))
        [policy] = [one for one in broker.api("GET", f"policies/{vhost}") if one["name"] != "short"]
        assert policy["definition"]["max-length"] == 9 + 100_000
        killed = connect(address, "Warren tests: killed")
        receive_unacked(killed, "dlq", 2)
        killed.abort()
        with connect(address, "Warren tests") as connection:
            wait_for_requeue(connection, policy["definition"]["dead-letter-routing-key"], 2)
        # Simulate a crash, so that the lock is never released.
        hold.release = lambda: None
    assert lock_cleanup.release_abandoned_locks() == 0
    assert QueueHold.objects.count() == 1  # its lease has not run out
    QueueHold.objects.update(claimed_until_ms=0)
    assert lock_cleanup.release_abandoned_locks() == 0
    assert [one["name"] for one in broker.api("GET", f"policies/{vhost}")] == ["short"]
    assert [one["name"] for one in broker.api("GET", f"queues/{vhost}")] == ["dlq"]
    assert not QueueHold.objects.exists()
    assert list_archived_bodies() == [b"0", b"1"]


def test_archive_can_be_searched_by_text_and_by_group(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"\x00\xffsalmon", "Grüße".encode(), b"%"])
    here = register_test_broker(broker)
    archiving.archive_messages(here, vhost, "dlq", 10, "ada")
    messages = archiving.get_archived_messages(here, vhost, "dlq")
    assert [len(archiving.search_archive(messages, text)) for text in ("salmon", "üß", "%", "trout", "")] == [
        1,
        1,
        1,
        0,
        3,
    ]
    assert len(archiving.search_archive(messages, group=messages[0].group_key)) >= 1
    assert archiving.discard_messages(messages.filter(pk=messages[0].pk)) == 1
    assert [read_body(one) for one in messages.all()] == ["Grüße".encode(), b"%"]
    assert ArchivedMessage.objects.get(place=Place.DISCARDED).size == 8


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_unarchived_messages_keep_their_order_and_properties(
    broker: TestBroker, vhost: str, address: Address, queue_type: str
) -> None:
    with connect(address, "Warren tests") as connection:
        declare_and_fill(
            connection, "dlq", BODIES[:150], ((b"x-queue-type", string_field(queue_type)),), b"\x10\x00\x02"
        )
        here = register_test_broker(broker)
        archiving.archive_messages(here, vhost, "dlq", 150, "ada")
        assert put_back(here, vhost, "dlq", ArchivedMessage.objects.exclude(pk__in=find_ids(b"7"))) == 149
        _, there = receive_unacked(connection, "dlq", 149)
    assert [one.body for one in there] == BODIES[:7] + BODIES[8:150]
    assert {edit_properties(one.properties, drop_headers={b"x-delivery-count"}) for one in there} == {b"\x10\x00\x02"}
    assert [read_body(one) for one in archiving.get_archived_messages(here, vhost, "dlq")] == [b"7"]


def test_unarchived_messages_record_their_original_exchange(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        connection.channel().declare_queue(b"work", ())
        here = register_test_broker(broker)
        routed = Delivery(1, False, b"amq.topic", b"order.created", b"\0\0", b"1")
        storage.insert_messages(here, vhost, "work", [routed], "ada")
        assert put_back(here, vhost, "work", ArchivedMessage.objects.all()) == 1
        _, (message,) = receive_unacked(connection, "work", 1)
    assert (message.exchange, message.routing_key) == (b"warren.replay.work", b"order.created")
    origin = find_message_origin(decode_headers(message.properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key) == (b"amq.topic", b"order.created")


def test_archived_message_cannot_be_sent_by_two_processes(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"1", b"2", b"3"])
    here = register_test_broker(broker)
    archiving.archive_messages(here, vhost, "dlq", 3, "ada")
    rows = list(archiving.get_archived_messages(here, vhost, "dlq"))
    replay = enqueue_replay(here, vhost, "dlq", from_archive=True)
    assert storage.claim_messages_for_sending([row.pk for row in rows[:2]], None) == {rows[0].pk, rows[1].pk}
    assert storage.claim_messages_for_sending([row.pk for row in rows], replay) == {rows[2].pk}
    assert storage.claim_messages_for_sending([row.pk for row in rows], replay) == {rows[2].pk}


def test_messages_stay_archived_if_their_queue_is_gone(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"1"])
        here = register_test_broker(broker)
        archiving.archive_messages(here, vhost, "dlq", 1, "ada")
        connection.channel().delete_queue(b"dlq", only_empty=True)
    with pytest.raises(ActionRefusedError, match="The message was not routed"):
        put_back(here, vhost, "dlq", ArchivedMessage.objects.all())
    [message] = archiving.get_archived_messages(here, vhost, "dlq")
    assert (read_body(message), message.note) == (b"1", "not routed to any queue")


def test_put_back_keeps_the_returned_one_of_two_equal_bodies(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = register_test_broker(broker)
    ids = [b"%d" % number for number in range(60)]
    messages = [Delivery(1, False, b"", b"dlq", encode_properties(Properties(message_id=one)), b"{}") for one in ids]
    rows = storage.store_messages(here, vhost, "dlq", messages, "")
    publish = Channel.publish

    def misroute_last(channel: Channel, exchange: bytes, key: bytes, properties: bytes, body: bytes) -> int:
        if properties == messages[-1].properties:
            return publish(channel, b"amq.direct", key, properties, body)
        return publish(channel, exchange, key, properties, body)

    with connect(address, "Warren tests") as connection:
        connection.channel().declare_queue(b"dlq", ((b"x-queue-type", string_field("quorum")),))
    monkeypatch.setattr(Channel, "publish", misroute_last)
    with pytest.raises(ActionRefusedError, match="1 of 60 messages stayed"):
        put_back(here, vhost, "dlq", ArchivedMessage.objects.all())
    assert list(archiving.get_archived_messages(here, vhost, "dlq")) == rows[-1:]


def store_messages(*bodies: bytes) -> tuple[Broker, list[ArchivedMessage]]:
    """Archive messages of a queue `dlq` without contacting a broker."""
    here = make_broker()
    return here, storage.store_messages(
        here, "/", "dlq", [Delivery(1, False, b"", b"dlq", b"\0\0", one) for one in bodies], ""
    )


def test_message_being_sent_cannot_be_deleted() -> None:
    _, rows = store_messages(b"1", b"2")
    storage.claim_messages_for_sending([row.pk for row in rows[:1]], None)
    assert archiving.discard_messages(ArchivedMessage.objects.all()) == 1
    assert [read_body(row) for row in ArchivedMessage.objects.order_by("pk")] == [b"1", b""]


def test_put_back_stops_if_the_queue_lock_is_lost(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = register_test_broker(broker)
    publish = Channel.publish

    def publish_and_lose_lock(channel: Channel, *parts: bytes) -> int:
        QueueHold.objects.update(claim="other")
        return publish(channel, *parts)

    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES[:30])
    archiving.archive_messages(here, vhost, "dlq", 30, "ada")
    monkeypatch.setattr(queue_lock, "_RENEW_S", 0)
    monkeypatch.setattr(Channel, "publish", publish_and_lose_lock)
    with pytest.raises(ActionRefusedError, match="20 put back"):
        put_back(here, vhost, "dlq", ArchivedMessage.objects.all())
    assert list_archived_bodies() == BODIES[20:30]


def test_process_that_lost_its_lock_does_not_modify_messages() -> None:
    here, rows = store_messages(b"1")
    with ExitStack() as second:
        with queue_lock.lock_queue(here, "/", "dlq"):
            QueueHold.objects.update(claimed_until_ms=0)
            second.enter_context(queue_lock.lock_queue(here, "/", "dlq"))
            storage.claim_messages_for_sending([row.pk for row in rows], None)
        message = ArchivedMessage.objects.get()
        assert (message.place, message.acknowledged) == (Place.LEAVING, False)
    message.refresh_from_db()
    assert (message.place, message.note) == (Place.HERE, storage.IN_DOUBT)
