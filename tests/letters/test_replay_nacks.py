"""RabbitMQ nacks a message that one of its queues rejects, and may keep a copy elsewhere. A replay makes no copies."""

import pytest

from brokers.messages.replay import ledger, mover, target_gate
from brokers.messages.replay.dry_run import dry_run
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.spec import Spec, Target
from brokers.messages.replay.target_probe import Room, TargetProbe
from tests.support.letters import Rejecting, Shop, replay, watched

pytestmark = pytest.mark.django_db(transaction=True)

BODIES = [b"%03d" % number for number in range(50)]
REJECTS = {"x-max-length": 10, "x-overflow": "reject-publish"}
INTO_SOURCE = {"x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
TO_SMALL = Target("queue", queue="small")


@pytest.fixture
def shop(broker, vhost):
    made = Shop(broker, vhost)
    made.die(BODIES)
    yield made
    made.close()


def add_small_queue(shop, arguments):
    shop.channel.queue_declare("small", durable=True, arguments=arguments)
    shop.channel.queue_bind("small", "orders", "#")


def outcomes(job):
    return tuple(job.counts[name] for name in ("sent", "held", "in_doubt", "unroutable"))


def test_messages_that_one_of_two_queues_would_reject_are_held_back(broker, vhost, shop):
    source = watched(broker)
    add_small_queue(shop, {})
    definition = {"max-length": 10, "overflow": "reject-publish"}
    broker.api("PUT", f"policies/{vhost}/full", {"pattern": "^small$", "definition": definition})
    forecast = dry_run(source, Spec(vhost, "dead"))
    assert ([way.count for way in forecast.go], [stay.count for stay in forecast.stay]) == ([10], [40])
    assert "small is at its limit (max-length 10)" in forecast.stay[0].reason
    assert [(copy.queue, copy.count) for copy in forecast.duplicates] == [("small", 10)]
    job = replay(source, vhost)
    assert (job.state, outcomes(job)) == ("done", (10, 40, 0, 0))
    assert job.sentence == "10 sent, 40 held back. A target queue was full or down."
    assert {line.entry.note for line in ledger.lines(job.pk, {LetterOutcome.HELD})} == {forecast.stay[0].reason}
    replay(source, vhost, target=Target("own_queue"))
    assert shop.bodies("work") == BODIES


@pytest.mark.parametrize("limit", [{"x-max-length": 10}, {"x-max-length-bytes": 30}], ids=["length", "bytes"])
def test_a_target_that_dead_letters_what_it_rejects_gets_only_what_fits(broker, vhost, shop, limit):
    source = watched(broker)
    add_small_queue(shop, limit | INTO_SOURCE)
    (stay,) = dry_run(source, Spec(vhost, "dead", target=TO_SMALL)).stay
    assert (stay.count, "dead-letter a copy" in stay.reason) == (40, True)
    assert outcomes(replay(source, vhost, target=TO_SMALL)) == (10, 40, 0, 0)
    assert outcomes(replay(source, vhost, target=TO_SMALL)) == (0, 40, 0, 0)
    assert shop.bodies("small") + shop.bodies("dead") == BODIES


def test_a_nack_that_left_a_copy_is_in_doubt_and_closes_the_route(broker, vhost, shop, monkeypatch):
    source = watched(broker)
    add_small_queue(shop, REJECTS)
    # As if another publisher filled the queue right after the replay had counted.
    monkeypatch.setattr(TargetProbe, "measure", lambda *_: Room(1000))
    monkeypatch.setattr(mover, "PAGE", 5)
    monkeypatch.setattr(mover, "FIRST_PAGE", 5)
    job = replay(source, vhost)
    sent, held, in_doubt, not_delivered = outcomes(job)
    assert (sent, held + in_doubt, not_delivered) == (10, 40, 0)
    assert 0 < in_doubt <= 2 * mover.PAGE
    assert "may still have reached a queue" in job.sentence
    assert target_gate.AFTER_NACK in {line.entry.note for line in ledger.lines(job.pk)}
    replay(source, vhost, target=Target("own_queue"))
    assert shop.bodies("work") == BODIES


def test_a_nack_from_the_only_queue_means_not_delivered(broker, vhost, shop):
    add_small_queue(shop, REJECTS)
    assert outcomes(replay(watched(broker), vhost, target=TO_SMALL)) == (10, 0, 0, 40)
    assert shop.bodies("small") + shop.bodies("dead") == BODIES


def test_a_replay_keeps_pace_with_the_consumers_of_a_small_queue(broker, vhost, shop):
    source = watched(broker)
    add_small_queue(shop, REJECTS)
    with Rejecting(broker, vhost, "small", b"none"):
        assert not dry_run(source, Spec(vhost, "dead")).stay
        assert outcomes(replay(source, vhost)) == (50, 0, 0, 0)
    assert shop.bodies("work") == BODIES
