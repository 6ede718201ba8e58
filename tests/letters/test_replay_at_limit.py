"""Replays from a queue whose letters died by their delivery limit: where no policy can protect them, none is lost."""

import time

import pytest

from brokers.messages.models import InboxLetter, Place
from brokers.messages.replay import mover, queue_pass
from brokers.messages.replay.dry_run import dry_run
from brokers.messages.replay.spec import ChosenLetters, Spec, Target
from brokers.messages.scan import WantedLetters, scan
from tests.support.letters import Shop, go_on, replay, start, watched

pytestmark = pytest.mark.django_db(transaction=True)

LETTERS = [b"%d" % number for number in range(12)]


@pytest.fixture
def shop(broker, vhost):
    """Return a dead-letter queue whose arguments hide what a policy could set, full of such letters."""
    yield from full_of_letters(broker, vhost, **{"x-dead-letter-exchange": "nowhere"})


@pytest.fixture
def open_shop(broker, vhost):
    """Return one that a policy can protect."""
    yield from full_of_letters(broker, vhost)


def full_of_letters(broker, vhost, **arguments):
    made = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 1, **arguments})
    limited = {"x-queue-type": "quorum", "x-delivery-limit": 1}
    to_dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    made.channel.queue_declare("tried", durable=True, arguments=limited | to_dead)
    for body in LETTERS:
        made.channel.basic_publish("", "tried", body)
    end = time.monotonic() + 30
    while made.count("dead") < len(LETTERS):
        assert time.monotonic() < end
        channel = made.connection.channel()
        while channel.basic_get("tried")[0] is not None:
            pass
        channel.close()
        time.sleep(0.1)
    yield made
    made.close()


def everywhere(shop):
    """Return the letters of the queue, of its target and of the inbox; those that were returned may come late."""
    found = [bytes(one.body) for one in InboxLetter.objects.filter(place=Place.HERE)]
    end = time.monotonic() + 20
    while True:
        found += [*shop.bodies("dead"), *shop.bodies("work")]
        if len(found) >= len(LETTERS) or time.monotonic() > end:
            return sorted(found, key=int)
        time.sleep(0.1)


@pytest.mark.parametrize(
    "settings",
    [
        {"first": 3},
        {"canary": 2},
        {"target": Target("exchange", exchange="orders", key="nobody"), "stop_after": 2},
    ],
)
def test_those_that_were_not_chosen_outlive_it(broker, vhost, shop, settings):
    job = go_on(start(watched(broker), vhost, **{"target": Target("queue", queue="work"), **settings}))
    assert job.counts["sent"] == settings.get("first", settings.get("canary", 0)), job.sentence
    # So that a letter that comes twice is seen too.
    time.sleep(1)
    assert everywhere(shop) == LETTERS


def test_it_counts_those_that_went_to_the_inbox(broker, vhost, open_shop):
    job = go_on(start(watched(broker), vhost, target=Target("queue", queue="work"), first=3))
    stored = InboxLetter.objects.filter(place=Place.HERE).count()
    assert (job.counts["sent"], job.counts.get("to_inbox", 0)) == (3, stored), job.sentence
    assert everywhere(open_shop) == LETTERS


def test_a_replay_of_some_leaves_the_others_a_return(broker, vhost, monkeypatch):
    if broker.version == "4.3":
        pytest.skip("4.3 counts no such returns")
    shop = Shop(broker, vhost, "quorum", **{"x-delivery-limit": 5})
    source = watched(broker)
    shop.die(LETTERS)
    found = scan(source, vhost, "dead", 12, which=WantedLetters(keep=12)).letters
    chosen = ChosenLetters(digests=tuple(one.digest for one in found[1:]))
    # Each pass takes one of them.
    for module in (mover, queue_pass):
        monkeypatch.setattr(module, "PASS_AT_MOST_S", 0.2)
    job = replay(source, vhost, rate=10, select=chosen)
    assert (job.state, job.counts.get("to_inbox", 0)) == ("failed", 0)
    assert "Start the replay again without a rate" in job.sentence
    assert everywhere(shop) == LETTERS
    shop.close()


def test_a_dry_run_says_which_letters_it_took(broker, vhost, shop):
    source = watched(broker)
    spec = Spec(vhost=vhost, queue="dead", target=Target("queue", queue="work"))
    found = dry_run(source, spec, by_whom="somebody")
    taken = InboxLetter.objects.filter(taken_by="somebody").count()
    assert sum(one.count for one in found.go) + taken == found.examined
    assert sum(one.count for one in found.stay) == taken
    shop.wait("dead", len(LETTERS) - taken)
    assert replay(source, vhost, target=spec.target).counts["sent"] == len(LETTERS) - taken
    assert everywhere(shop) == LETTERS
