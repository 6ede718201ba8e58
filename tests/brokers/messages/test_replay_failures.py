"""Tests that a replay ends in a clear state and loses no message, whatever fails midway."""

import threading
import time
from contextlib import contextmanager
from urllib.parse import quote

import pika
import pytest
from django.db import connections

from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from tests.brokers.messages.test_replay import counts
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

COUNT = 300
BODIES = [b"%d" % number for number in range(COUNT)]


@pytest.fixture(params=["classic", "quorum"])
def shop(request, any_broker, vhost):
    made = Shop(any_broker, vhost, request.param)
    made.dead_letter(BODIES)
    yield made
    made.close()


def add_broker_with_own_user(any_broker, vhost):
    """Add a broker with a dedicated user.

    Return the broker, the username and a function that sets the user's write permission.
    """
    name, password = any_broker.make_monitoring_user("/", vhost)

    def set_write_permission(expression):
        row = {"configure": ".*", "write": expression, "read": ".*"}
        any_broker.api("PUT", f"permissions/{quote(vhost, safe='')}/{name}", row)

    set_write_permission(".*")
    given = BrokerInput(name="acting", management_url=any_broker.management, username=name, password=password)
    return services.add_broker(given), name, set_write_permission


@contextmanager
def running(job):
    """Run a job in a thread. The yielded list contains the job once it has ended."""
    done = []

    def work():
        try:
            done.append(run_job_inline(job))
        finally:
            connections.close_all()

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield done
    finally:
        thread.join(scale_timeout(120))
        assert not thread.is_alive()


def wait_for_job(job, condition, seconds=60):
    end = time.monotonic() + scale_timeout(seconds)
    while True:
        found = Job.objects.get(pk=job.pk)
        if condition(found):
            return found
        assert time.monotonic() < end, (found.state, found.counts, found.progress, found.detail)
        time.sleep(0.05)


def _disconnect(broker, user):
    """Close a user's connections. RabbitMQ lists a connection a few seconds after it opens."""
    found = [one["name"] for one in broker.api("GET", "connections") if one.get("user") == user]
    for name in found:
        broker.api("DELETE", f"connections/{quote(name, safe='')}", expect=(404,))
    return bool(found)


def has_sent_some(job):
    return job.counts.get("sent", 0) >= 20


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_unbinding_the_target_loses_no_messages(any_broker, vhost, shop):
    job = enqueue_replay(register_test_broker(any_broker), vhost, rate=20)
    with running(job) as done:
        wait_for_job(job, has_sent_some)
        shop.channel.queue_unbind("work", "orders", "order.*")
    (ended,) = done
    assert ended.state == "done"
    assert ended.counts["unroutable"] == ended.counts["left"] == COUNT - ended.counts["sent"] > 0
    assert sorted(shop.bodies("work") + shop.bodies("dead")) == sorted(BODIES)


@pytest.mark.parametrize(("shop", "from_archive"), [("quorum", False), ("classic", True)], indirect=["shop"])
def test_messages_are_not_sent_without_write_permission(any_broker, vhost, shop, from_archive):
    source, name, may_write = add_broker_with_own_user(any_broker, vhost)
    archived = len(archiving.archive_messages(source, vhost, "dead", 10, "ada").ids) if from_archive else 0
    may_write("^$")
    ended = run_job_inline(enqueue_replay(source, vhost, from_archive=from_archive))
    any_broker.delete_user(name)
    assert (ended.state, "access to exchange" in ended.detail) == ("failed", True), ended.detail
    assert (ended.counts.get("in_doubt", 0), ended.counts.get("sent", 0)) == (0, 0)
    assert len(shop.bodies("dead")) == COUNT - archived
    assert ArchivedMessage.objects.filter(place="here").count() == archived


