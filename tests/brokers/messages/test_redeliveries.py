"""Tests for classifying messages that a queue redelivers after an interrupted replay."""

import pytest

from brokers.core.clock import now_ms
from brokers.jobs.models import Job
from brokers.messages.ledger import ledger
from brokers.messages.ledger import redeliveries as found
from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.ledger.redeliveries import RedeliveryCheckResult, load_redelivery_tracker
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import ReplaySpec, serialize_replay_spec
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db

WITH_ID = encode_properties(Properties(message_id=b"7"))
WITHOUT = encode_properties(Properties())


def build_message(properties=WITH_ID, redelivered=True):
    return Delivery(1, redelivered, b"", b"dead", properties, b"")


@pytest.fixture
def source(monkeypatch):
    """A broker that hasn't restarted recently."""
    monkeypatch.setattr(found, "fetch_last_restart_ms", lambda _: 1)
    return make_broker("b")


def record_replay(broker, outcomes, heard=0, digest=b"a"):
    """Write the ledger of a replay with one batch of identical messages.

    `heard` is the number of batches whose acknowledgments reached the queue.
    """
    job = Job.objects.create(
        kind="replay",
        created_ms=1,
        broker=broker,
        source=build_queue_lock_key(broker.pk, "/", "dead"),
        params=serialize_replay_spec(ReplaySpec("/", "dead")),
        progress={"heard": heard},
    )
    ledger.log_message_batch(
        job.pk, 0, [Entry(digest, b"", b"work", 1, False, None) for _ in outcomes], bytes(outcomes)
    )
    ledger.save_batch_outcomes(job.pk, 0, bytes(outcomes))
    job.state = "done"
    job.save()
    return job


def test_already_replayed_message_is_recognized_by_its_id(source):
    job = record_replay(source, [MessageOutcome.SENT])
    known = load_redelivery_tracker(source, "/", "dead", job.pk)
    assert known.classify(build_message(), b"a").outcome is MessageOutcome.SENT
    # A second message with the same ID and content was never sent.
    assert known.classify(build_message(), b"a") == RedeliveryCheckResult()
    assert known.classify(build_message(), b"another") == RedeliveryCheckResult()


def test_redelivered_message_without_an_id_may_be_a_duplicate(source):
    job = record_replay(source, [MessageOutcome.SENT, MessageOutcome.SENT])
    known = load_redelivery_tracker(source, "/", "dead", job.pk)
    told = [known.classify(build_message(WITHOUT), b"a") for _ in range(3)]
    assert told == [
        RedeliveryCheckResult(MessageOutcome.DOUBT, ledger.REDELIVERED_NOTE, ledger.Repeat.REDELIVERED)
    ] * 2 + [RedeliveryCheckResult()]


def test_message_without_the_redelivered_flag_is_treated_as_new(source):
    job = record_replay(source, [MessageOutcome.SENT])
    assert (
        load_redelivery_tracker(source, "/", "dead", job.pk).classify(build_message(redelivered=False), b"a")
        == RedeliveryCheckResult()
    )


@pytest.mark.parametrize(
    ("heard", "is_quorum", "outcome"), [(0, False, MessageOutcome.SENT), (1, False, None), (0, True, None)]
)
def test_classic_queue_can_lose_the_flag_of_an_unconfirmed_ack(source, monkeypatch, heard, is_quorum, outcome):
    job = record_replay(source, [MessageOutcome.SENT], heard)
    monkeypatch.setattr(found, "fetch_last_restart_ms", lambda _: now_ms() + 1000)
    known = load_redelivery_tracker(source, "/", "dead", job.pk, is_quorum=is_quorum)
    assert known.classify(build_message(redelivered=False), b"a").outcome == outcome


@pytest.mark.parametrize(
    ("minutes", "options", "outcome"),
    [
        (-1, {}, None),
        (1, {}, MessageOutcome.SENT_BEFORE),
        (None, {}, MessageOutcome.SENT_BEFORE),
        (13, {}, None),
        (0.5, {"is_quorum": True}, MessageOutcome.SENT_BEFORE),
        (2, {"is_quorum": True}, None),
        (1, {"counted_ms": 1, "has_grown": False}, None),
    ],
)
def test_only_acks_just_before_a_restart_can_be_lost(source, monkeypatch, minutes, options, outcome):
    record_replay(source, [MessageOutcome.SENT], heard=1)
    monkeypatch.setattr(found, "fetch_last_restart_ms", lambda _: minutes and now_ms() + int(60_000 * minutes))
    assert load_redelivery_tracker(source, "/", "dead", **options).classify(build_message(), b"a").outcome == outcome


def test_acks_before_a_long_outage_can_be_lost(source, monkeypatch):
    record_replay(source, [MessageOutcome.SENT], heard=1)
    BrokerEvent.objects.create(broker=source, kind="unreachable", at_ms=now_ms() + 10_000)
    monkeypatch.setattr(found, "fetch_last_restart_ms", lambda _: now_ms() + 86_400_000)
    verdict = load_redelivery_tracker(source, "/", "dead").classify(build_message(), b"a")
    assert verdict.outcome is MessageOutcome.SENT_BEFORE


def test_message_that_another_replay_may_have_sent_is_skipped(source):
    other = record_replay(source, [MessageOutcome.DOUBT], heard=1)
    Job.objects.filter(pk=other.pk).update(counts={"in_doubt": 1})
    verdict = load_redelivery_tracker(source, "/", "dead").classify(build_message(), b"a")
    assert (verdict.outcome, f"Replay {other.pk} " in verdict.note) == (MessageOutcome.HELD, True)
    # In its own replay, the message keeps its ledger line.
    assert load_redelivery_tracker(source, "/", "dead", other.pk).classify(build_message(), b"a").line == (0, 0)
