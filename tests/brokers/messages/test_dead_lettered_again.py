"""Tests for counting messages that fail again after a replay."""

from collections import Counter

import pytest

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger import dead_lettered_again
from brokers.messages.ledger.replay_job import build_queue_lock_key
from tests.support.builders import make_broker
from tests.support.cases import all_cases


@all_cases(
    ("counts", "said"),
    [
        ({"sent": 9}, "Sent the first 9 messages. Confirm"),
        ({"sent": 9, "came_back": 0}, "9 messages. Confirm"),
        ({"sent": 1, "came_back": 1}, "the first message. The message failed again. Confirm"),
        ({"sent": 9, "came_back": 2}, "So far, 2 of them failed again. Confirm"),
    ],
)
def test_confirmation_describes_the_result_of_the_first_batch(counts, said):
    assert said in dead_lettered_again.describe_test_batch(counts)


def test_result_summarizes_the_nonzero_counts():
    counts = {"total": 1300, "sent": 1200, "unroutable": 3, "held": 0, "in_doubt": 1, "left": 4}
    assert dead_lettered_again.describe_replay_result(counts) == "1,200 sent, 3 not delivered, 1 in doubt."
    assert dead_lettered_again.describe_replay_result({"deleted": 1, "sent": 0}) == "1 deleted."


@pytest.mark.django_db
def test_peeking_updates_a_replays_count_of_repeated_failures():
    broker = make_broker("shop")
    job = Job.objects.create(
        kind="replay",
        broker=broker,
        state=JobState.WAITING,
        source=build_queue_lock_key(broker.pk, "/", "dead"),
        params={"token": "abc"},
        counts={"sent": 9, "came_back": 0},
        detail=dead_lettered_again.describe_test_batch({"sent": 9, "came_back": 0}),
        created_ms=1,
    )
    dead_lettered_again.record_repeated_failure_counts(Counter({"abc": 3, "": 5}), broker.pk, "/", "dead")
    job.refresh_from_db()
    assert job.counts["came_back"] == 3
    assert "3 of them failed again" in job.detail
