"""Replays on bad ground: whatever goes wrong midway, the job ends in a clear state and no letter is lost."""

import threading
import time
from contextlib import contextmanager
from urllib.parse import quote

import pika
import pytest
from django.db import connections

from brokers.jobs.models import Job
from brokers.messages import inbox
from brokers.messages.models import InboxLetter
from brokers.messages.replay.spec import Target
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.services import BrokerInput
from tests.letters.test_replay import counts
from tests.support.letters import Shop, go_on, start, watched

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

COUNT = 300
BODIES = [b"%d" % number for number in range(COUNT)]


@pytest.fixture(params=["classic", "quorum"])
def shop(request, any_broker, vhost):
    made = Shop(any_broker, vhost, request.param)
    made.die(BODIES)
    yield made
    made.close()


def acting(any_broker, vhost):
    """Return a broker with a user of its own that may do everything, its name, and what changes where it may write."""
    name, password = any_broker.make_watcher("/", vhost)

    def may_write(expression):
        row = {"configure": ".*", "write": expression, "read": ".*"}
        any_broker.api("PUT", f"permissions/{quote(vhost, safe='')}/{name}", row)

    may_write(".*")
    given = BrokerInput(name="acting", management_url=any_broker.management, username=name, password=password)
    return services.add(given), name, may_write


@contextmanager
def running(job):
    """Run a job beside what the test does; `done` holds it at its end."""
    done = []

    def work():
        try:
            done.append(go_on(job))
        finally:
            connections.close_all()

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield done
    finally:
        thread.join(120)
        assert not thread.is_alive()


def until(job, condition, seconds=60):
    end = time.monotonic() + seconds
    while True:
        found = Job.objects.get(pk=job.pk)
        if condition(found):
            return found
        assert time.monotonic() < end, (found.state, found.counts, found.progress, found.sentence)
        time.sleep(0.05)


def _disconnect(broker, user):
    """Close the connections of a user; they are listed some seconds after they began."""
    found = [one["name"] for one in broker.api("GET", "connections") if one.get("user") == user]
    for name in found:
        broker.api("DELETE", f"connections/{quote(name, safe='')}", expect=(404,))
    return bool(found)


def some_were_sent(job):
    return job.counts.get("sent", 0) >= 20


@pytest.mark.parametrize("shop", ["classic"], indirect=True)
def test_the_target_is_deleted_midway(any_broker, vhost, shop):
    job = start(watched(any_broker), vhost, rate=20)
    with running(job) as done:
        until(job, some_were_sent)
        shop.channel.queue_unbind("work", "orders", "order.*")
    (ended,) = done
    assert ended.state == "done"
    assert ended.counts["unroutable"] == ended.counts["left"] == COUNT - ended.counts["sent"] > 0
    assert sorted(shop.bodies("work") + shop.bodies("dead")) == sorted(BODIES)


@pytest.mark.parametrize(("shop", "from_inbox"), [("quorum", False), ("classic", True)], indirect=["shop"])
def test_who_may_not_publish_leaves_no_letter_in_doubt(any_broker, vhost, shop, from_inbox):
    source, name, may_write = acting(any_broker, vhost)
    taken = len(inbox.take(source, vhost, "dead", 10, "ada").ids) if from_inbox else 0
    may_write("^$")
    ended = go_on(start(source, vhost, inbox=from_inbox))
    any_broker.delete_user(name)
    assert (ended.state, "access to exchange" in ended.sentence) == ("failed", True), ended.sentence
    assert (ended.counts.get("in_doubt", 0), ended.counts.get("sent", 0)) == (0, 0)
    assert len(shop.bodies("dead")) == COUNT - taken
    assert InboxLetter.objects.filter(place="here").count() == taken


@pytest.mark.parametrize("shop", ["quorum"], indirect=True)
def test_the_right_to_publish_is_taken_away_midway(any_broker, vhost, shop):
    source, name, may_write = acting(any_broker, vhost)
    # Slow enough that it still runs when the broker lists its connections.
    job = start(source, vhost, rate=5)
    with running(job) as done:
        until(job, some_were_sent)
        may_write("^$")
        # RabbitMQ remembers for a connection what it allowed: a new one is refused.
        until(job, lambda _: _disconnect(any_broker, name))
    (ended,) = done
    any_broker.delete_user(name)
    assert ended.state in {"done", "failed"}, ended.sentence
    told = counts(ended)
    assert told["left"] > 0
    there = shop.bodies("work") + shop.bodies("dead")
    assert set(there) == set(BODIES), (told, ended.sentence)
    # Of what the closed connection cut off nobody knows whether it arrived: that is listed.
    assert len(there) - COUNT <= told["in_doubt"]


def test_letters_that_expire_are_no_letters_of_the_replay(any_broker, vhost):
    shop = Shop(
        any_broker,
        vhost,
        **{"x-message-ttl": 2500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"},
    )
    shop.channel.queue_declare("expired", durable=True)
    # All at once, since the first ones expire soon.
    quick = shop.connection.channel()
    for body in BODIES:
        quick.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))
    ended = go_on(start(watched(any_broker), vhost, rate=60, target=Target("queue", queue="work")))
    assert ended.state == "done"
    shop.wait("dead", 0)
    arrived, expired = shop.bodies("work"), shop.bodies("expired")
    shop.close()
    assert len(arrived) == ended.counts["sent"]
    assert sorted(arrived + expired) == sorted(BODIES)


def test_a_consumer_that_has_the_queue_for_itself_is_waited_for(any_broker, vhost, shop):
    other = any_broker.connect(vhost)
    channel = other.channel()
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("dead", lambda *_: None, exclusive=True)
    job = start(watched(any_broker), vhost)
    with running(job) as done:
        waiting = until(job, lambda found: found.progress.get("waits_for") or not found.is_live)
        # Of a quorum queue letters can be fetched all the same.
        assert waiting.state == "done" or waiting.counts.get("sent", 0) == 0
        other.close()
    (ended,) = done
    if ended.state == "failed":
        assert ended.sentence
        assert sorted(shop.bodies("dead")) == sorted(BODIES)
    else:
        # The letter that the other one held was not there at the start.
        shop.wait("dead", COUNT - ended.counts["sent"])
        assert ended.counts["left"] <= 1


@pytest.mark.faults
@pytest.mark.timeout(400)
def test_an_alarm_that_blocks_publishers_is_waited_for(local_cluster):
    broker = local_cluster.start(1)
    vhost = broker.make_vhost()
    shop = Shop(broker, vhost)
    shop.die(BODIES)
    job = start(watched(broker), vhost, rate=8)
    with running(job) as done:
        until(job, some_were_sent)
        local_cluster.ctl("set_disk_free_limit", "100000GB")
        try:
            stopped = until(job, lambda found: "is blocking publishers" in found.progress.get("waits_for", ""), 90)
            assert stopped.state == "running"
            # What was on its way is still confirmed.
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
    # What the alarm cut off is sent once, or it is listed as in doubt.
    assert set(arrived) | set(shop.bodies("dead")) == set(BODIES)
    assert len(arrived) <= COUNT + told["in_doubt"]
    assert Broker.objects.count() == 1