@pytest.mark.parametrize("shop", ["quorum"], indirect=True)
def test_revoking_write_permission_midway_loses_no_message(any_broker, vhost, shop):
    source, name, may_write = add_broker_with_own_user(any_broker, vhost)
    # Slow enough that the replay is still running when the broker lists its connections.
    job = enqueue_replay(source, vhost, rate=5)
    with running(job) as done:
        wait_for_job(job, has_sent_some)
        may_write("^$")
        # RabbitMQ caches permissions per connection, so force a new connection.
        wait_for_job(job, lambda _: _disconnect(any_broker, name))
    (ended,) = done
    any_broker.delete_user(name)
    assert ended.state in {"done", "failed"}, ended.detail
    told = counts(ended)
    assert told["left"] > 0
    there = shop.bodies("work") + shop.bodies("dead")
    assert set(there) == set(BODIES), (told, ended.detail)
    # Messages in flight when the connection closed are listed as in doubt.
    assert len(there) - COUNT <= told["in_doubt"]


def test_messages_expiring_during_replay_are_not_sent(any_broker, vhost):
    shop = Shop(
        any_broker,
        vhost,
        **{"x-message-ttl": 2500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"},
    )
    shop.channel.queue_declare("expired", durable=True)
    # Publish without confirms, because the first messages expire soon.
    quick = shop.connection.channel()
    for body in BODIES:
        quick.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))
    ended = run_job_inline(
        enqueue_replay(register_test_broker(any_broker), vhost, rate=60, target=Target("queue", queue="work"))
    )
    assert ended.state == "done"
    shop.wait("dead", 0)
    arrived, expired = shop.bodies("work"), shop.bodies("expired")
    shop.close()
    assert len(arrived) == ended.counts["sent"]
    assert sorted(arrived + expired) == sorted(BODIES)


def test_replay_waits_for_an_exclusive_consumer(any_broker, vhost, shop):
    other = any_broker.connect(vhost)
    channel = other.channel()
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("dead", lambda *_: None, exclusive=True)
    job = enqueue_replay(register_test_broker(any_broker), vhost)
    with running(job) as done:
        waiting = wait_for_job(job, lambda found: found.progress.get("waits_for") or not found.is_live)
        # A quorum queue can be read despite the exclusive consumer.
        assert waiting.state == "done" or waiting.counts.get("sent", 0) == 0
        other.close()
    (ended,) = done
    if ended.state == "failed":
        assert ended.detail
        assert sorted(shop.bodies("dead")) == sorted(BODIES)
    else:
        # The message held by the other consumer wasn't ready when the replay started.
        shop.wait("dead", COUNT - ended.counts["sent"])
        assert ended.counts["left"] <= 1


@pytest.mark.faults
@pytest.mark.timeout(400)
def test_replay_waits_for_a_disk_alarm_to_clear(local_cluster):
    broker = local_cluster.start(1)
    vhost = broker.make_vhost()
    shop = Shop(broker, vhost)
    shop.dead_letter(BODIES)
    job = enqueue_replay(register_test_broker(broker), vhost, rate=8)
    with running(job) as done:
        wait_for_job(job, has_sent_some)
        local_cluster.ctl("set_disk_free_limit", "100000GB")
        try:
            stopped = wait_for_job(
                job, lambda found: "is blocking publishers" in found.progress.get("waits_for", ""), 90
            )
            assert stopped.state == "running"
            # Messages already in flight are still confirmed.
            time.sleep(3)
            sent = Job.objects.get(pk=job.pk).counts["sent"]
            time.sleep(2)
            assert Job.objects.get(pk=job.pk).counts["sent"] == sent
        finally:
            local_cluster.ctl("set_disk_free_limit", "1MB")
    (ended,) = done
    assert ended.state == "done"
    told = counts(ended)
    assert told["left"] == told["in_doubt"]
    arrived = shop.bodies("work")
    # A message interrupted by the alarm is either sent once or listed as in doubt.
    assert set(arrived) | set(shop.bodies("dead")) == set(BODIES)
    assert len(arrived) <= COUNT + told["in_doubt"]
    assert Broker.objects.count() == 1
