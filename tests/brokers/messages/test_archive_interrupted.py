"""Tests that archiving and putting back report accurate counts after Warren itself fails."""

import sqlite3

import pytest
from django.db import OperationalError, connection

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import ArchiveSpec
from brokers.messages.models import ArchivedMessage, QueueHold
from dashboard.accounts.audit import ActionRefusedError
from tests.support.messages.archive import put_back
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline

pytestmark = pytest.mark.django_db(transaction=True)

BODIES = [b"%d" % number for number in range(30)]


@pytest.fixture
def shop(any_broker, vhost):
    made = Shop(any_broker, vhost)
    made.dead_letter(BODIES)
    yield made
    made.close()


def full_disk(after):
    """Return a query wrapper that fails every write as SQLite does on a full disk, once `after` returns true."""
    is_full = False

    def execute(run, sql, *rest):
        nonlocal is_full
        if not sql.startswith(("INSERT", "UPDATE", "DELETE")):
            return run(sql, *rest)
        is_full = is_full or after()
        if not is_full:
            return run(sql, *rest)
        cause = sqlite3.OperationalError("database or disk is full")
        cause.sqlite_errorcode = sqlite3.SQLITE_FULL
        raise OperationalError(*cause.args) from cause

    return connection.execute_wrapper(execute)


@pytest.mark.parametrize(
    ("then", "count"), [(jobs.resume_job, 30), (jobs.cancel_job, 10)], ids=["resumed", "cancelled"]
)
def test_interrupted_archive_job_still_counts_the_archived_messages(any_broker, vhost, shop, then, count):
    job = run_job_inline(enqueue_replay(register_test_broker(any_broker), vhost, kind=ArchiveSpec, canary=10))
    # A worker that is killed saves no counts.
    Job.objects.filter(pk=job.pk).update(counts={})
    then(job.pk)
    job.refresh_from_db()
    if job.is_live:
        assert run_job_inline(job).detail == "30 archived."
    assert job.counts["to_inbox"] == ArchivedMessage.objects.count() == count


def test_put_back_resumes_after_a_full_disk(any_broker, vhost, shop):
    source = register_test_broker(any_broker)
    archiving.archive_messages(source, vhost, "dead", 30, "somebody")
    with (
        full_disk(lambda: shop.count("dead") > 0),
        pytest.raises(ActionRefusedError, match=r"disk is full\. Job \d+ continues"),
    ):
        put_back(source, vhost, "dead", ArchivedMessage.objects.all())
    Job.objects.update(claimed_until_ms=0)
    QueueHold.objects.update(claimed_until_ms=0)
    job = run_job_inline(Job.objects.get())
    assert (job.counts["put_back"], job.counts["in_doubt"]) == (10, 20)
    assert shop.bodies("dead") == BODIES[:30]
    assert archiving.get_archived_messages(source, vhost, "dead").count() == 20
