"""Tests that replays lose no messages that have exceeded their delivery limit, even without a guard policy."""

import time

import pytest

from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.jobs.replay import queue_pass
from brokers.messages.ledger.spec import MessageSelection, ReplaySpec, Target
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.reading.peek.filtering import PeekFilter, peek_and_group_messages
from brokers.messages.sending.loop import mover
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

MESSAGES = [b"%d" % number for number in range(12)]


@pytest.fixture
def shop(broker, vhost):
    """A dead-letter queue of over-limit messages, with arguments that override any guard policy."""
    yield from full_of_messages(broker, vhost, **{"x-dead-letter-exchange": "nowhere"})


@pytest.fixture
def open_shop(broker, vhost):
    """A dead-letter queue of over-limit messages that a guard policy can protect."""
    yield from full_of_messages(broker, vhost)


def full_of_messages(broker, vhost, **arguments):
    made = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 1, **arguments})
    limited = {"x-queue-type": "quorum", "x-delivery-limit": 1}
    to_dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    made.channel.queue_declare("tried", durable=True, arguments=limited | to_dead)
    for body in MESSAGES:
        made.channel.basic_publish("", "tried", body)
    end = time.monotonic() + scale_timeout(30)
    while made.count("dead") < len(MESSAGES):
        assert time.monotonic() < end
        channel = made.connection.channel()
        while channel.basic_get("tried")[0] is not None:
            pass
        channel.close()
        time.sleep(0.1)
    yield made
    made.close()


def collect_all_bodies(shop):
    """Return the bodies in the queue, its target and the archive, waiting for late requeues."""
    found = [read_body(one) for one in ArchivedMessage.objects.filter(place=Place.HERE)]
    end = time.monotonic() + scale_timeout(20)
    while True:
        found += [*shop.bodies("dead"), *shop.bodies("work")]
        if len(found) >= len(MESSAGES) or time.monotonic() > end:
            return sorted(found, key=int)
        time.sleep(0.1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {"first": 3},
        {"canary": 2},
        {"target": Target("exchange", exchange="orders", key="nobody"), "stop_after": 2},
    ],
)
def test_unselected_messages_survive_the_replay(broker, vhost, shop, settings):
    job = run_job_inline(
        enqueue_replay(register_test_broker(broker), vhost, **{"target": Target("queue", queue="work"), **settings})
    )
    assert job.counts["sent"] == settings.get("first", settings.get("canary", 0)), job.detail
    # Wait, so that any duplicate shows up too.
    time.sleep(1)
    assert collect_all_bodies(shop) == MESSAGES


def test_replay_counts_messages_moved_to_the_archive(broker, vhost, open_shop):
    job = run_job_inline(
        enqueue_replay(register_test_broker(broker), vhost, target=Target("queue", queue="work"), first=3)
    )
    stored = ArchivedMessage.objects.filter(place=Place.HERE).count()
    assert (job.counts["sent"], job.counts.get("to_inbox", 0)) == (3, stored), job.detail
    assert collect_all_bodies(open_shop) == MESSAGES


def test_replay_stops_before_reaching_the_delivery_limit(broker, vhost, monkeypatch):
    if broker.version == "4.3":
        pytest.skip("4.3 counts no such returns")
    shop = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 5})
    source = register_test_broker(broker)
    shop.dead_letter(MESSAGES)
    found = peek_and_group_messages(source, vhost, "dead", 12, which=PeekFilter(keep=12)).messages
    chosen = MessageSelection(digests=tuple(one.digest for one in found[1:]))
    # Make each pass send only one message.
    for module in (mover, queue_pass):
        monkeypatch.setattr(module, "PASS_AT_MOST_S", 0.2)
    job = replay(source, vhost, rate=10, select=chosen)
    assert (job.state, job.counts.get("to_inbox", 0)) == ("failed", 0)
    assert "Start the replay again without a rate" in job.detail
    assert collect_all_bodies(shop) == MESSAGES
    shop.close()


def test_dry_run_reports_messages_archived_at_their_delivery_limit(broker, vhost, shop):
    source = register_test_broker(broker)
    spec = ReplaySpec(vhost=vhost, queue="dead", target=Target("queue", queue="work"))
    found = dry_run_replay(source, spec, by_whom="somebody")
    archived = ArchivedMessage.objects.filter(archived_by="somebody").count()
    assert sum(one.count for one in found.go) + archived == found.examined
    assert sum(one.count for one in found.stay) == archived
    shop.wait("dead", len(MESSAGES) - archived)
    assert replay(source, vhost, target=spec.target).counts["sent"] == len(MESSAGES) - archived
    assert collect_all_bodies(shop) == MESSAGES
