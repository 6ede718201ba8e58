"""Letters that die again after a replay: how many is said only where all letters of the queue were looked at."""

from collections import Counter

import pika
import pytest

from brokers.jobs.models import Job, JobState
from brokers.messages.replay import dead_lettered_again
from brokers.messages.replay.replay_job import source_of
from brokers.messages.replay.spec import Target
from tests.support.builders import make_broker
from tests.support.cases import all_cases
from tests.support.letters import Rejecting, Shop, go_on, start, watched


@all_cases(
    ("counts", "said"),
    [
        ({"sent": 9}, "Sent a test batch of 9 messages. Confirm"),
        ({"sent": 9, "came_back": 0}, "So far, none of them has failed again. Confirm"),
        ({"sent": 1, "came_back": 0}, "1 message. The message has not failed again so far. Confirm"),
        ({"sent": 1, "came_back": 1}, "1 message. The message failed again. Confirm"),
        ({"sent": 9, "came_back": 2}, "So far, 2 of them failed again. Confirm"),
    ],
)
def test_it_says_what_is_known_of_those_that_were_sent_first(counts, said):
    assert said in dead_lettered_again.question(counts)


def test_the_audit_trail_tells_what_became_of_the_letters():
    counts = {"total": 1300, "sent": 1200, "unroutable": 3, "held": 0, "in_doubt": 1, "left": 4}
    assert dead_lettered_again.result(counts) == "1,200 sent, 3 not delivered, 1 in doubt."
    assert dead_lettered_again.result({"deleted": 1, "sent": 0}) == "1 deleted."


@pytest.mark.django_db
def test_a_later_look_corrects_what_a_waiting_replay_says():
    broker = make_broker("shop")
    job = Job.objects.create(
        kind="replay",
        broker=broker,
        state=JobState.WAITING,
        source=source_of(broker.pk, "/", "dead"),
        params={"token": "abc"},
        counts={"sent": 9, "came_back": 0},
        sentence=dead_lettered_again.question({"sent": 9, "came_back": 0}),
        created_ms=1,
    )
    dead_lettered_again.note(Counter({"abc": 3, "": 5}), broker.pk, "/", "dead")
    job.refresh_from_db()
    assert job.counts["came_back"] == 3
    assert "3 of them failed again" in job.sentence


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("most", "came_back"), [(50_000, 1), (2000, None)])
def test_letters_that_died_again_are_found_at_the_tail(broker, vhost, monkeypatch, most, came_back):
    monkeypatch.setattr(dead_lettered_again, "_MOST", most)
    monkeypatch.setattr(dead_lettered_again, "_WAIT_S", 4.0)
    shop = Shop(broker, vhost)
    quick = shop.connection.channel()
    for body in [b"bad", *(b"%d" % number for number in range(2500))]:
        quick.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))
    shop.wait("dead", 2501)
    with Rejecting(broker, vhost, "work", b"bad"):
        job = go_on(start(watched(broker), vhost, target=Target("queue", queue="work"), canary=3))
    assert (job.state, job.counts["sent"], job.counts.get("came_back")) == ("waiting", 3, came_back)
    shop.close()
