"""Tests for the replay pages on a real broker."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import (
    parse_replay_spec,
)
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.accounts.rights import load_rights
from dashboard.core.time_zone import parse_time_zone
from dashboard.shell.live.topics import TOPICS
from tests.messages.replays.dialogs import Dialog, open_replay_dialog
from tests.support.builders import make_user
from tests.support.messages.dead_letters import enqueue_replay, replay, run_job_inline
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def client_of(user):
    client = Client()
    client.force_login(user)
    return client


@pytest.fixture
def admin():
    return client_of(make_user("root", Role.ADMINISTRATOR))


def words(answer):
    page = read_html(answer)
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page[page.index("<main") :])).split())


def test_replay_starts_only_as_previewed(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b"])
    opened = Dialog(admin, f"/brokers/{watched_broker.pk}/dead-letters/replay?vhost={vhost}&name=dead")
    assert not AuditEntry.objects.exists()
    tried = opened.submit(do="start")
    assert "Replay 2 messages to work?" in tried.text
    assert tried.button == "Replay 2 messages"
    changed = tried.submit(do="start", canary="1")
    assert "The request has changed since the preview." in changed.text
    assert changed.button == "Replay the first 1"
    assert not Job.objects.exists()
    assert tried.submit().submit(do="start").status == 302
    assert AuditEntry.objects.filter(action="letters.dry_run").count() == 1
    job = Job.objects.get()
    run_job_inline(job)
    page = words(admin.get(f"/replays/{job.pk}"))
    assert "2 sent, still waiting in the queue" in page
    assert not re.search("Done|100%|Dry run|In doubt", page)
    assert "dead → work" in words(admin.get("/replays"))


def test_replaying_directly_to_the_original_queue_avoids_duplicates(watched_broker, vhost, shop, admin):
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    shop.dead_letter([b"a", b"b"])
    twice = open_replay_dialog(admin, watched_broker, vhost, to="origin")
    assert "audit will get 2 duplicates" in twice.text
    assert "Replay 2 messages to audit and work?" in twice.text
    assert "Send only to work" in twice.text
    once = twice.submit(do="own_queue")
    assert "Replay 2 messages to work?" in once.text
    assert "Warren sends through warren.replay.work" in once.text
    assert "duplicate" not in once.text
    once.submit(do="start")
    run_job_inline(Job.objects.get())
    assert AuditEntry.objects.get(action="letters.replay").intent["declared_exchanges"] == ["warren.replay.work"]
    assert (shop.count("work"), shop.count("audit")) == (2, 2)


def test_invalid_input_shows_field_errors(watched_broker, vhost, shop, admin):
    dialog = open_replay_dialog(admin, watched_broker, vhost, to="queue")
    for change, detail in (
        ({"to_queue": ""}, "Enter a queue name."),
        ({"to_queue": "wirk"}, f"shop has no queue wirk in vhost {vhost}."),
        ({"to_queue": "work", "first": "many"}, "Enter a whole number of 1 or more."),
        ({"to_queue": "work", "rate": "-1"}, "The rate must be"),
        ({"to_queue": "dead"}, "The target queue must be different"),
        ({"to_queue": "work", "name": "dad"}, f"shop has no queue dad in vhost {vhost}."),
        ({"to_queue": "work", "digest": "x"}, "Select them again."),
    ):
        answer = dialog.submit(do="start", **change)
        assert (answer.status, detail in answer.text) == (422, True), answer.text


def test_replay_pages_enforce_permissions(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b"])
    job = replay(watched_broker, vhost, canary=1)
    assert job.state == "waiting"
    page, steer, new = (
        f"/replays/{job.pk}",
        f"/replays/{job.pk}/steer",
        f"/brokers/{watched_broker.pk}/dead-letters/replay",
    )
    asked = {"vhost": vhost, "name": "dead"}

    viewer = client_of(make_user("viewer", (Role.VIEWER, watched_broker, vhost)))
    assert "Needs confirmation" in words(viewer.get(page))
    assert "Cancel…" not in words(viewer.get(page))
    assert viewer.post(steer, {"do": "cancel"}).status_code == 403
    assert viewer.get(new, asked).status_code == 403

    user = make_user("operator", (Role.OPERATOR, watched_broker, vhost))
    Grant.objects.filter(user=user).update(may_replay=True)
    operator = client_of(user)
    assert "Cancel…" in words(operator.get(page))
    assert operator.get(new, asked).status_code == 200
    assert operator.get(new, {"vhost": "/", "name": "dead"}).status_code == 404
    assert operator.post(new, asked | {"to_vhost": "/"}).status_code == 404

    stranger = client_of(make_user("stranger", (Role.ADMINISTRATOR, watched_broker, "another")))
    assert "No replays yet" in words(stranger.get("/replays"))
    assert stranger.get(page).status_code == 404
    assert stranger.post(steer, {"do": "cancel"}).status_code == 404
    assert jobs.cancel_job(job.pk).state == "cancelled"


@pytest.mark.slow
def test_replay_can_resume_at_a_different_rate(watched_broker, vhost, shop, admin, worker):
    shop.dead_letter([b"%d" % number for number in range(60)])
    job = enqueue_replay(watched_broker, vhost, canary=1, rate=1)
    wait_until(lambda: Job.objects.get(pk=job.pk).state == "waiting", 60, "it waits after the first message")
    steer = f"/replays/{job.pk}/steer"
    admin.post(steer, {"do": "resume", "rate": "fast"})
    job.refresh_from_db()
    assert job.state == "waiting"
    admin.post(steer, {"do": "resume", "rate": ""})
    wait_until(lambda: Job.objects.get(pk=job.pk).state == "done", 40, "it is done at full speed")


def test_archived_messages_can_be_replayed(watched_broker, vhost, shop, admin, worker):
    shop.dead_letter([b"a", b"b"])
    archiving.archive_messages(watched_broker, vhost, "dead", 2, "mara")
    assert shop.count("dead") == 0
    dialog = open_replay_dialog(admin, watched_broker, vhost, archived="1", first="1")
    assert dialog.button == "Replay 1 message"
    dialog.submit(do="start")
    page = f"/replays/{Job.objects.get().pk}"
    wait_until(lambda: Job.objects.get().state == "done", 60, "it is done")
    assert shop.bodies("work") == [b"a"]
    assert "The messages came from the archive." in words(admin.get(page))


def test_live_updates_show_replay_progress(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a"])
    job = replay(watched_broker, vhost)
    rights = load_rights(make_user("mara", Role.VIEWER))
    zone = parse_time_zone("")
    shown = TOPICS["replay"].view(rights, {"replay": job.pk}, zone, job.ended_ms)
    assert (shown.cells["page.confirmed"].text, shown.cells["page.share"].text) == ("1", "100%")
    listed = TOPICS["replays"].view(rights, {}, zone, job.ended_ms)
    assert listed.cells[f"r.{job.pk}.state"].text == "1 sent, still waiting in the queue"


def test_replay_offers_another_target_if_the_original_queue_is_gone(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a", b"b"])
    shop.channel.queue_declare("work.v2", durable=True)
    shop.channel.queue_delete("work")
    tried = open_replay_dialog(admin, watched_broker, vhost)
    assert "The source queue work no longer exists." in tried.text
    assert "Was work renamed?" in tried.text
    # The form asks for the new queue, and selects only messages from the old one.
    form = tried.submit(gone="work")
    assert (form.fields["source_queue"], form.fields["to"]) == ("work", "queue")
    assert "2 messages will be sent to queue work.v2" in form.submit(to_queue="work.v2").text


def test_protection_is_on_by_default_and_can_be_disabled_when_paused(watched_broker, vhost, shop, admin):
    shop.dead_letter([b"a"])
    form = open_replay_dialog(admin, watched_broker, vhost)
    assert "limit_backlog" not in form.submit(limit_backlog=None).fields
    form.submit(do="start")
    job = jobs.pause_job(Job.objects.get().pk)
    assert (job.params["pause_on_failures"], job.params["max_backlog"]) == (True, 500)
    assert "Disable protection" in words(admin.get(f"/replays/{job.pk}"))
    admin.post(f"/replays/{job.pk}/steer", {"do": "resume", "unprotected": "on"})
    job.refresh_from_db()
    assert (job.state, parse_replay_spec(job.params).is_protected) == ("queued", False)
    assert AuditEntry.objects.filter(action="letters.disable_replay_protection").exists()
