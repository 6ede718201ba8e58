"""Copies stay until someone answers, if Warren sent their messages without knowing whether the consumer can retry."""

from dataclasses import replace

import pytest

from brokers.core.batch_delete import KEEPS_MS
from brokers.core.clock import DAY_MS, now_ms
from brokers.jobs.models import Job
from brokers.jobs.tasks import tidy
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchiveSegment
from brokers.messages.sending.loop.intake import MessageIntake
from brokers.messages.store.space import update_settings
from brokers.messages.store.undo_copies import (
    KEPT_MS,
    list_jobs_with_unanswered_copies,
    release_unanswered_copies,
    summarize_undo_copies,
)
from brokers.messages.store.upkeep import maintain_archive
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions.put_back import start_put_back
from tests.messages.replays.test_undo import open_job, run_job
from tests.messages.replays.test_undo_space import WORK, list_copies
from tests.support.messages.dead_letters import replay
from tests.support.warren.pages import Page

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BODIES = [b"known", b"unknown 1", b"unknown 2"]


@pytest.fixture(autouse=True)
def mark_unknown_messages(monkeypatch):
    prepare = MessageIntake._prepare_message_for_batch

    def prepare_and_mark(*args):
        message = prepare(*args)
        queue = "work" if message.body.startswith(b"unknown") else ""
        message.outgoing.destination = replace(message.outgoing.destination, unanswered_queue=queue)
        return message

    monkeypatch.setattr(MessageIntake, "_prepare_message_for_batch", prepare_and_mark)


def put_back_from_archive(broker, vhost, shop):
    shop.dead_letter(BODIES)
    archiving.archive_messages(broker, vhost, "dead", 3, "")
    start_put_back(get_command_line_actor(), broker, vhost, "dead")
    return run_job()


def test_copies_and_their_job_stay_until_the_answer(watched_broker, vhost, shop, clock):
    shop.dead_letter(BODIES)
    job = replay(watched_broker, vhost, target=WORK, keeps_undo=True)
    clock.advance((KEEPS_MS + DAY_MS) / 1000)
    maintain_archive()
    tidy()
    assert list_copies(Job.objects.get()) == BODIES[1:]
    assert list_jobs_with_unanswered_copies() == {job.pk}

    release_unanswered_copies(job.pk)
    assert list_jobs_with_unanswered_copies() == set()
    assert summarize_undo_copies(job.pk).expires_ms == pytest.approx(now_ms() + KEPT_MS, abs=600_000)
    assert tidy() == 0
    clock.advance(KEPT_MS / 1000)
    maintain_archive()
    assert not ArchiveSegment.objects.exists()
    assert tidy() == 1


def test_only_the_other_copies_show_an_expiry(watched_broker, vhost, shop, api, admin):
    shop.dead_letter(BODIES)
    job = replay(watched_broker, vhost, target=WORK, keeps_undo=True)
    status = api.get(f"/replays/{job.pk}/undo")
    assert (status["copies"], status["unanswered_copies"]) == (3, 2)
    text = open_job(admin, job).text
    assert "keeps 1 original message until" in text
    assert "keeps 2 original messages until someone answers" in text
    assert "Some don’t expire" in Page.open(admin, "/archive").text


def test_put_back_keeps_only_unanswered_copies(watched_broker, vhost, shop, api, admin):
    job = put_back_from_archive(watched_broker, vhost, shop)
    assert shop.bodies("dead") == BODIES
    assert list_copies(job) == BODIES[1:]
    assert api.get(f"/replays/{job.pk}/undo")["expires_at"] is None
    assert "Until answered on the job’s page" in Page.open(admin, "/archive").text
    assert {"Replay again…", "Erase now…"} <= open_job(admin, job).links.keys()

    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "to_queue": "work", "undo_of": job.pk}
    api.call("POST", "/replays", body)
    again = run_job()
    assert shop.bodies("work") == BODIES[1:]
    assert list_jobs_with_unanswered_copies() == {again.pk}
    assert api.call("POST", f"/replays/{job.pk}/erase", {"expected_messages": 2}).json() == {"deleted": 2}
    assert not ArchiveSegment.objects.exists()


def test_put_back_keeps_nothing_if_undo_is_disabled(watched_broker, vhost, shop):
    update_settings(is_undo_enabled=False)
    job = put_back_from_archive(watched_broker, vhost, shop)
    assert (job.counts["put_back"], list_copies(job)) == (3, [])


def test_put_back_can_continue_without_its_copies(watched_broker, vhost, shop, admin):
    update_settings(undo_limit_bytes=1)
    job = put_back_from_archive(watched_broker, vhost, shop)
    assert (job.state, shop.count("dead")) == ("paused", 1)
    paused = open_job(admin, job)
    assert "The undo size limit is 1 B" in paused.text
    assert "skip_undo" in admin.get(f"/replays/{job.pk}").content.decode()
    paused.press("Resume", skip_undo="on")
    assert (run_job().state, list_copies(job)) == ("done", [])
    assert shop.bodies("dead") == BODIES
