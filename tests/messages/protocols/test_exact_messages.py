"""Generated messages reach a handler again as they first did, whichever way they take through Warren."""

import io
import json
import random

import pytest

from brokers.messages.files.export import export_messages
from brokers.messages.files.read import read_message_file
from brokers.messages.files.spool import Spool
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, MessageSelection, PutBackSpec, Target
from brokers.messages.models import load_queue_protocol
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.sending.publishing.publisher import publish_messages
from brokers.rabbitmq.amqp.raw_message import message_to_json
from tests.messages.auto_scans.site import poll_now
from tests.support.examples import USES_ALL_EXAMPLES
from tests.support.messages.amqp10 import generate_amqp091_properties, generate_amqp10_message

pytestmark = [pytest.mark.slow, pytest.mark.amqp10, pytest.mark.timeout(400)]
COUNT = 1000 if USES_ALL_EXAMPLES else 200
WORK = Target("queue", queue="work")


def publish_generated_messages(shop, handlers, count=COUNT, key="order.created"):
    chance = random.Random(key)
    for number in range(count):
        if chance.random() < 0.5:
            message = generate_amqp10_message(chance, number, has_foreign_types=handlers == ("1.0",))
            shop.app.publish([message], key=key)
        else:
            properties = generate_amqp091_properties(chance, has_foreign_types=handlers == ("0-9-1",))
            shop.channel.basic_publish("orders", key, b"%05d" % number, properties)


def replay(shop):
    shop.run(target=WORK)


def replay_from_archive(shop):
    shop.run(kind=ArchiveSpec)
    shop.run(target=WORK, from_archive=True)


def delete_and_put_back(shop):
    deletion = shop.run(kind=DeleteSpec, keeps_undo=True)
    assert shop.count("dead") == 0
    shop.run(kind=PutBackSpec, undo_of=deletion.pk)
    replay(shop)


def export_and_publish(shop):
    with Spool() as spool:
        export_messages(shop.row, shop.vhost, "dead", COUNT, spool, "maya", allow_masks=True)
        text = "\n".join(json.dumps(message_to_json(message.raw)) for message in spool)
    shop.channel.queue_purge("dead")
    messages = [entry.message for entry in read_message_file(io.BytesIO(text.encode()))]
    outcomes = publish_messages(shop.row, shop.vhost, "", messages, key="work")
    assert [one for one in outcomes if one.fate != "routed"] == []


WAYS = (replay, replay_from_archive, delete_and_put_back, export_and_publish)


@pytest.mark.parametrize("handler", ["0-9-1", "1.0"])
def test_known_handler_gets_the_same_messages(shop, handler):
    shop.show_consumers(work=(handler,))
    for way in WAYS:
        publish_generated_messages(shop, (handler,))
        first = shop.receive(handler, "work", COUNT, reject=True)
        shop.wait("dead", COUNT)
        way(shop)
        assert shop.receive(handler, "work", COUNT) == first, way.__name__
        assert shop.count("dead") == 0


@pytest.mark.parametrize("consumers", [(), ("0-9-1", "1.0")], ids=["unknown", "both"])
def test_both_handlers_get_the_same_messages(shop, consumers):
    shop.show_consumers(work=consumers)
    for way in WAYS:
        for handler in ("0-9-1", "1.0"):
            publish_generated_messages(shop, ())
            first = shop.receive(handler, "work", COUNT, reject=True)
            shop.wait("dead", COUNT)
            way(shop)
            assert shop.receive(handler, "work", COUNT) == first, (way.__name__, handler)
            assert shop.count("dead") == 0, way.__name__


def test_peeks_keep_the_order_and_select_what_a_replay_finds(shop):
    publish_generated_messages(shop, ())
    first = shop.receive("1.0", "work", COUNT, reject=True)
    shop.wait("dead", COUNT)
    poll_now(shop.row.pk)
    digests = [message.digest for message in peek_queue(shop.row, shop.vhost, "dead", COUNT).messages]
    assert [message.digest for message in peek_queue(shop.row, shop.vhost, "dead", 7).messages] == digests[:7]
    shop.run(target=WORK, select=MessageSelection(digests=tuple(digests[5::2])))
    assert shop.receive("1.0", "work", len(first[5::2])) == first[5::2]
    replay(shop)
    assert shop.receive("1.0", "work", COUNT - len(first[5::2])) == first[:5] + first[6::2]


def test_shared_dead_letter_queue_serves_each_source_in_its_protocol(shop):
    handlers = {"old": "0-9-1", "new": "1.0"}
    for queue in handlers:
        shop.declare(queue)
        shop.channel.queue_bind(queue, "orders", queue)
    shop.show_consumers(**{queue: (handler,) for queue, handler in handlers.items()})
    first = {queue: [] for queue in handlers}
    for turn in range(3):
        for queue, handler in handlers.items():
            publish_generated_messages(shop, ("1.0",) if handler == "1.0" else (), 30, queue)
            first[queue] += shop.receive(handler, queue, 30, reject=True)
        shop.wait("dead", 60 * (turn + 1))
    shop.run()
    assert {queue: shop.receive(handler, queue, 90) for queue, handler in handlers.items()} == first


@pytest.mark.parametrize("shop", ["quorum"], indirect=True)
def test_comparing_leaves_a_replay_the_last_deliveries(shop):
    shop.dead_letter([b"a", b"b"])
    poll_now(shop.row.pk)
    for _ in range(10):
        assert len(peek_queue(shop.row, shop.vhost, "dead", 10).messages) == 2
    load_queue_protocol(shop.row.pk, shop.vhost, "dead").save_changes(chosen="0-9-1")
    assert shop.run(target=WORK).counts["sent"] == 2
