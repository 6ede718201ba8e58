"""Letters that a queue gives back after a break: what becomes of each."""

from __future__ import annotations

import pytest

from brokers.jobs.models import Job
from brokers.leases import now_ms
from brokers.messages.replay import departures as found
from brokers.messages.replay import ledger
from brokers.messages.replay.departures import CAME_AGAIN, Verdict, departures
from brokers.messages.replay.ledger import Entry, LetterOutcome
from brokers.messages.replay.replay_job import source_of
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db

WITH_ID = encode(Properties(message_id=b"7"))
WITHOUT = encode(Properties())


def letter(properties=WITH_ID, redelivered=True):
    return Delivery(1, redelivered, b"", b"dead", properties, b"")


@pytest.fixture
def source(monkeypatch):
    """A broker that has not been restarted for long."""
    monkeypatch.setattr(found, "last_restart", lambda _: 1)
    return make_broker("b")


def replayed(broker, outcomes, heard=0, digest=b"a"):
    """Write the ledger of a replay with one page of equal letters; it told its queue of so many pages."""
    job = Job.objects.create(
        kind="replay", created_ms=1, broker=broker, source=source_of(broker.pk, "/", "dead"), progress={"heard": heard}
    )
    ledger.write(job.pk, 0, [Entry(digest, b"", b"work", 1, False, None) for _ in outcomes], bytes(outcomes))
    ledger.settle(job.pk, 0, bytes(outcomes))
    job.state = "done"
    job.save()
    return job


def test_a_letter_with_an_id_that_was_sent_leaves_for_good(source):
    job = replayed(source, [LetterOutcome.SENT])
    known = departures(source, "/", "dead", job.pk)
    assert known.judge(letter(), b"a").outcome is LetterOutcome.SENT
    # The queue may have written none of several acknowledgements.
    assert known.judge(letter(), b"a").outcome is LetterOutcome.SENT
    assert known.judge(letter(), b"another") == Verdict()


def test_without_an_id_it_may_be_a_copy_once_for_each_that_was_sent(source):
    job = replayed(source, [LetterOutcome.SENT, LetterOutcome.SENT])
    known = departures(source, "/", "dead", job.pk)
    told = [known.judge(letter(WITHOUT), b"a") for _ in range(3)]
    assert told == [Verdict(LetterOutcome.DOUBT, CAME_AGAIN)] * 2 + [Verdict()]


def test_a_letter_that_nobody_had_before_is_new(source):
    job = replayed(source, [LetterOutcome.SENT])
    assert departures(source, "/", "dead", job.pk).judge(letter(redelivered=False), b"a") == Verdict()


@pytest.mark.parametrize(("restarted_ms", "outcome"), [(1, None), (2**62, LetterOutcome.SENT_BEFORE), (None, 12)])
def test_what_a_queue_has_heard_comes_again_only_after_a_restart(source, monkeypatch, restarted_ms, outcome):
    replayed(source, [LetterOutcome.SENT], heard=1)
    monkeypatch.setattr(found, "last_restart", lambda _: restarted_ms)
    assert departures(source, "/", "dead").judge(letter(), b"a").outcome == outcome
    assert now_ms() < 2**62


def test_what_a_replay_left_in_doubt_waits_for_a_person(source):
    other = replayed(source, [LetterOutcome.DOUBT], heard=1)
    Job.objects.filter(pk=other.pk).update(counts={"in_doubt": 1})
    verdict = departures(source, "/", "dead").judge(letter(), b"a")
    assert (verdict.outcome, f"Replay {other.pk} " in verdict.note) == (LetterOutcome.HELD, True)
    # For its own replay it stands where it stood.
    assert departures(source, "/", "dead", other.pk).judge(letter(), b"a").line == (0, 0)
