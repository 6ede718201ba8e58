"""Tests for killing the broker during or after a replay.

Each message must be at its target, in its queue, or reported as missing.
"""

from collections import Counter

import pika
import pytest

from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Target, parse_replay_spec
from brokers.messages.reading.queues import disk_write
from dashboard.messages.queries.replays.doubts import group_unconfirmed_messages
from dashboard.messages.queries.replays.visible_replays import Replay
from tests.brokers.messages.test_replay_failures import running, wait_for_job
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline
from tests.support.rabbitmq.brokers import list_version_params
from tests.support.rabbitmq.own_broker import OwnBroker

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.faults, pytest.mark.timeout(400)]


@pytest.fixture(params=list_version_params())
def own_broker(request, tmp_path):
    node = OwnBroker(tmp_path / "own-rabbitmq", version=request.param)
    yield node
    node.stop()


def create_dead_letters(broker, vhost, count, kind="classic", with_id=True):
    """Return a shop with fresh dead letters. Unless `with_id` is true, every fifth has no message ID."""
    shop = Shop(broker, vhost, kind)

    def properties(number):
        ident = str(number) if with_id or number % 5 else None
        return pika.BasicProperties(delivery_mode=2, message_id=ident)

    shop.dead_letter([b"%d" % number for number in range(count)], properties)
    return shop


def count_bodies(broker, vhost, kind="classic"):
    """Count the messages at the target and in the queue, by body."""
    shop = Shop(broker, vhost, kind)
    return Counter(shop.bodies("work")), Counter(shop.bodies("dead"))


def count_in_doubt(job):
    return len(list(ledger.iter_logged_messages(job.pk, {MessageOutcome.DOUBT})))


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_messages_are_not_resent_after_a_broker_crash(own_broker, kind):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    create_dead_letters(broker, vhost, 1200, kind, with_id=False)
    job = enqueue_replay(register_test_broker(broker), vhost, rate=150, target=Target("queue", queue="work"))
    with running(job) as done:
        # The classic queue has written none of the acknowledgments to disk by then, however old they are.
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 900)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = count_bodies(broker, vhost, kind)
    assert ended.state == "done", ended.detail
    assert set(at_target) | set(in_queue) == {b"%d" % number for number in range(1200)}
    assert max(at_target.values()) == 1
    # Every message that is in both places is listed as in doubt.
    assert len(set(at_target) & set(in_queue)) <= ended.counts["in_doubt"] == count_in_doubt(ended)
    assert not ended.counts.get("missing")
    # Messages without an ID that were already sent are not confused with those that the crash cut off.
    groups = group_unconfirmed_messages(Replay(ended, parse_replay_spec(ended.params), None, hides_target=False))
    assert {(group.cause, group.decision) for group in groups} <= {
        ("redelivered", "again"),
        ("broker_restart", "again"),
        # The node may not have reported its uptime yet.
        ("connection_lost", "again"),
    }
    assert sum(len(group.lines) for group in groups if group.cause == "redelivered") <= len(at_target & in_queue)


def test_messages_restored_by_a_broker_crash_are_not_replayed_twice(own_broker):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    create_dead_letters(broker, vhost, 300)
    source = register_test_broker(broker)
    assert replay(source, vhost).counts["sent"] == 300
    own_broker.kill()
    shop = Shop(own_broker.start(), vhost)
    back = shop.count("dead")
    ended = run_job_inline(enqueue_replay(source, vhost))
    assert (ended.state, ended.counts["sent"], ended.counts.get("sent_before", 0)) == ("done", 0, back)
    assert count_bodies(broker, vhost) == (Counter({b"%d" % number: 1 for number in range(300)}), Counter())


@pytest.mark.parametrize("waits", [True, False])
def test_messages_lost_in_a_broker_crash_are_reported(own_broker, monkeypatch, waits):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    if not waits:
        monkeypatch.setattr(disk_write, "IDLE_WITHIN_S", 0.0)
    create_dead_letters(broker, vhost, 3000)
    job = enqueue_replay(register_test_broker(broker), vhost, rate=300, target=Target("queue", queue="work"))
    with running(job) as done:
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 300)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = count_bodies(broker, vhost)
    gone = 3000 - len(set(at_target) | set(in_queue))
    missing = ended.counts.get("missing", 0)
    # The broker may or may not have persisted the messages in doubt.
    assert missing <= gone <= missing + ended.counts["in_doubt"]
    assert f"{missing:,} messages are missing" in ended.detail or not missing
    assert not (waits and gone)


def test_broker_crash_during_replay_loses_no_identical_messages(own_broker):
    broker = own_broker.start()
    vhost = broker.make_vhost()
    shop = Shop(broker, vhost, "quorum")
    shop.dead_letter([b"%d" % (number // 5) for number in range(500)], lambda _: pika.BasicProperties(delivery_mode=2))
    job = enqueue_replay(register_test_broker(broker), vhost, rate=100, target=Target("queue", queue="work"))
    with running(job) as done:
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 300)
        own_broker.kill()
        own_broker.start()
    (ended,) = done
    at_target, in_queue = count_bodies(broker, vhost, "quorum")
    assert at_target.total() + in_queue.total() >= 500
    assert not ended.counts.get("missing") or "Up to" in ended.detail
    # Every message still in the queue is listed as in doubt.
    assert in_queue.total() == ended.counts["in_doubt"] == count_in_doubt(ended), (ended.state, ended.detail)
