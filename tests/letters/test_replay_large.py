"""Large letters go alone: over one that is too large a broker closes the channel, and puts all others in doubt."""

from types import SimpleNamespace

import pika
import pytest

from brokers.messages.replay import page as pages
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.page import Page, PageLetter
from brokers.messages.replay.page_publisher import Flight
from brokers.rabbitmq.amqp.errors import closed
from tests.letters.test_replay import SENT, counts
from tests.support.letters import Shop, replay, watched


@pytest.mark.parametrize(("letters", "outcome"), [(1, LetterOutcome.REFUSED), (2, LetterOutcome.DOUBT)])
def test_a_letter_that_went_alone_is_what_was_refused(letters, outcome):
    tags = iter(range(1, 9))
    channel = SimpleNamespace(connection=None, error=None, publish=lambda *_: next(tags))
    out = SimpleNamespace(exchange=b"", routing_key=b"work", properties=b"")
    source = SimpleNamespace(letter=SimpleNamespace(body=b""))
    flight, page = (
        Flight(channel, lambda _: LetterOutcome.REFUSED),
        Page(0, [PageLetter(source, None, out) for _ in range(letters)]),
    )
    flight.publish(page)
    channel.error = closed(406, "PRECONDITION_FAILED - message size 17 is larger than 16", "there", connection=False)
    flight.give_up()
    assert {one.outcome for one in page.letters} == {outcome}


@pytest.mark.django_db(transaction=True)
def test_a_large_letter_goes_alone(broker, vhost, monkeypatch):
    shop = Shop(broker, vhost)
    shop.die([b"large" * 100 if number in {30, 90} else b"%d" % number for number in range(300)])
    alone = []
    publish = Flight.publish

    def watch(flight, page):
        if any(len(one.source.letter.body) >= 500 for one in page.letters):
            alone.append(len(flight) + len(page.letters))
        return publish(flight, page)

    monkeypatch.setattr(pages, "LARGE", 500)
    monkeypatch.setattr(Flight, "publish", watch)
    assert counts(replay(watched(broker), vhost)) == SENT | {"sent": 300}
    assert alone == [1, 1]
    shop.close()


@pytest.mark.django_db(transaction=True)
def test_a_letter_without_room_for_the_headers_of_a_replay_is_held_alone(broker, vhost):
    shop = Shop(broker, vhost)
    trace = pika.BasicProperties(headers={"x-exception-stacktrace": "T" * 130_950})
    shop.die([b"0", b"1", b"2", b"3"], lambda number: trace if number == 1 else pika.BasicProperties())
    assert counts(replay(watched(broker), vhost)) == SENT | {"sent": 3, "held": 1, "left": 1}
    assert shop.bodies("work") == [b"0", b"2", b"3"]
    shop.close()
