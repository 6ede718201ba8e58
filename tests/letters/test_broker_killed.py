"""Brokers that are killed in or after a replay: each letter is at its target, in its queue, or said to be missing."""

from __future__ import annotations

from collections import Counter

import pika
import pytest

from brokers.messages.replay import ledger, queue_pass
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.spec import Target
from tests.letters.test_bad_ground import running, until
from tests.support.letters import Shop, go_on, replay, start, watched

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.faults, pytest.mark.timeout(400)]


def dead_letters(broker, vhost, count, kind="classic", with_id=True):
    """Return a shop with letters that died a moment ago. Every fifth has no ID of its own unless `with_id`."""
    shop = Shop(broker, vhost, kind)

    def properties(number):
        ident = str(number) if with_id or number % 5 else None
        return pika.BasicProperties(delivery_mode=2, message_id=ident)

    shop.die([b"%d" % number for number in range(count)], properties)
    return shop


def there(broker, vhost, kind="classic"):
    """Count the letters at the target and in the queue by their bodies."""
    shop = Shop(broker, vhost, kind)
    return Counter(shop.bodies("work")), Counter(shop.bodies("dead"))


def listed(job):
    """Return the digests of the letters that a person has to decide on."""
    return len(list(ledger.lines(job.pk, {LetterOutcome.DOUBT})))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_what_a_killed_broker_gives_back_is_not_sent_again(own_broker, kind):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    dead_letters(broker, vhost, 1200, kind, with_id=False)
    job = start(watched(broker), vhost, rate=150, target=Target("queue", queue="work"))
    with running(job) as done:
        # Of the classic queue's acknowledgements none is on its disk by then, however old they are.
        until(job, lambda found: found.counts.get("sent", 0) >= 900)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = there(broker, vhost, kind)
    assert ended.state == "done", ended.sentence
    assert set(at_target) | set(in_queue) == {b"%d" % number for number in range(1200)}
    assert max(at_target.values()) == 1
    # Whatever is in both places is listed.
    assert len(set(at_target) & set(in_queue)) <= ended.counts["in_doubt"] == listed(ended)
    assert not ended.counts.get("missing")


def test_what_comes_back_after_the_end_is_known_to_the_next_replay(own_broker):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    dead_letters(broker, vhost, 300)
    source = watched(broker)
    assert replay(source, vhost).counts["sent"] == 300
    own_broker.kill()
    shop = Shop(own_broker.start(), vhost)
    back = shop.count("dead")
    ended = go_on(start(source, vhost))
    assert (ended.state, ended.counts["sent"], ended.counts.get("sent_before", 0)) == ("done", 0, back)
    assert there(broker, vhost) == (Counter({b"%d" % number: 1 for number in range(300)}), Counter())


@pytest.mark.parametrize("waits", [True, False])
def test_letters_that_the_broker_had_not_written_are_said_to_be_missing(own_broker, monkeypatch, waits):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    if not waits:
        monkeypatch.setattr(queue_pass, "IDLE_WITHIN_S", 0.0)
    dead_letters(broker, vhost, 3000)
    job = start(watched(broker), vhost, rate=300, target=Target("queue", queue="work"))
    with running(job) as done:
        until(job, lambda found: found.counts.get("sent", 0) >= 300)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = there(broker, vhost)
    gone = 3000 - len(set(at_target) | set(in_queue))
    missing = ended.counts.get("missing", 0)
    # Of those in doubt nobody knows whether the broker had written them.
    assert missing <= gone <= missing + ended.counts["in_doubt"]
    assert f"{missing:,} messages are missing" in ended.sentence or not missing
    assert not (waits and gone)


def test_letters_that_look_like_ones_that_were_sent_are_not_missing_for_sure(own_broker):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    shop = Shop(broker, vhost, "quorum")
    shop.die([b"%d" % (number // 5) for number in range(500)], lambda _: pika.BasicProperties(delivery_mode=2))
    job = start(watched(broker), vhost, rate=100, target=Target("queue", queue="work"))
    with running(job) as done:
        until(job, lambda found: found.counts.get("sent", 0) >= 300)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = there(broker, vhost, "quorum")
    assert at_target.total() + in_queue.total() >= 500
    assert not ended.counts.get("missing") or "Up to" in ended.sentence
    # Whatever is still in the queue is listed.
    assert in_queue.total() == ended.counts["in_doubt"] == listed(ended), (ended.state, ended.sentence)
