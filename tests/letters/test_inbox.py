"""Letters that are taken into the inbox: stored before they are acknowledged, and recognised after a crash."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from brokers.leases import now_ms
from brokers.messages import inbox, inbox_storage, look, queue_lock
from brokers.messages.look_plan import Guard, Method
from brokers.messages.models import InboxLetter, Place, QueueHold
from brokers.messages.publish import Fate, PublishOutcome
from brokers.messages.reader import ConsumerChannel, Reader
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, edited, encode, headers_of
from brokers.rabbitmq.deaths import came_from
from brokers.rabbitmq.structs import Policy
from brokers.registry.models import Broker
from tests.letters.test_looks_real import died_by_limit
from tests.support.brokers import TestBroker
from tests.support.builders import make_broker
from tests.support.letters import start, watched
from tests.support.looking import address_of, fill, held, text

pytestmark = pytest.mark.django_db(transaction=True)

BODIES = [b"%d" % number for number in range(600)]


@pytest.fixture
def address(broker: TestBroker, vhost: str) -> Address:
    return address_of(broker, vhost)


def kept() -> list[bytes]:
    return [bytes(one.body) for one in InboxLetter.objects.order_by("id")]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_it_takes_the_first_letters_in_order_and_touches_no_other(
    broker: TestBroker, vhost: str, address: Address, queue_type: str
) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES, ((b"x-queue-type", text(queue_type)),))
        taken = inbox.take(watched(broker), vhost, "dlq", 550, "ada")
        assert (len(taken.ids), taken.again, taken.doubtful, taken.fewer) == (550, 0, 0, "")
        assert kept() == BODIES[:550]
        _, rest = held(connection, "dlq", 50)
    assert [one.body for one in rest] == BODIES[550:]
    assert not any(one.redelivered for one in rest)
    assert not QueueHold.objects.exists()
    assert not broker.api("GET", f"policies/{vhost}")


def test_letters_that_died_by_their_limit_are_refused_to_a_look_and_taken(
    broker: TestBroker, vhost: str, address: Address
) -> None:
    if broker.release < (4, 0):
        pytest.skip("3.10 has no limit unless one is set")
    died_by_limit(address, "quorum")
    here = watched(broker)
    if broker.release >= (4, 3):
        with pytest.raises(look.LookRefusedError) as refused:
            look.look(here, vhost, "dlq", 10)
        assert refused.value.plan.method is Method.TAKE
    assert len(inbox.take(here, vhost, "dlq", 10, "").ids) == 3
    assert kept() == [b"0", b"1", b"2"]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_it_recognises_letters_that_were_stored_before_a_crash(
    broker: TestBroker, vhost: str, address: Address, queue_type: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = watched(broker)
    with_id = encode(Properties(message_id=b"7"))
    stored, gone = _died_while_it_took(broker, here, vhost, address, queue_type, monkeypatch, with_id)
    taken = inbox.take(here, vhost, "dlq", 200, "")
    assert (taken.again, taken.doubtful, len(taken.ids)) == (stored - gone, 0, 200)
    assert kept() == BODIES[: stored + 200]


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_it_notes_possible_doubles_where_letters_have_no_id(
    broker: TestBroker, vhost: str, address: Address, queue_type: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if broker.release >= (4, 3) and queue_type == "quorum":
        pytest.skip("Warren does not look where letters can arrive over their limit")
    here = watched(broker)
    stored, gone = _died_while_it_took(broker, here, vhost, address, queue_type, monkeypatch)
    # A quorum queue puts these behind the others that were returned, so that new letters come before them.
    look.look(here, vhost, "dlq", 2)
    inbox.take(here, vhost, "dlq", stored, "")
    inbox.take(here, vhost, "dlq", 300, "")
    noted = {bytes(one.body) for one in InboxLetter.objects.exclude(note="")}
    assert noted == set(BODIES[gone:stored])
    assert len(kept()) == 300 + stored - gone
    # The queue is empty, so nothing of before can come any more.
    assert not InboxLetter.objects.filter(acknowledged=False).exists()


def test_a_look_that_has_to_take_a_letter_notes_that_it_may_be_a_double(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    if broker.release >= (4, 3):
        pytest.skip("Warren does not look where letters can arrive over their limit")
    limited = ((b"x-queue-type", text("quorum")), (b"x-delivery-limit", Field("I", 1)))
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES[:3], limited)
    here = watched(broker)
    with monkeypatch.context() as patched:
        patched.setattr(Reader, "done", _crash)
        with pytest.raises(KeyboardInterrupt):
            inbox.take(here, vhost, "dlq", 1, "")
    with connect(address, "Warren tests") as connection:
        look.wait_for_return(connection, "dlq", 3)
    look.look(here, vhost, "dlq", 1)
    first, second = InboxLetter.objects.order_by("id")
    assert (bytes(first.body), bytes(second.body)) == (b"0", b"0")
    assert second.note.endswith(inbox_storage.MAY_BE_DOUBLE)


def _crash(*_: object) -> None:
    raise KeyboardInterrupt


def _taken_and_not_noted(here: Broker, vhost: str, address: Address) -> None:
    """Take ten letters and die once the broker has forgotten them, before that is noted."""
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES[:10])
    inbox.take(here, vhost, "dlq", 10, "")
    InboxLetter.objects.update(acknowledged=False)


def test_letters_that_were_put_back_after_a_crash_can_be_taken_again(
    broker: TestBroker, vhost: str, address: Address
) -> None:
    here = watched(broker)
    _taken_and_not_noted(here, vhost, address)
    assert inbox.put_back(here, vhost, "dlq", InboxLetter.objects.all()) == 10
    look.look(here, vhost, "dlq", 10)
    assert len(inbox.take(here, vhost, "dlq", 10, "").ids) == 10
    assert [bytes(one.body) for one in inbox.letters_of(here, vhost, "dlq")] == BODIES[:10]


def test_new_letters_like_those_of_before_a_crash_are_kept(broker: TestBroker, vhost: str, address: Address) -> None:
    here = watched(broker)
    _taken_and_not_noted(here, vhost, address)
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES[:10])
    look.look(here, vhost, "dlq", 10)
    inbox.take(here, vhost, "dlq", 10, "")
    assert kept() == BODIES[:10] * 2


def test_a_letter_that_was_discarded_and_never_left_its_queue_is_kept(
    broker: TestBroker, vhost: str, address: Address, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = watched(broker)
    stored, _ = _died_while_it_took(broker, here, vhost, address, "classic", monkeypatch)
    inbox.discard(InboxLetter.objects.all())
    inbox.take(here, vhost, "dlq", 200, "")
    assert [bytes(one.body) for one in inbox.letters_of(here, vhost, "dlq")][:stored] == BODIES[:stored]


def _died_while_it_took(
    broker: TestBroker,
    here: Broker,
    vhost: str,
    address: Address,
    queue_type: str,
    monkeypatch: pytest.MonkeyPatch,
    properties: bytes = b"\0\0",
) -> tuple[int, int]:
    """Die while letters of 300 are taken; return how many were stored, and how many of them left the queue."""
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES[:300], ((b"x-queue-type", text(queue_type)),), properties)
    acknowledged: list[int] = []
    done = Reader.done

    def acknowledge_or_crash(reader: Reader, consumer: ConsumerChannel, tags: list[int]) -> None:
        """Die between the commit and the acknowledgement, once there are enough letters to recognise."""
        if len(kept()) >= 3:
            raise KeyboardInterrupt
        done(reader, consumer, tags)
        acknowledged.extend(tags)

    with monkeypatch.context() as patched:
        patched.setattr(inbox, "_BATCH", 10)
        patched.setattr(Reader, "done", acknowledge_or_crash)
        with pytest.raises(KeyboardInterrupt):
            inbox.take(here, vhost, "dlq", 100, "")
    # The first letters can arrive alone: always from a quorum queue on 4.0, and sometimes on a busy machine.
    gone = len(acknowledged)
    with connect(address, "Warren tests") as connection:
        look.wait_for_return(connection, "dlq", 300 - gone)
    return len(kept()), gone


def test_what_a_dead_process_left_on_the_broker_is_removed(broker: TestBroker, vhost: str, address: Address) -> None:
    if broker.release < (4, 0):
        pytest.skip("3.10 has no limit unless one is set")
    with connect(address, "Warren tests") as connection:
        limited = ((b"x-queue-type", text("quorum")), (b"x-delivery-limit", Field("I", 0)))
        fill(connection, "dlq", [b"0", b"1"], limited)
    short = Policy(vhost=vhost, name="short", pattern="dlq", definition={"max-length": 9})
    broker.api("PUT", f"policies/{vhost}/short", {"pattern": "dlq", "definition": short.definition})
    here = watched(broker)
    with queue_lock.lock(here, vhost, "dlq") as hold:
        hold.protect(Guard.SAFETY_QUEUE, short)
        [policy] = [one for one in broker.api("GET", f"policies/{vhost}") if one["name"] != "short"]
        assert policy["definition"]["max-length"] == 9
        killed = connect(address, "Warren tests: killed")
        held(killed, "dlq", 2)
        killed.drop()
        with connect(address, "Warren tests") as connection:
            look.wait_for_return(connection, policy["definition"]["dead-letter-routing-key"], 2)
        # The process dies here: nobody ends its hold.
        hold.end = lambda: None
    assert queue_lock.end_abandoned() == 0
    assert QueueHold.objects.count() == 1  # its lease has not run out
    QueueHold.objects.update(claimed_until_ms=0)
    assert queue_lock.end_abandoned() == 0
    assert [one["name"] for one in broker.api("GET", f"policies/{vhost}")] == ["short"]
    assert [one["name"] for one in broker.api("GET", f"queues/{vhost}")] == ["dlq"]
    assert not QueueHold.objects.exists()
    assert kept() == [b"0", b"1"]


def test_letters_are_found_by_text_key_and_group(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", [b"\x00\xffsalmon", "Grüße".encode(), b"%"])
    here = watched(broker)
    inbox.take(here, vhost, "dlq", 10, "ada")
    letters = inbox.letters_of(here, vhost, "dlq")
    assert [len(inbox.search(letters, text)) for text in ("salmon", "üß", "%", "trout", "")] == [1, 1, 1, 0, 3]
    assert len(inbox.search(letters, routing_key="dlq")) == 3
    assert len(inbox.search(letters, group=letters[0].group_key)) >= 1
    assert inbox.discard(letters.filter(pk=letters[0].pk)) == 1
    assert [bytes(one.body) for one in letters.all()] == ["Grüße".encode(), b"%"]
    assert InboxLetter.objects.get(place=Place.DISCARDED).size == 8


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_letters_go_back_into_their_queue_with_what_they_had(
    broker: TestBroker, vhost: str, address: Address, queue_type: str
) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES[:150], ((b"x-queue-type", text(queue_type)),), b"\x10\x00\x02")
        here = watched(broker)
        inbox.take(here, vhost, "dlq", 150, "ada")
        assert inbox.put_back(here, vhost, "dlq", InboxLetter.objects.exclude(body=b"7")) == 149
        _, there = held(connection, "dlq", 149)
    assert [one.body for one in there] == BODIES[:7] + BODIES[8:150]
    assert {edited(one.properties, drop_headers={b"x-delivery-count"}) for one in there} == {b"\x10\x00\x02"}
    assert [bytes(one.body) for one in inbox.letters_of(here, vhost, "dlq")] == [b"7"]


def test_a_message_that_goes_back_keeps_its_exchange_and_key_in_headers(
    broker: TestBroker, vhost: str, address: Address
) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "work", [b"1"])
        here = watched(broker)
        inbox.take(here, vhost, "work", 1, "ada")
        InboxLetter.objects.update(exchange=b"amq.topic", routing_key=b"order.created")
        assert inbox.put_back(here, vhost, "work", InboxLetter.objects.all()) == 1
        _, (letter,) = held(connection, "work", 1)
    assert (letter.exchange, letter.routing_key) == (b"", b"work")
    origin = came_from(headers_of(letter.properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key) == (b"amq.topic", b"order.created")


def test_a_letter_leaves_the_inbox_by_one_way(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", [b"1", b"2", b"3"])
    here = watched(broker)
    inbox.take(here, vhost, "dlq", 3, "ada")
    rows = list(inbox.letters_of(here, vhost, "dlq"))
    replay = start(here, vhost, "dlq", inbox=True)
    assert inbox_storage.leaving(rows[:2], None) == {rows[0].pk, rows[1].pk}
    assert inbox_storage.leaving(rows, replay) == {rows[2].pk}
    assert inbox_storage.leaving(rows, replay) == {rows[2].pk}


def test_letters_stay_in_the_inbox_where_their_queue_is_gone(broker: TestBroker, vhost: str, address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", [b"1"])
        here = watched(broker)
        inbox.take(here, vhost, "dlq", 1, "ada")
        connection.channel().delete(b"dlq", only_empty=True)
    assert inbox.put_back(here, vhost, "dlq", InboxLetter.objects.all()) == 0
    [letter] = inbox.letters_of(here, vhost, "dlq")
    assert (bytes(letter.body), letter.note) == (b"1", "The message was not routed to any queue.")


def stored(*bodies: bytes) -> tuple[Broker, list[InboxLetter]]:
    """Store letters of a queue `dlq` whose broker nobody asks."""
    here = make_broker()
    return here, inbox_storage.store(
        here, "/", "dlq", [Delivery(1, False, b"", b"dlq", b"\0\0", one) for one in bodies], ""
    )


def test_a_letter_that_is_being_sent_is_not_discarded() -> None:
    _, rows = stored(b"1", b"2")
    inbox_storage.leaving(rows[:1], None)
    assert inbox.discard(InboxLetter.objects.all()) == 1
    assert kept() == [b"1", b""]


@pytest.fixture
def slow(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """Let letters go back one by one, each in more time than a hold lasts. Returns how long it was to last; ms."""
    lasted: list[int] = []

    def publish(*_: object, **__: object) -> Iterator[PublishOutcome]:
        lasted.append(QueueHold.objects.get().claimed_until_ms - now_ms())
        yield PublishOutcome(1, Fate.ROUTED)
        QueueHold.objects.update(claimed_until_ms=0)

    monkeypatch.setattr(inbox, "_BACK_AT_ONCE", 1)
    monkeypatch.setattr(inbox, "room_in", lambda *_: None)
    monkeypatch.setattr(inbox, "publish", publish)
    return lasted


def test_it_holds_the_queue_for_as_long_as_letters_go_back(slow: list[int]) -> None:
    here, _ = stored(b"1", b"2", b"3")
    assert inbox.put_back(here, "/", "dlq", InboxLetter.objects.all()) == 3
    assert min(slow) > 80_000


def test_it_puts_no_more_letters_back_once_another_process_has_the_queue(
    slow: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    here, _ = stored(b"1", b"2", b"3")
    publish = inbox.publish

    def overtaken(*_: object, **__: object) -> Iterator[PublishOutcome]:
        yield from publish()
        queue_lock.end_abandoned()

    monkeypatch.setattr(inbox, "publish", overtaken)
    with pytest.raises(queue_lock.QueueBusyError) as error:
        inbox.put_back(here, "/", "dlq", InboxLetter.objects.all())
    assert error.value.sentence.endswith("1 message was put back before the error.")
    assert [bytes(one.body) for one in inbox.letters_of(here, "/", "dlq")] == [b"2", b"3"]


def test_who_lost_a_queue_leaves_the_letters_of_the_next_one_alone() -> None:
    here, rows = stored(b"1")
    with ExitStack() as second:
        with queue_lock.lock(here, "/", "dlq"):
            QueueHold.objects.update(claimed_until_ms=0)
            second.enter_context(queue_lock.lock(here, "/", "dlq"))
            inbox_storage.leaving(rows, None)
        letter = InboxLetter.objects.get()
        assert (letter.place, letter.acknowledged) == (Place.LEAVING, False)
    letter.refresh_from_db()
    assert (letter.place, letter.note) == (Place.HERE, inbox_storage.IN_DOUBT)
