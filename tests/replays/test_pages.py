"""The pages of replays on a real broker: what they say, and what people may do there."""

import re
from html import unescape

import pytest
from django.test import Client

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.messages import inbox
from brokers.messages.models import LedgerPage
from dashboard.accounts.models import AuditEntry, Grant, Role
from dashboard.accounts.rights import rights_of
from dashboard.live.topics import TOPICS
from dashboard.zone import zone_named
from tests.support.builders import make_user
from tests.support.collected import wait_until
from tests.support.letters import go_on, replay, start

pytestmark = pytest.mark.django_db(transaction=True)


def client_of(user):
    client = Client()
    client.force_login(user)
    return client


@pytest.fixture
def admin():
    return client_of(make_user("root", Role.ADMINISTRATOR))


def words(answer):
    page = answer.content.decode()
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page[page.index("<main") :])).split())


def field(answer, name):
    return re.search(rf'name="{name}" value="([^"]*)"', answer.content.decode())[1]


def confirming(answer):
    """Return the fields that start what a dry run showed."""
    return {"tried": field(answer, "tried"), "confirmation": field(answer, "confirmation"), "do": "start"}


def test_it_is_tried_out_and_then_started(watched_broker, vhost, shop, admin):
    shop.die([b"a", b"b"])
    address = f"/brokers/{watched_broker.pk}/replay"
    asked = {"vhost": vhost, "queue": "dead"}
    assert "Dry run" in words(admin.get(address, asked))
    assert not AuditEntry.objects.exists()
    tried = admin.post(address, asked | {"do": "try"})
    assert "2 will be sent to queue work" in words(tried)
    assert "Replay 2 messages" in words(tried)
    # Another rate was not tried out: the page says what it would do once more.
    changed = admin.post(address, asked | confirming(tried) | {"canary": "1"})
    assert "The request has changed since the preview." in words(changed)
    assert "Send test batch of 1" in words(changed)
    assert not Job.objects.exists()
    started = admin.post(address, asked | confirming(admin.post(address, asked | {"do": "try"})))
    job = Job.objects.get()
    assert started.url == f"/replays/{job.pk}"
    go_on(job)
    page = words(admin.get(started.url))
    assert "dead → work Done" in page
    assert "2 to send" in page
    assert "dead → work" in words(admin.get("/replays"))


def test_queues_that_would_get_duplicates_are_left_out_with_one_click(watched_broker, vhost, shop, admin):
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    shop.die([b"a", b"b"])
    address = f"/brokers/{watched_broker.pk}/replay"
    asked = {"vhost": vhost, "queue": "dead", "to": "origin"}
    twice = words(admin.post(address, asked | {"do": "try"}))
    assert "audit will get 2 duplicates" in twice
    assert "Send only to work" in twice
    once = admin.post(address, asked | {"do": "own_queue"})
    assert "2 will be sent to queue work" in words(once)
    assert "duplicate" not in words(once)
    signed = confirming(once) | {"to": "own_queue"}
    go_on(Job.objects.get(pk=int(admin.post(address, asked | signed).url.rsplit("/", 1)[-1])))
    assert (shop.count("work"), shop.count("audit")) == (2, 2)


def test_it_says_what_is_wrong_beside_the_field(watched_broker, vhost, shop, admin):
    address = f"/brokers/{watched_broker.pk}/replay"
    asked = {"vhost": vhost, "queue": "dead", "do": "try", "to": "queue"}
    for change, sentence in (
        ({"to_queue": ""}, "Enter a queue name."),
        ({"to_queue": "wirk"}, f"shop has no queue wirk in vhost {vhost}."),
        ({"to_queue": "work", "first": "many"}, "Enter a whole number of 1 or more."),
        ({"to_queue": "work", "rate": "-1"}, "The rate must be"),
        ({"to_queue": "dead"}, "The target queue must be different"),
        ({"to_queue": "work", "queue": "dad"}, f"shop has no queue dad in vhost {vhost}."),
        ({"to_queue": "work", "digest": "x"}, "Select them again."),
    ):
        answer = admin.post(address, asked | change)
        assert (answer.status_code, sentence in words(answer)) == (422, True), words(answer)


def test_who_may_not_replay_sees_it_and_can_do_nothing(watched_broker, vhost, shop, admin):
    shop.die([b"a", b"b"])
    job = replay(watched_broker, vhost, canary=1)
    assert job.state == "waiting"
    page, steer, new = f"/replays/{job.pk}", f"/replays/{job.pk}/steer", f"/brokers/{watched_broker.pk}/replay"
    asked = {"vhost": vhost, "queue": "dead"}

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
    assert operator.get(new, {"vhost": "/", "queue": "dead"}).status_code == 404
    assert operator.post(new, asked | {"do": "try", "to_vhost": "/"}).status_code == 404

    stranger = client_of(make_user("stranger", (Role.ADMINISTRATOR, watched_broker, "another")))
    assert "No replays yet" in words(stranger.get("/replays"))
    assert stranger.get(page).status_code == 404
    assert stranger.post(steer, {"do": "cancel"}).status_code == 404
    assert jobs.cancel(job.pk).state == "cancelled"


