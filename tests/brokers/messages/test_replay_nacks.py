"""RabbitMQ nacks a message that one of its queues rejects, and may keep a copy elsewhere. A replay makes no copies."""

import pytest

from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger import doubt_log, ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.sending.loop import mover, target_gate
from brokers.messages.sending.loop.target_probe import FreeSpace, TargetQueueInspector
from tests.support.messages.dead_letters import RejectingConsumer, Shop, register_test_broker, replay

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BODIES = [b"%03d" % number for number in range(50)]
REJECTS = {"x-max-length": 10, "x-overflow": "reject-publish"}
INTO_SOURCE = {"x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
TO_SMALL = Target("queue", queue="small")


@pytest.fixture
def shop(broker, vhost):
    made = Shop(broker, vhost)
    made.dead_letter(BODIES)
    yield made
    made.close()


def add_small_queue(shop, arguments):
    shop.channel.queue_declare("small", durable=True, arguments=arguments)
    shop.channel.queue_bind("small", "orders", "#")


def outcomes(job):
    return tuple(job.counts[name] for name in ("sent", "held", "in_doubt", "unroutable"))


@pytest.mark.slow
def test_replay_skips_messages_that_a_full_queue_would_reject(broker, vhost, shop):
    source = register_test_broker(broker)
    add_small_queue(shop, {})
    definition = {"max-length": 10, "overflow": "reject-publish"}
    broker.api("PUT", f"policies/{vhost}/full", {"pattern": "^small$", "definition": definition})
    forecast = dry_run_replay(source, ReplaySpec(vhost, "dead"))
    assert ([way.count for way in forecast.go], [stay.count for stay in forecast.stay]) == ([10], [40])
    assert "small is at its limit (max-length 10)" in forecast.stay[0].reason
    assert [(copy.queue, copy.count) for copy in forecast.duplicates] == [("small", 10)]
    job = replay(source, vhost)
    assert (job.state, outcomes(job)) == ("done", (10, 40, 0, 0))
    assert job.detail == "10 sent, 40 held back. A target queue was full or down."
    assert {line.entry.note for line in ledger.iter_logged_messages(job.pk, {MessageOutcome.HELD})} == {
        forecast.stay[0].reason
    }
    replay(source, vhost, target=Target("own_queue"))
    assert shop.bodies("work") == BODIES


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"x-max-length": 10}, {"x-max-length-bytes": 30}], ids=["length", "bytes"])
def test_length_limited_target_receives_only_what_fits(broker, vhost, shop, limit):
    source = register_test_broker(broker)
    add_small_queue(shop, limit | INTO_SOURCE)
    (stay,) = dry_run_replay(source, ReplaySpec(vhost, "dead", target=TO_SMALL)).stay
    assert (stay.count, "dead-letter a copy" in stay.reason) == (40, True)
    assert outcomes(replay(source, vhost, target=TO_SMALL)) == (10, 40, 0, 0)
    assert outcomes(replay(source, vhost, target=TO_SMALL)) == (0, 40, 0, 0)
    assert shop.bodies("small") + shop.bodies("dead") == BODIES


def test_nacked_message_may_have_reached_another_queue(broker, vhost, shop, monkeypatch):
    source = register_test_broker(broker)
    add_small_queue(shop, REJECTS)
    # As if another publisher filled the queue right after the replay had counted.
    monkeypatch.setattr(TargetQueueInspector, "measure_free_space", lambda *_: FreeSpace(1000))
    monkeypatch.setattr(mover, "BATCH_SIZE", 5)
    monkeypatch.setattr(mover, "FIRST_BATCH_SIZE", 5)
    job = replay(source, vhost)
    sent, held, in_doubt, not_delivered = outcomes(job)
    assert (sent, held + in_doubt, not_delivered) == (10, 40, 0)
    assert 0 < in_doubt <= 2 * mover.BATCH_SIZE
    assert "may still have reached a queue" in job.detail
    assert {record.cause for record in doubt_log.read_unconfirmed_batch_records(job.progress).values()} == {
        doubt_log.Cause.NACKED
    }
    assert target_gate.AFTER_NACK in {line.entry.note for line in ledger.iter_logged_messages(job.pk)}
    replay(source, vhost, target=Target("own_queue"))
    assert shop.bodies("work") == BODIES


def test_nack_from_the_only_queue_marks_the_message_undelivered(broker, vhost, shop):
    add_small_queue(shop, REJECTS)
    assert outcomes(replay(register_test_broker(broker), vhost, target=TO_SMALL)) == (10, 0, 0, 40)
    assert shop.bodies("small") + shop.bodies("dead") == BODIES


def test_replay_does_not_overflow_a_small_queue(broker, vhost, shop):
    source = register_test_broker(broker)
    add_small_queue(shop, REJECTS)
    with RejectingConsumer(broker, vhost, "small", b"none"):
        assert not dry_run_replay(source, ReplaySpec(vhost, "dead")).stay
        assert outcomes(replay(source, vhost)) == (50, 0, 0, 0)
    assert shop.bodies("work") == BODIES
