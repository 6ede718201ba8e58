"""Several jobs use one queue's archive at the same time."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import OperationalError, connection

from brokers.jobs.models import Job
from brokers.jobs.services import BusyError, cancel_job
from brokers.messages.jobs.archive import archiving
from brokers.messages.jobs.sources.archive_source import ArchiveSource
from brokers.messages.ledger.replay_job import start_replay
from brokers.messages.ledger.spec import DeleteSpec, MessageSelection, PutBackSpec, ReplaySpec
from brokers.messages.models import Scan
from brokers.messages.reading.peek import peeking
from tests.messages.replays.dialogs import open_replay_dialog
from tests.messages.replays.test_undo import discard, open_job
from tests.support.builders import make_broker
from tests.support.messages.dead_letters import run_job_inline
from tests.support.messages.scans import update_indexes
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def start(broker, vhost, text="", **options):
    return start_replay(
        broker, ReplaySpec(vhost, "dead", from_archive=True, select=MessageSelection(text=text), **options), ""
    )


def archive(broker, shop, bodies):
    shop.dead_letter(bodies)
    archiving.archive_messages(broker, shop.vhost, "dead", len(bodies), "")


def run_in_thread(job):
    try:
        return run_job_inline(job)
    finally:
        connection.close()


def test_only_conflicting_jobs_are_refused():
    broker = make_broker()
    shared = [start(broker, "/", "red"), start(broker, "/", "blue"), start(broker, "/", undo_of=7)]
    for options in ({"first": 5}, {"undo_of": 7}):
        with pytest.raises(BusyError):
            start(broker, "/", "red", **options)
    for spec in (
        DeleteSpec("/", "dead", first=5, from_archive=True),
        PutBackSpec("/", "dead"),
        ReplaySpec("/", "dead"),
    ):
        with pytest.raises(BusyError):
            start_replay(broker, spec, "")
    for job in shared:
        cancel_job(job.pk)
    start_replay(broker, ReplaySpec("/", "dead"), "")
    with pytest.raises(BusyError):
        start(broker, "/", "red")


@pytest.mark.slow
def test_nothing_waits_for_a_paced_replay(watched_broker, vhost, shop, api, admin):
    bodies = [b"%s %d" % (color, number) for color in (b"amber", b"blue") for number in range(60)]
    archive(watched_broker, shop, bodies)
    update_indexes()
    request = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "q": "amber", "rate": 1}
    request |= {"inbox": True, "scan_id": Scan.objects.get().revision}
    paced = Job.objects.get(pk=api.call("POST", "/replays", request).json()["id"])
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run_in_thread, paced)
        wait_until(lambda: shop.count("work") > 1, 20, "the first messages")
        assert api.status("/replays", "POST", request) == 409
        peeking.peek_queue(watched_broker, vhost, "dead", 1)

        dialog = open_replay_dialog(admin, watched_broker, vhost, archived="1", q="blue", scan=request["scan_id"])
        sent = shop.count("work")
        wait_until(lambda: shop.count("work") > sent + 1, 20, "a change to the archive")
        answer = dialog.submit(do="start")
        assert answer.status == 302, answer.text
        assert "60 sent" in open_job(admin, run_job_inline(Job.objects.latest("pk"))).text

        last = archiving.get_archived_messages(watched_broker, vhost, "dead").last()
        deletion_id = discard(api, watched_broker, vhost=vhost, ids=[last.pk])["replay_id"]
        assert api.status(f"/replays/{deletion_id}/put-back", "POST") == 201
        assert run_job_inline(Job.objects.latest("pk")).counts["put_back"] == 1
        assert not running.done()
        rest = run_job_inline(start(watched_broker, vhost))
        assert "handled by another job" in running.result().detail
    assert paced.counts["sent"] + rest.counts["sent"] == 60
    assert sorted(shop.bodies("work")) == sorted(bodies)


@pytest.mark.slow
def test_a_running_job_does_not_resend_what_a_crashed_job_sent(watched_broker, vhost, shop, monkeypatch):
    archive(watched_broker, shop, [b"amber", b"blue"])
    crashing = start(watched_broker, vhost, "amber")

    def lose_database(*_):
        raise OperationalError

    def crash_the_other_job_after_reading(source):
        monkeypatch.undo()
        messages = source.read()
        monkeypatch.setattr(ArchiveSource, "record_outcomes", lose_database)
        with pytest.raises(OperationalError):
            run_job_inline(crashing)
        monkeypatch.undo()
        Job.objects.filter(pk=crashing.pk).update(claimed_until_ms=0)
        run_job_inline(crashing)
        return messages

    monkeypatch.setattr(ArchiveSource, "read", crash_the_other_job_after_reading)
    other = run_job_inline(start(watched_broker, vhost))
    assert (crashing.counts["in_doubt"], other.counts["sent"]) == (1, 1)
    assert shop.bodies("work") == [b"amber", b"blue"]
