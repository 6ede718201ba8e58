"""A job keeps exactly one undo copy of each message that it removes, whenever its worker dies."""

import random
from collections import Counter

import pika
import pytest
from django.db import OperationalError

from brokers.jobs.models import Job
from brokers.jobs.services import resume_job
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.sources.queue_source import QueueSource
from brokers.messages.ledger import ledger, redeliveries
from brokers.messages.ledger.doubt_decisions import start_job_for_unconfirmed_messages
from brokers.messages.ledger.spec import DeleteSpec, Target
from brokers.messages.reading.peek import peeking
from brokers.messages.sending.loop import mover
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.messages.sending.undo import writer
from brokers.messages.store.space import measure_undo_space, update_settings
from brokers.messages.store.undo_copies import iter_undo_copies
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions.put_back import start_undo_put_back
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, replay, run_job_inline

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

BODIES = [b"%02d" % number for number in range(30)]


@pytest.fixture
def shop(any_broker, vhost):
    made = Shop(any_broker, vhost, "quorum")
    yield made
    made.close()


@pytest.fixture
def here(any_broker, monkeypatch):
    monkeypatch.setattr(mover, "BATCH_SIZE", 10)
    monkeypatch.setattr(mover, "REMOVAL_BATCH_SIZE", 10)
    monkeypatch.setattr(mover, "FIRST_BATCH_SIZE", 10)
    return register_test_broker(any_broker)


def with_id(number):
    return pika.BasicProperties(delivery_mode=2, message_id=str(number))


def list_copies(*jobs):
    return sorted(message.body for job in jobs for _, message in iter_undo_copies(job.pk))


def put_back(job):
    return run_job_inline(start_undo_put_back(get_command_line_actor(), job))


def crash_and_resume(job, owner, name):
    """Let the worker die just after its second call of a function."""
    original = getattr(owner, name)
    calls = []

    def crash(*args):
        calls.append(original(*args))
        if len(calls) == 2:
            raise OperationalError
        return calls[-1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, crash)
        with pytest.raises(OperationalError):
            run_job_inline(job)
    Job.objects.filter(pk=job.pk).update(claimed_until_ms=0)
    return run_job_inline(job)


@pytest.mark.parametrize("settings", [{"target": Target("own_queue")}, {"kind": DeleteSpec}], ids=["replay", "delete"])
@pytest.mark.parametrize(
    ("from_archive", "owner", "name"),
    [
        (False, ledger, "save_batch_outcomes"),
        (False, QueueSource, "remove_messages"),
        (True, ledger, "save_batch_outcomes"),
        (True, BatchPublisher, "publish"),
    ],
)
def test_crash_neither_loses_nor_repeats_a_copy(here, vhost, shop, settings, from_archive, owner, name):
    shop.dead_letter(BODIES, with_id)
    if from_archive:
        archiving.archive_messages(here, vhost, "dead", 30, "")
    job = enqueue_replay(here, vhost, from_archive=from_archive, keeps_undo=True, **settings)
    jobs = [crash_and_resume(job, owner, name)]
    if job.counts["in_doubt"]:
        jobs.append(run_job_inline(start_job_for_unconfirmed_messages(job, None, "", again="target" in settings)))
    assert list_copies(*jobs) == BODIES
    assert shop.count("dead") == 0
    assert not archiving.get_archived_messages(here, vhost, "dead").exists()


def test_interrupted_put_back_sends_no_copy_twice(here, vhost, shop):
    shop.dead_letter(BODIES)
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    job = crash_and_resume(start_undo_put_back(get_command_line_actor(), deletion), BatchPublisher, "publish")
    in_doubt = list_copies(deletion)
    assert 0 < len(in_doubt) == job.counts["in_doubt"] == put_back(deletion).counts["held"]
    arrived = Counter(shop.bodies("dead"))
    assert set(arrived.values()) == {1}
    assert {*arrived, *in_doubt} == set(BODIES)
    run_job_inline(start_job_for_unconfirmed_messages(job, None, "", again=True))
    assert shop.bodies("dead") == in_doubt
    assert list_copies(deletion) == []


def test_job_pauses_before_it_removes_a_message_that_it_cannot_keep(here, vhost, shop, monkeypatch):
    monkeypatch.setattr(writer, "WAIT_FOR_ACKS_S", 0)
    bodies = sorted(random.Random(number).randbytes(2000) for number in range(30))
    shop.dead_letter(bodies)
    update_settings(undo_limit_bytes=30_000)
    job = replay(here, vhost, keeps_undo=True)
    assert (job.state, job.counts["in_doubt"]) == ("paused", 0)
    assert "no space for more undo copies" in job.detail
    assert 10 < shop.count("work") == len(list_copies(job)) == 30 - shop.count("dead")
    assert measure_undo_space().used_bytes <= 30_000
    update_settings(undo_limit_bytes=1 << 20)
    run_job_inline(resume_job(job.pk))
    assert list_copies(job) == sorted(shop.bodies("work")) == bodies


def test_identical_message_that_was_put_back_is_not_a_redelivery(here, vhost, shop, monkeypatch):
    # Without the nodes' uptimes, Warren assumes that any ack may have been lost.
    monkeypatch.setattr(redeliveries, "fetch_last_restart_ms", lambda _: None)
    shop.channel.basic_publish("", "dead", b"1", with_id(1))
    put_back(replay(here, vhost, kind=DeleteSpec, keeps_undo=True))
    peeking.peek_queue(here, vhost, "dead", 1)
    replay(here, vhost, target=Target("queue", queue="work"))
    assert shop.bodies("work") == [b"1"]


def test_copies_stay_if_their_queue_is_gone(here, vhost, shop):
    shop.dead_letter([b"same"] * 3, lambda _: pika.BasicProperties(delivery_mode=2, headers={"z": 1, "a": [b"x"]}))
    deletion = replay(here, vhost, kind=DeleteSpec, keeps_undo=True)
    shop.channel.queue_delete("dead")
    assert put_back(deletion).counts["unroutable"] == 3
    assert list_copies(deletion) == [b"same"] * 3
