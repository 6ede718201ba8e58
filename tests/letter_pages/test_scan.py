"""A scan groups a queue's letters by the cause of their failure, and gives all of them back."""

from __future__ import annotations

import pytest

from brokers.messages import groups
from brokers.messages import scan as scanning
from brokers.messages.look import FoundLetter, LookReport, look
from brokers.messages.look_plan import QueueFacts, plan
from brokers.messages.scan import MOST_GROUPS, SPANS, GroupTally, WantedLetters, grouped, scan
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import Properties, encode
from tests.support.brokers import TestBroker
from tests.support.letters import watched
from tests.support.looking import address_of, fill


def died(error: str, time_s: int = 1_790_000_000, queue: str = "orders") -> bytes:
    """Return the properties of a letter that was rejected because of an error."""
    death: Table = (
        (b"queue", Field("S", queue.encode())),
        (b"reason", Field("S", b"rejected")),
        (b"count", Field("l", 1)),
        (b"time", Field("T", time_s)),
        (b"exchange", Field("S", b"shop")),
        (b"routing-keys", Field("A", (Field("S", b"order.created"),))),
    )
    headers: Table = (
        (b"x-death", Field("A", (Field("F", death),))),
        (b"x-first-death-queue", Field("S", queue.encode())),
        (b"x-first-death-reason", Field("S", b"rejected")),
        (b"x-exception-message", Field("S", error.encode())),
    )
    return encode(Properties(headers=headers, delivery_mode=2))


def test_letters_of_one_cause_are_one_group() -> None:
    tally = GroupTally()
    for number in range(30):
        tally.add(number + 1, died(f"ProviderTimeout: no answer for order {number}", 1000 + number), b"{}")
    tally.add(31, died("CardRefused: the card is not valid", 1100), b"{}")
    largest, other = tally.groups()
    assert (largest.count, largest.first_s, largest.last_s, largest.sample) == (30, 1000, 1029, 1)
    assert (other.count, other.sample) == (1, 31)
    assert sum(largest.died) == 30
    assert len(largest.died) == len(other.died) <= SPANS


def test_times_of_death_fit_into_the_spans_however_far_apart() -> None:
    tally = GroupTally()
    for time_s in (1_790_000_000, 1_790_000_001, 1_500_000_000, 1_790_086_400):
        tally.add(1, died("Gone", time_s), b"")
    (found,) = tally.groups()
    assert len(found.died) <= SPANS
    assert (found.died[0], sum(found.died)) == (1, 4)


def test_groups_beyond_the_bound_are_counted_together() -> None:
    tally = GroupTally()
    for number in range(MOST_GROUPS + 7):
        tally.add(1, died("Gone", queue=f"queue-{number}"), b"")
    assert (len(tally.groups()), tally.ungrouped) == (MOST_GROUPS, 7)


def test_a_letter_without_a_history_has_a_group_and_no_time() -> None:
    tally = GroupTally()
    tally.add(1, b"\0\0", b"plain")
    (found,) = tally.groups()
    assert (found.count, found.first_s, found.died) == (1, None, ())


def test_each_letter_is_on_one_page_however_large_some_are(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanning, "_KEPT_BYTES", 10)
    sizes = [1, 4, 30, 1, 1, 9, 2, 12, 11, 0]
    letters = [FoundLetter(place, Letter(b"", b"\0\0", b"x" * size)) for place, size in enumerate(sizes, 1)]
    facts = QueueFacts("4.0.5", "classic", 10)
    looked = LookReport(facts, plan(facts), letters)
    shown: list[int] = []
    while page := grouped(looked, WantedLetters(skip=len(shown), keep=4)).letters:
        shown += [one.position for one in page]
    assert shown == list(range(1, 11))


@pytest.mark.django_db(transaction=True)
def test_a_scan_leaves_the_letters_in_the_queue(broker: TestBroker, vhost: str) -> None:
    bodies = [b"%d" % number for number in range(300)]
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", bodies, properties=died("ProviderTimeout: no answer in 10 s"))
    here = watched(broker)
    found = scan(here, vhost, "dlq", 1000, which=WantedLetters(keep=20))
    (group,) = found.groups
    assert (group.count, found.looked.count, len(found.letters)) == (300, 300, 20)
    assert [one.letter.body for one in look(here, vhost, "dlq", 1000).letters] == bodies
    assert group.key == groups.group((first := _delivery(found.letters[0])).properties, first.body).key
    # Those of a text alone, and the second page of them.
    found = scan(here, vhost, "dlq", 1000, which=WantedLetters("29", skip=3, keep=5))
    assert (found.looked.count, found.matching, found.groups[0].count) == (300, 13, 13)
    assert [one.position for one in found.letters] == [291, 292, 293, 294, 295]


def _delivery(found: FoundLetter) -> Delivery:
    letter = found.letter
    return Delivery(1, False, letter.exchange, letter.routing_key, letter.properties, letter.body)
