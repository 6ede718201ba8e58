"""A protected replay pauses for a broken consumer, and keeps pace with a slow one."""

from contextlib import closing
from dataclasses import replace

import pika
import pytest

from brokers.jobs.services import resume_job
from brokers.messages.ledger.spec import Target
from brokers.messages.sending.watch import monitor, protection
from brokers.messages.sending.watch.failure_levels import FailureLevels
from brokers.messages.sending.watch.queues import QueueMeter
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from tests.brokers.messages.test_replay_failures import running
from tests.support.messages.consumers import is_consumer_listed
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline
from tests.support.messages.outcomes import Application, check_result, expire_numbers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(400)]
PROTECTED = {"target": Target("own_queue"), "pause_on_failures": True, "max_backlog": 500}


@pytest.mark.parametrize(
    ("kind", "prefetch", "work_s", "max_backlog"),
    [("classic", 0, 0, 500), ("classic", 0, 0.02, None), ("quorum", 250, 0, None), ("quorum", 1, 0.01, 500)],
)
def test_replay_to_a_broken_consumer_pauses_early(broker, vhost, kind, prefetch, work_s, max_backlog, record_property):
    shop = Shop(broker, vhost, kind)
    expire_numbers(shop, 20_000)
    with Application(shop, lambda _: True, prefetch=prefetch, work_s=work_s) as application:
        job = replay(register_test_broker(broker), vhost, **PROTECTED | {"max_backlog": max_backlog})
        shop.wait("dead", 20_000, 60)
    record_property("sent", application.rejected)
    assert (job.state, "too many messages are failing" in job.detail) == ("paused", True)
    assert application.rejected == job.counts["sent"] <= 300
    assert check_result(job).has_failures
    shop.close()


def test_consumer_that_breaks_midway_pauses_the_replay_until_it_is_fixed(shop, watched_broker, vhost):
    expire_numbers(shop, 6000)
    with Application(shop, lambda number: number >= 3000, prefetch=10) as application:
        job = replay(watched_broker, vhost, **PROTECTED)
        shop.wait("dead", 3000)
        assert (job.state, application.rejected <= 750) == ("paused", True)
        application.fails = lambda _: False
        assert run_job_inline(resume_job(job.pk)).state == "done"
        wait_until(lambda: len(application.processed) == 6000 - application.rejected, 30, "the rest is processed")
    assert sorted([*application.processed.elements(), *map(int, shop.bodies("dead"))]) == list(range(6000))


def test_replay_needs_no_acks_from_the_statistics_if_rejections_would_show(
    shop, watched_broker, any_broker, vhost, monkeypatch
):
    fetch_sample = QueueMeter.fetch_sample
    monkeypatch.setattr(QueueMeter, "fetch_sample", lambda *a, **k: replace(fetch_sample(*a, **k), acks=0))
    monkeypatch.setattr(protection, "STATS_LAG_S", 600)
    monkeypatch.setattr(monitor, "MAX_STALL_S", 15.0)
    expire_numbers(shop, 2000)
    with Application(shop, prefetch=10):
        wait_until(lambda: is_consumer_listed(any_broker, vhost, "work"), 30, "the statistics show the prefetch")
        job = replay(watched_broker, vhost, **PROTECTED)
    assert (job.state, job.counts["sent"]) == ("done", 2000)


def test_a_few_failures_do_not_pause_the_replay(shop, watched_broker, vhost):
    expire_numbers(shop, 3000)
    with Application(shop, lambda number: number % 20 == 0):
        job = replay(watched_broker, vhost, **PROTECTED)
    assert (job.state, job.counts["sent"]) == ("done", 3000)


def test_another_queues_failures_do_not_pause_the_replay(shop, watched_broker, vhost):
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    shop.channel.queue_declare("other", durable=True, arguments=arguments)
    expire_numbers(shop, 200)
    with (
        Application(shop) as application,
        running(enqueue_replay(watched_broker, vhost, rate=30, first=200, **PROTECTED)) as done,
    ):
        while not done:
            shop.channel.basic_publish("", "other", b"0", pika.BasicProperties(expiration="0"))
            shop.connection.sleep(0.03)
        assert done[0].state == "done", done[0].detail
        wait_until(lambda: application.processed == dict.fromkeys(range(200), 1), 10, "all are processed once")


def test_backlog_stays_within_the_limit(shop, watched_broker, vhost):
    expire_numbers(shop, 1500)
    job, depths = enqueue_replay(watched_broker, vhost, **PROTECTED | {"max_backlog": 100}), []
    with Application(shop, prefetch=5, work_s=0.005), running(job) as done:
        while not done:
            depths.append(shop.count("work"))
            shop.connection.sleep(0.02)
    assert done[0].counts["sent"] == 1500
    assert 0 < max(depths) <= 100