def test_a_paused_replay_goes_on_at_another_rate(watched_broker, vhost, shop, admin, worker):
    shop.die([b"%d" % number for number in range(60)])
    job = start(watched_broker, vhost, canary=1, rate=1)
    wait_until(lambda: Job.objects.get(pk=job.pk).state == "waiting", 60, "it waits after the first letter")
    steer = f"/replays/{job.pk}/steer"
    admin.post(steer, {"do": "resume", "rate": "fast"})
    job.refresh_from_db()
    assert job.state == "waiting"
    admin.post(steer, {"do": "resume", "rate": ""})
    wait_until(lambda: Job.objects.get(pk=job.pk).state == "done", 40, "it is done at full speed")


def test_letters_in_doubt_are_sent_again_or_deleted(watched_broker, vhost, shop, admin, worker):
    shop.die([b"a", b"b"])
    shop.channel.queue_unbind("work", "orders", "order.*")
    job = start(watched_broker, vhost)
    wait_until(lambda: Job.objects.get(pk=job.pk).state == "done", 60, "it is done")
    job.refresh_from_db()
    assert job.counts["unroutable"] == 2
    LedgerPage.objects.filter(job=job).update(outcomes=b"\2\2")
    shop.channel.queue_bind("work", "orders", "order.*")
    page, settle = f"/replays/{job.pk}", f"/replays/{job.pk}/settle"
    assert "2 messages are in doubt." in words(admin.get(page))

    def settled(**asked):
        made = admin.post(settle, asked).url
        assert made != page
        wait_until(lambda: Job.objects.get(pk=made.split("/")[-1]).state == "done", 60, "it is settled")

    settled(do="again", line="0-0")
    assert (shop.count("work"), shop.count("dead")) == (1, 1)
    arrived = {"do": "arrived", "line": "0-1"}
    asked = admin.post(settle, arrived)
    assert "Up to 1 message will be deleted on shop." in words(asked)
    mistyped = admin.post(settle, arrived | {"confirmation": field(asked, "confirmation"), "typed": "dad"})
    assert "Type dead to confirm. Nothing was changed." in words(mistyped)
    settled(**arrived, confirmation=field(mistyped, "confirmation"), typed="dead")
    assert (shop.count("work"), shop.count("dead")) == (1, 0)
    assert "in doubt." not in words(admin.get(page))


def test_letters_of_the_inbox_are_replayed(watched_broker, vhost, shop, admin, worker):
    shop.die([b"a", b"b"])
    inbox.take(watched_broker, vhost, "dead", 2, "mara")
    assert shop.count("dead") == 0
    asked = {"vhost": vhost, "queue": "dead", "inbox": "1", "first": "1"}
    tried = admin.post(f"/brokers/{watched_broker.pk}/replay", asked | {"do": "try"})
    assert "Replay 1 message" in words(tried)
    page = admin.post(f"/brokers/{watched_broker.pk}/replay", asked | confirming(tried)).url
    wait_until(lambda: Job.objects.get().state == "done", 60, "it is done")
    assert shop.bodies("work") == [b"a"]
    assert "removed from the archive after the broker confirms it" in words(admin.get(page))


def test_live_frames_say_what_the_page_says(watched_broker, vhost, shop, admin):
    shop.die([b"a"])
    job = replay(watched_broker, vhost)
    rights = rights_of(make_user("mara", Role.VIEWER))
    zone = zone_named("")
    shown = TOPICS["replay"].view(rights, {"replay": job.pk}, zone, job.ended_ms)
    assert (shown.cells["page.confirmed"].text, shown.cells["page.share"].text) == ("1", "100%")
    listed = TOPICS["replays"].view(rights, {}, zone, job.ended_ms)
    assert listed.cells[f"r.{job.pk}.state"].text == "Done"


def test_letters_that_died_again_are_unknown_until_somebody_looks(watched_broker, vhost, shop, admin):
    shop.die([b"a", b"b"])
    job = replay(watched_broker, vhost)
    rights = rights_of(make_user("mara", Role.VIEWER))
    came_back = []
    # A replay that is stopped does not look at its queue.
    for counts in ({"came_back": 0}, {}):
        Job.objects.filter(pk=job.pk).update(counts={"sent": 2} | counts)
        shown = TOPICS["replay"].view(rights, {"replay": job.pk}, zone_named(""), job.ended_ms)
        came_back.append(shown.cells["page.came_back"].text)
    assert came_back == ["0", "—"]


def test_letters_of_a_renamed_queue_go_to_the_one_that_the_person_names(watched_broker, vhost, shop, admin):
    shop.die([b"a", b"b"])
    shop.channel.queue_declare("work.v2", durable=True)
    shop.channel.queue_delete("work")
    address = f"/brokers/{watched_broker.pk}/replay"
    asked = {"vhost": vhost, "queue": "dead"}
    tried = words(admin.post(address, asked | {"do": "try"}))
    assert "The source queue work no longer exists." in tried
    assert "Was work renamed?" in tried
    # The form asks for the queue, and takes no letter that died elsewhere.
    form = admin.post(address, asked | {"gone": "work"}).content.decode()
    assert re.search(r'name="source_queue"[^>]*value="work"', form)
    assert re.search(r'value="queue" checked', form)
    asked |= {"to": "queue", "to_queue": "work.v2", "source_queue": "work"}
    assert "2 will be sent to queue work.v2" in words(admin.post(address, asked | {"do": "try"}))
