"""A replay doesn't make a crash lose dead letters, and reports the ones that a crash may have lost."""

import time
from contextlib import ExitStack, suppress

import pika
import pytest

from brokers.jobs.models import Job
from brokers.messages.ledger.spec import Target
from brokers.messages.ledger.watch_state import load_watch
from brokers.messages.reading.queues import disk_write
from tests.brokers.messages.test_replay_failures import running, wait_for_job
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay
from tests.support.messages.outcomes import Application, check_result, expire_numbers
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.rabbitmq.versions import list_selected_versions
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.faults, pytest.mark.timeout(600)]
SOURCE = Target("own_queue")
PAGE = {"target": SOURCE, "pause_on_failures": True, "max_backlog": 500}
BURST = {b"new %d" % number for number in range(30)}


class ConsumerUntilKill(Application):
    def _run(self):
        with suppress(pika.exceptions.AMQPConnectionError):
            super()._run()


@pytest.fixture
def node(tmp_path):
    """A node of the newest selected version."""
    made = OwnBroker(tmp_path / "rabbitmq", 240, version=[None, *list_selected_versions()][-1])
    yield made
    made.stop()


def create_shop(broker, count, kind="classic"):
    shop = Shop(broker, broker.make_vhost(), kind)
    expire_numbers(shop, count)
    return shop


def dead_letter_burst(shop):
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-message-ttl": 0}
    shop.channel.queue_declare("other", durable=True, arguments=arguments)
    for body in BURST:
        shop.channel.basic_publish("", "other", body, pika.BasicProperties(delivery_mode=2))


def test_new_dead_letters_survive_a_crash_during_a_replay_or_its_watch(node):
    broker = node.start()
    row = register_test_broker(broker)
    page, rate = (create_shop(broker, 1500) for _ in range(2))
    watched, quorum = (create_shop(broker, 10, kind) for kind in ("classic", "quorum"))
    time.sleep(12)  # The backlog is old, and so on disk.
    jobs = [enqueue_replay(row, page.vhost, **PAGE), enqueue_replay(row, rate.vhost, target=SOURCE, rate=15)]
    with ExitStack() as stack:
        consumer = stack.enter_context(ConsumerUntilKill(page, prefetch=10, work_s=0.13))
        for job in jobs:
            stack.enter_context(running(job))
            wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 100)
        # By now the burst is too small to trigger the protection, which would give the queue a rest.
        wait_until(lambda: len(consumer.processed) >= 200, 90, "the consumer is at work")
        ended, safe = (replay(row, shop.vhost, target=SOURCE) for shop in (watched, quorum))
        for shop in (page, rate, watched):
            dead_letter_burst(shop)
        kill_at = time.monotonic() + 25
        while time.monotonic() < kill_at:
            assert not check_result(ended).warnings
            time.sleep(0.5)
        assert Job.objects.filter(state="running").count() == 2
        node.kill()
        node.start()
        Job.objects.filter(pk=jobs[1].pk).update(params=jobs[1].params | {"rate": None})
        with Application(Shop(broker, page.vhost), prefetch=10):
            wait_until(lambda: not Job.objects.filter(state="running").exists(), 240, "the replays end")
    for shop in (page, rate, watched):
        assert BURST - set(Shop(broker, shop.vhost).bodies("dead")) == set()
    Job.objects.update(follow_up_ms=0)
    for job in (*jobs, ended):
        assert "use a quorum dead-letter queue" in check_result(job).summary
        assert (job.state, job.counts["possible_loss"]) == ("done", 1)
    assert not check_result(safe).warnings


@pytest.mark.parametrize("has_ids", [True, False])
def test_originals_that_a_crash_restores_are_no_failures(node, monkeypatch, has_ids):
    broker = node.start()
    shop = Shop(broker, broker.make_vhost())
    origin = {"x-original-exchange": "orders", "x-original-routingKey": "order.created"}
    for number in range(400):
        properties = pika.BasicProperties(delivery_mode=2, message_id=str(number) if has_ids else None, headers=origin)
        shop.channel.basic_publish("", "dead", b"%d" % number, properties)
    # Without a rest, the queue writes no acks.
    monkeypatch.setattr(disk_write, "IDLE_WITHIN_S", 0.0)
    options = PAGE | {"target": Target("queue", queue="work")}
    job = enqueue_replay(register_test_broker(broker), shop.vhost, rate=40, **options)
    with ConsumerUntilKill(shop), running(job):
        wait_for_job(job, lambda found: found.counts.get("sent", 0) >= 200)
        node.kill()
        with Application(Shop(node.start(), shop.vhost)):
            wait_until(lambda: not Job.objects.filter(state="running").exists(), 240, "the replay ends")
    result = check_result(job)
    assert (job.state, load_watch(job.progress).max_failures, result.has_failures) == ("done", 0, False)
    assert job.counts["safety_copies" if has_ids else "in_doubt"] >= 100
    assert "Messages may have been lost" in job.detail
