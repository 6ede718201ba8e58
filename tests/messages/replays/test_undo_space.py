"""When the undo space is full, a job drops the oldest copies of acked messages, or stops and explains why."""

import random

import pytest

from brokers.core import clock
from brokers.jobs.models import JobState
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import DeleteSpec, Target
from brokers.messages.ledger.state import load_state
from brokers.messages.ledger.watch_state import Watch, serialize_watch
from brokers.messages.models import Reason
from brokers.messages.sending.undo import writer
from brokers.messages.sending.undo.availability import UndoOffer, forecast_undo_space
from brokers.messages.store import space, storage
from brokers.messages.store.segments import write_segments
from brokers.messages.store.space import measure_undo_space, update_settings
from brokers.messages.store.undo_copies import KEPT_MS, count_dropped_copies, iter_undo_copies, summarize_undo_copies
from brokers.rabbitmq.amqp.channel import Delivery
from tests.messages.replays.test_undo import discard, open_job, run_job
from tests.support.builders import make_broker
from tests.support.messages.dead_letters import RejectingConsumer, enqueue_replay, replay
from tests.support.warren.pages import Page

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

SIZE = 10_240
WORK = Target("queue", queue="work")


def build_bodies(count):
    return [random.Random(number).randbytes(SIZE) for number in range(count)]


def build_deliveries(count):
    return [Delivery(1, False, b"", b"work", b"\0\0", body) for body in build_bodies(count)]


def store_finished_job(broker, count, *, acked=0, is_deletion=False, is_unanswered=False, age_ms=0):
    """Return a job that has one segment for each of its copies."""
    job = enqueue_replay(
        broker, "hidden", "secret", **({"kind": DeleteSpec} if is_deletion else {"target": WORK}), keeps_undo=True
    )
    job.state = JobState.DONE
    job.counts = {"deleted" if is_deletion else "sent": count}
    job.progress = serialize_watch(Watch(sent=count, acked=acked))
    job.save()
    expires_ms = None if is_unanswered else clock.now_ms() + KEPT_MS - age_ms
    for number, message in enumerate(build_deliveries(count), 1):
        acks = None if is_deletion else number
        write_segments(
            broker.pk,
            "hidden",
            "secret",
            Reason.UNDO,
            [message],
            job_id=job.pk,
            expires_ms=expires_ms,
            required_acks=acks,
        )
    return job


def fill_undo_space():
    update_settings(undo_limit_bytes=measure_undo_space().used_bytes)


def list_copies(job):
    return [message.body for _, message in iter_undo_copies(job.pk)]


def store_protected_copies(broker):
    in_use = store_finished_job(broker, 1, acked=1, age_ms=9000)
    jobs = [
        store_finished_job(broker, 4, is_deletion=True, age_ms=9000),
        store_finished_job(broker, 3, age_ms=9000),
        store_finished_job(broker, 2, acked=2, is_unanswered=True),
        in_use,
    ]
    enqueue_replay(broker, "hidden", "secret", from_archive=True, undo_of=in_use.pk)
    return jobs


def test_only_the_oldest_copies_of_acked_messages_are_dropped(api, admin):
    broker = make_broker()
    newer = store_finished_job(broker, 3, acked=3)
    older = store_finished_job(broker, 3, acked=2, age_ms=5000)
    protected = store_protected_copies(broker)
    fill_undo_space()
    storage.insert_messages(broker, "/", "dead", build_deliveries(2), "")
    assert discard(api, broker, dry_run=True)["preview"]["undo"] == UndoOffer.AVAILABLE.value

    deletion_id = discard(api, broker)["replay_id"]
    assert summarize_undo_copies(deletion_id).count == 2
    assert list_copies(older) == build_bodies(3)[2:]
    assert list_copies(newer) == build_bodies(3)[1:]
    assert [len(list_copies(job)) for job in protected] == [4, 3, 2, 1]
    status = api.get(f"/replays/{older.pk}/undo")
    assert (status["copies"], status["dropped_copies"]) == (1, 2)
    text = open_job(admin, older).text
    assert "keeps 1 original message until" in text
    assert "2 originals were dropped early because the undo space was full" in text


def test_deletion_that_does_not_fit_is_refused_and_drops_nothing(api, admin):
    broker = make_broker()
    acked = store_finished_job(broker, 1, acked=1)
    store_protected_copies(broker)
    fill_undo_space()
    storage.insert_messages(broker, "/", "dead", build_deliveries(3), "")
    error = discard(api, broker)["detail"]
    assert error == (
        "Nothing was deleted, because there is no space for the undo copies. The undo space of 111 KiB holds 40 KiB of "
        "deleted messages, 30 KiB of replayed messages whose acks RabbitMQ hasn't counted, 20 KiB of copies that await "
        "an answer about their consumer and 10 KiB of copies that an unfinished job is using. Erase some of them under "
        "Dead letters › Archive, or raise the limit in Settings › Messages. To delete without undo, select “Don’t keep "
        "the originals for undo”, or set keep_undo to false in the API."
    )
    assert len(list_copies(acked)) == 1

    dialog = Page.open(admin, f"/brokers/{broker.pk}/archive", vhost="/", name="dead").follow("Delete 3…")
    assert "There is no space to keep the originals" in dialog.text
    assert "Nothing was deleted" in dialog.press("Delete archived messages", typed="dead").text
    assert archiving.get_archived_messages(broker, "/", "dead").count() == 3
    dialog.press("Delete archived messages", typed="dead", skip_undo="on")
    assert not archiving.get_archived_messages(broker, "/", "dead").exists()