def test_replay_pauses_if_the_consumer_is_stuck(shop, watched_broker, vhost, monkeypatch):
    monkeypatch.setattr(monitor, "MAX_STALL_S", 1.0)
    expire_numbers(shop, 700)
    shop.channel.basic_qos(prefetch_count=1)
    shop.channel.basic_consume("work", lambda *_: None)
    job = replay(watched_broker, vhost, **PROTECTED)
    assert (job.state, shop.count("work"), shop.count("dead")) == ("paused", 299, 400)
    assert "haven’t been acked" in job.detail


@pytest.mark.parametrize(
    "arguments",
    [
        {},
        # No binding takes the messages' key.
        {"x-dead-letter-exchange": "amq.direct"},
        {"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": "full"},
        {"x-dead-letter-exchange": "amq.direct", "x-dead-letter-routing-key": "expiring"},
        {"x-dead-letter-exchange": "by-headers"},
    ],
)
def test_replay_stops_if_rejected_messages_are_dropped(shop, watched_broker, any_broker, vhost, monkeypatch, arguments):
    monkeypatch.setattr(monitor, "MAX_STALL_S", 15.0)
    for name, limit in (("full", {"x-max-length": 1}), ("expiring", {"x-message-ttl": 0})):
        shop.channel.queue_declare(name, durable=True, arguments=limit)
        shop.channel.queue_bind(name, "amq.direct")
    shop.channel.exchange_declare("by-headers", "headers", arguments={"alternate-exchange": "amq.fanout"})
    shop.channel.queue_bind("dead", "amq.fanout")
    shop.channel.queue_bind("full", "by-headers", arguments={"x-match": "all-with-x", "x-first-death-queue": "lossy"})
    shop.channel.queue_declare("lossy", durable=True, arguments=arguments)
    expire_numbers(shop, 2000)
    with Application(shop, lambda _: True, queue="lossy", prefetch=10) as application:
        wait_until(lambda: is_consumer_listed(any_broker, vhost, "lossy"), 30, "the statistics show the prefetch")
        job = replay(watched_broker, vhost, **PROTECTED | {"target": Target("queue", queue="lossy")})
    assert (job.state, application.rejected, shop.count("dead")) == ("paused", 300, 1700)


def test_consumer_that_breaks_midway_drops_few_messages(shop, watched_broker, vhost, monkeypatch):
    monkeypatch.setattr(monitor, "MAX_STALL_S", 15.0)
    shop.channel.queue_declare("lossy", durable=True)
    expire_numbers(shop, 6000)
    with Application(shop, lambda number: number >= 1000, queue="lossy", prefetch=100) as application:
        job = replay(watched_broker, vhost, **PROTECTED | {"target": Target("queue", queue="lossy")})
    assert (job.state, len(application.processed)) == ("paused", 1000)
    assert 0 < application.rejected <= 3300


def test_delayed_retries_are_no_successes(shop, watched_broker, any_broker, vhost, monkeypatch):
    if any_broker.release < (4, 3):
        pytest.skip("Delayed retry needs RabbitMQ 4.3.")
    monkeypatch.setattr(monitor, "MAX_STALL_S", 15.0)
    delay = {"x-queue-type": "quorum", "x-delayed-retry-type": "all", "x-delayed-retry-min": 600_000}
    route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    shop.channel.queue_declare("patient", durable=True, arguments=delay | route)
    expire_numbers(shop, 2000)
    with Application(shop, lambda _: True, queue="patient", prefetch=10, requeue=True) as application:
        wait_until(lambda: is_consumer_listed(any_broker, vhost, "patient"), 30, "the statistics show the prefetch")
        job = replay(watched_broker, vhost, **PROTECTED | {"target": Target("queue", queue="patient")})
    assert (job.state, application.rejected) == ("paused", 300)


def test_purged_failure_queue_proves_no_success(shop, watched_broker, vhost):
    expire_numbers(shop, 10)
    with closing(QueueMeter(watched_broker, vhost, "test")) as meter:
        levels = FailureLevels(0, "parked", {}, meter)
        levels.add_queue("dead")
        levels.measure()
        assert levels.counted_live == {"dead"}
        shop.channel.queue_purge("dead")
        levels.measure()
        assert not levels.counted_live


def test_failed_measurement_does_not_disable_protection(shop, watched_broker, vhost, monkeypatch):
    fetch_sample = QueueMeter.fetch_sample

    def fail_once(*_):
        monkeypatch.setattr(QueueMeter, "fetch_sample", fetch_sample)
        raise build_reply_timeout_error("the broker", 10)

    monkeypatch.setattr(QueueMeter, "fetch_sample", fail_once)
    expire_numbers(shop, 2000)
    with Application(shop, lambda _: True) as application:
        job = replay(watched_broker, vhost, **PROTECTED)
        shop.wait("dead", 2000)
    assert (job.state, job.counts["in_doubt"], 0 < application.rejected <= 300) == ("paused", 0, True)
