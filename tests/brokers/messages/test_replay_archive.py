"""Tests for replaying archived messages: test batches, failure limits and broker outages."""

import pytest

from brokers.jobs import services as jobs
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import ArchiveSpec, MessageSelection, Target
from brokers.messages.models import ArchivedMessage
from brokers.rabbitmq.amqp.errors import build_connection_lost_error
from brokers.rabbitmq.amqp10.publishing import Publisher
from dashboard.accounts.audit import ActionRefusedError
from tests.brokers.messages.test_replay import SENT, counts
from tests.support.messages.archive import put_back, read_body
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def archived(broker, vhost):
    """A broker and shop with six archived messages."""
    shop = Shop(broker, vhost)
    source = register_test_broker(broker)
    shop.dead_letter([b"%d" % number for number in range(6)])
    assert len(archiving.archive_messages(source, vhost, "dead", 6, "ada").ids) == 6
    yield source, shop
    shop.close()


def test_replay_starts_with_a_small_batch(archived, vhost):
    source, shop = archived
    job = run_job_inline(enqueue_replay(source, vhost, from_archive=True, canary=2))
    assert (job.state, job.counts["sent"], shop.count("work")) == ("waiting", 2, 2)
    jobs.resume_job(job.pk)
    job = run_job_inline(job)
    assert (job.state, counts(job)) == ("done", SENT | {"sent": 6})
    assert shop.bodies("work") == [b"%d" % number for number in range(6)]


def test_messages_archived_after_the_start_are_not_replayed(archived, vhost):
    source, shop = archived
    job = run_job_inline(
        enqueue_replay(source, vhost, from_archive=True, canary=2, select=MessageSelection(routing_key="order.created"))
    )
    assert len(shop.bodies("work")) == 2
    shop.dead_letter([b"later"])
    archiving.archive_messages(source, vhost, "dead", 1, "ada")
    jobs.resume_job(job.pk)
    assert run_job_inline(job).counts["sent"] == 6
    assert [read_body(one) for one in archiving.get_archived_messages(source, vhost, "dead")] == [b"later"]


def test_small_replay_needs_no_confirmation(archived, vhost):
    assert run_job_inline(enqueue_replay(archived[0], vhost, from_archive=True, canary=6)).state == "done"


def test_replay_stops_after_too_many_failures(archived, vhost):
    nowhere = Target("exchange", exchange="orders", key="nobody")
    job = run_job_inline(enqueue_replay(archived[0], vhost, from_archive=True, stop_after=2, target=nowhere))
    assert (job.state, job.counts["unroutable"], job.counts["left"]) == ("failed", 2, 6)
    assert "still in the archive" in job.detail


def test_replay_and_search_match_the_same_messages(archived, vhost):
    source, _ = archived
    assert (
        archiving.search_archive(archiving.get_archived_messages(source, vhost, "dead"), "order.created").count() == 6
    )
    job = run_job_inline(
        enqueue_replay(source, vhost, from_archive=True, select=MessageSelection(text="order.created"))
    )
    assert job.counts["sent"] == 6


def test_failed_unarchiving_leaves_the_messages_unchanged(archived, vhost, monkeypatch):
    source, shop = archived
    ArchivedMessage.objects.update(note="Kept for the auditor.")
    monkeypatch.setattr(Publisher, "publish", lambda *_, **__: _raise_connection_lost())
    with pytest.raises(ActionRefusedError):
        put_back(source, vhost, "dead", ArchivedMessage.objects.all())
    told = set(archiving.get_archived_messages(source, vhost, "dead").values_list("place", "note"))
    assert told == {("here", "Kept for the auditor.")}
    assert shop.count("dead") == 0


def _raise_connection_lost():
    raise build_connection_lost_error("shop:5672")


def test_selected_messages_can_be_archived(broker, vhost):
    shop, source = Shop(broker, vhost), register_test_broker(broker)
    shop.dead_letter([b"keep %d" % number if number % 2 else b"other" for number in range(6)])
    job = run_job_inline(enqueue_replay(source, vhost, kind=ArchiveSpec, select=MessageSelection(text="keep")))
    assert (job.state, job.detail, job.counts["left"]) == ("done", "3 archived.", 3)
    assert [read_body(one) for one in archiving.get_archived_messages(source, vhost, "dead")] == [
        b"keep 1",
        b"keep 3",
        b"keep 5",
    ]
    assert shop.bodies("dead") == [b"other"] * 3
    shop.close()