def test_deletion_fits_if_its_copies_compress(api):
    broker = make_broker()
    update_settings(undo_limit_bytes=3 * SIZE)
    storage.insert_messages(broker, "/", "dead", [Delivery(1, False, b"", b"", b"\0\0", bytes(SIZE))] * 20, "")
    assert summarize_undo_copies(discard(api, broker)["replay_id"]).count == 20


def test_nothing_is_dropped_for_a_full_disk(watched_broker, vhost, shop, monkeypatch):
    acked = store_finished_job(watched_broker, 3, acked=3)
    fill_undo_space()
    monkeypatch.setattr(space, "_measure_usable_disk", lambda: 0)
    shop.dead_letter(build_bodies(1))
    job = replay(watched_broker, vhost, target=WORK, keeps_undo=True)
    assert (job.state, shop.count("dead")) == ("paused", 1)
    assert "Warren's disk is almost full" in job.detail
    assert len(list_copies(acked)) == 3


def test_previews_warn_only_if_eviction_cannot_help():
    broker = make_broker()
    store_finished_job(broker, 3, is_deletion=True)
    fill_undo_space()
    assert forecast_undo_space(1, SIZE, is_replay=True) is UndoOffer.LOW_SPACE
    store_finished_job(broker, 3, acked=3)
    fill_undo_space()
    assert forecast_undo_space(3, SIZE, is_replay=False) is UndoOffer.AVAILABLE
    assert forecast_undo_space(4, SIZE, is_replay=False) is UndoOffer.LOW_SPACE
    assert forecast_undo_space(4, SIZE, is_replay=True) is UndoOffer.PARTIAL


def test_new_replay_pauses_if_nothing_can_be_dropped(watched_broker, vhost, shop, api):
    deletion = store_finished_job(watched_broker, 3, is_deletion=True)
    fill_undo_space()
    shop.dead_letter(build_bodies(2))
    body = {"broker_id": watched_broker.pk, "vhost": vhost, "queue": "dead", "to_queue": "work"}
    assert api.call("POST", "/replays", body).json()["keeps_undo"]
    job = run_job()
    assert (job.state, shop.count("work"), shop.count("dead")) == ("paused", 0, 2)
    assert "holds 30 KiB of deleted messages." in job.detail
    assert all(way in job.detail for way in ("Resume without undo", f"/replays/{job.pk}/disable-undo", "--no-undo"))
    assert "secret" not in job.detail

    api.call("POST", f"/replays/{job.pk}/disable-undo")
    api.call("POST", f"/replays/{job.pk}/resume")
    assert (run_job().state, shop.count("work")) == ("done", 2)
    assert len(list_copies(deletion)) == 3


def test_replay_drops_its_own_copies_once_they_are_acked(any_broker, watched_broker, vhost, shop):
    bodies = build_bodies(30)
    shop.dead_letter(bodies)
    update_settings(undo_limit_bytes=13 * SIZE)
    with RejectingConsumer(any_broker, vhost, "work", bad=b""):
        job = replay(watched_broker, vhost, target=WORK, keeps_undo=True)
    assert (job.state, job.counts["sent"]) == ("done", 30), job.detail
    dropped = count_dropped_copies(job.pk)
    assert 17 < dropped < 30
    assert list_copies(job) == bodies[dropped:]
    assert measure_undo_space().used_bytes <= 13 * SIZE


def test_replay_waits_for_acks_and_then_pauses(watched_broker, vhost, shop, monkeypatch):
    stalls = []
    report_stall = writer.report_stall

    def record_stall(running, reason):
        report_stall(running, reason)
        stalls.append(load_state(running.progress).stall_reason)

    monkeypatch.setattr(writer, "report_stall", record_stall)
    monkeypatch.setattr(writer, "WAIT_FOR_ACKS_S", 1.5)
    bodies = build_bodies(10)
    shop.dead_letter(bodies)
    update_settings(undo_limit_bytes=5 * SIZE)
    job = replay(watched_broker, vhost, target=WORK, keeps_undo=True)
    assert stalls[0].startswith("The undo space is full.")
    assert (job.state, job.counts["in_doubt"]) == ("paused", 0)
    assert "of replayed messages whose acks RabbitMQ hasn't counted" in job.detail
    assert list_copies(job) == shop.bodies("work") == bodies[:4]
    assert shop.bodies("dead") == bodies[4:]
