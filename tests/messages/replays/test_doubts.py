"""The advice on messages in doubt follows what interrupted the replay, and any selection can be resolved."""

from collections import Counter
from functools import partial
from itertools import product
from unittest.mock import Mock

import msgspec
import pika
import pytest
from django.db import OperationalError
from django.test import Client

from brokers.jobs.models import LIVE, Job
from brokers.messages.content.models import MaskingRule
from brokers.messages.jobs.replay import run
from brokers.messages.ledger import doubt_log, ledger
from brokers.messages.ledger.doubt_log import Cause, TargetSearchResult, UnconfirmedBatchRecord
from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, PutBackSpec, ReplaySpec, Target
from brokers.messages.models import ArchivedMessage, LedgerBatch
from brokers.messages.sending.loop import mover
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.queries.replays.doubts import recommend_whether_to_resend
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_deletions import create_ended_job
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import Shop, enqueue_replay, run_job_inline

pytestmark = pytest.mark.gate

COUNT = 30


@pytest.fixture
def admin(watched_broker: Broker, shop: Shop, monkeypatch: pytest.MonkeyPatch) -> Client:
    monkeypatch.setattr(mover, "FIRST_BATCH_SIZE", COUNT)
    # Other tests may have started this broker a moment ago.
    monkeypatch.setattr(run, "fetch_last_restart_ms", lambda _: 0)
    shop.dead_letter(
        [b"%d" % number for number in range(COUNT)], lambda number: pika.BasicProperties(message_id=f"m-{number}")
    )
    return client_of(make_user("maya", Role.ADMINISTRATOR))


def interrupt(job: Job, owner: object, name: str) -> Job:
    """Let the worker die when it calls a function, as it does if the database fails."""

    def fail(*_: object) -> None:
        raise OperationalError

    admit = mover.MessageMover._select_sendable_messages
    with pytest.MonkeyPatch.context() as patch:
        # All messages go in one batch, however slowly they are delivered.
        patch.setattr(
            mover.MessageMover,
            "_select_sendable_messages",
            lambda self, room: admit(self, room) if self.intake.taken == COUNT else [],
        )
        patch.setattr(owner, name, fail)
        with pytest.raises(OperationalError):
            run_job_inline(job)
    Job.objects.filter(pk=job.pk).update(claim="", claimed_until_ms=0)
    return job


def test_messages_that_were_never_published_are_sent_again(
    watched_broker: Broker, vhost: str, shop: Shop, admin: Client
) -> None:
    job = interrupt(enqueue_replay(watched_broker, vhost, target=Target("own_queue")), BatchPublisher, "publish")
    shop.wait("dead", COUNT)
    page = Dialog(admin, f"/replays/{run_job_inline(job).pk}")
    assert "Warren stopped" in page.text
    assert "Warren searched the target queue, which had no consumers, and found no match" in page.text
    assert "Recommendation Send again." in page.text
    assert "Send 30 again" in page.text
    admin.post(f"/replays/{job.pk}/settle", {"do": "again", "group": page.fields["group"]})
    assert run_job_inline(Job.objects.get(state__in=LIVE)).counts["sent"] == COUNT
    assert (shop.count("work"), shop.count("dead")) == (COUNT, 0)
    assert "What happened" not in Dialog(admin, f"/replays/{job.pk}").text


def test_unconfirmed_messages_can_be_selected_by_pasting_their_ids(
    watched_broker: Broker, vhost: str, shop: Shop, admin: Client
) -> None:
    job = interrupt(enqueue_replay(watched_broker, vhost, target=Target("own_queue")), ledger, "save_batch_outcomes")
    shop.wait("dead", COUNT)
    assert len(shop.take("work")) == COUNT
    consumer = shop.connection.channel()
    consumer.basic_consume("work", lambda *_: None)
    run_job_inline(job)
    consumer.close()
    assert "Recommendation Send again." in Dialog(admin, f"/replays/{job.pk}").text
    token = tokens.create_token(make_user("api", Role.VIEWER), "test")[0]
    [advice] = (
        Client().get(f"/api/v1/replays/{job.pk}/doubts", headers={"Authorization": f"Bearer {token}"}).json()["groups"]
    )
    assert (advice["cause"], advice["again"], len(advice["lines"])) == ("warren_stopped", True, COUNT)

    def selected(match: str) -> list[str]:
        processed = ", ".join(f"m-{number}" for number in range(25))
        return [
            row.line
            for row, _ in admin.post(f"/replays/{job.pk}/in-doubt", {"ids": processed, "match": match}).context["rows"]
        ]

    rule = MaskingRule.objects.create(kind="field", pattern="email")
    assert selected("exclude") == []
    rule.delete()

    settle = f"/replays/{job.pk}/settle"
    admin.post(settle, {"do": "again", "line": selected("exclude")})
    run_job_inline(Job.objects.get(state__in=LIVE))
    assert Counter(shop.bodies("work")) == Counter(b"%d" % number for number in range(25, COUNT))
    arrived = {"do": "arrived", "line": selected("include")}
    confirmation = Dialog(admin, settle, arrived)
    assert "Up to 25 messages will be deleted" in confirmation.text
    admin.post(settle, arrived | {"confirmation": confirmation.fields["confirmation"], "typed": "dead"})
    assert run_job_inline(Job.objects.get(state__in=LIVE)).counts["deleted"] == 25
    assert (shop.count("work"), shop.count("dead")) == (0, 0)


def get_advice(job: Job) -> list[tuple[str, bool]]:
    token = tokens.create_token(make_user(f"api-{job.pk}", Role.VIEWER), "test")[0]
    response = Client().get(f"/api/v1/replays/{job.pk}/doubts", headers={"Authorization": f"Bearer {token}"})
    return [(group["cause"], group["again"]) for group in response.json()["groups"]]


def test_deleting_is_recommended_only_if_the_job_was_a_deletion() -> None:
    for cause, search, kind in product(Cause, TargetSearchResult, (ReplaySpec, ArchiveSpec, PutBackSpec, DeleteSpec)):
        decision, _ = recommend_whether_to_resend(cause, search, kind("/", "dead"))
        assert (decision == "arrived") == (kind is DeleteSpec)


@pytest.mark.django_db
def test_resending_is_recommended_after_warren_stopped() -> None:
    broker = make_broker()
    for search, broker_ran, expected in (
        (TargetSearchResult.HAS_CONSUMERS, True, ("warren_stopped", True)),
        (TargetSearchResult.HAS_CONSUMERS, False, ("unknown", True)),
        (TargetSearchResult.NO_QUEUE, True, ("warren_stopped", True)),
        (TargetSearchResult.FAILED, True, ("warren_stopped", True)),
    ):
        job = create_ended_job(broker, ReplaySpec("/", "dlq"))
        job.progress = {
            "doubts": {"0": msgspec.to_builtins(UnconfirmedBatchRecord(Cause.WARREN_STOPPED, {0: search}, broker_ran))}
        }
        job.save()
        assert get_advice(job) == [expected]


@pytest.mark.django_db
def test_crash_does_not_explain_batches_that_were_already_in_doubt() -> None:
    job = create_ended_job(make_broker(), ReplaySpec("/", "dlq"))
    ledger.save_batch_outcomes(job.pk, 0, bytes(LedgerBatch.objects.get(job=job).outcomes))
    ledger.log_message_batch(job.pk, 1, [Entry(b"9", b"", b"work", 1, False, None)], bytes([MessageOutcome.INTENT]))
    in_flight = ledger.mark_pending_messages_as_possibly_sent(job.pk)
    progress = doubt_log.assign_cause_to_unconfirmed_batches(job.pk, {}, Cause.WARREN_STOPPED, in_flight)
    causes = {number: record.cause for number, record in doubt_log.read_unconfirmed_batch_records(progress).items()}
    assert causes == {0: Cause.UNKNOWN, 1: Cause.WARREN_STOPPED}


@pytest.mark.django_db
def test_broker_alarm_marks_the_replay_as_blocked() -> None:
    job = create_ended_job(make_broker(), ReplaySpec("/", "dlq"))
    job.progress = doubt_log.assign_cause_to_unconfirmed_batches(job.pk, {"blocked_pages": [0]}, Cause.WARREN_STOPPED)
    job.save()
    assert get_advice(job) == [("blocked", True)]


@pytest.mark.django_db
def test_resending_is_recommended_for_indistinguishable_messages() -> None:
    broker = make_broker()
    for sent, expected in ((1, ("redelivered", True)), (2, ("identical", True))):
        job = create_ended_job(broker, ReplaySpec("/", "dlq"))
        ledger.update_message_outcomes(job.pk, {(0, 0): MessageOutcome.SENT})
        entry = partial(Entry, b"2", b"", b"work", 1, True, None)
        entries = [entry()] * sent + [entry(note=ledger.REDELIVERED_NOTE, repeat=ledger.Repeat.REDELIVERED)]
        ledger.log_message_batch(job.pk, 1, entries, bytes([MessageOutcome.SENT] * sent + [MessageOutcome.DOUBT]))
        assert get_advice(job) == [expected]


def test_interrupted_archiving_can_be_repeated(watched_broker: Broker, vhost: str, shop: Shop) -> None:
    shop.dead_letter([b"ping"], lambda _: pika.BasicProperties())
    admin = client_of(make_user("maya", Role.ADMINISTRATOR))
    job = enqueue_replay(watched_broker, vhost, kind=ArchiveSpec)
    # The worker dies after it stored the message and before it acknowledged it.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ledger, "save_batch_outcomes", Mock(side_effect=OperationalError))
        with pytest.raises(OperationalError):
            run_job_inline(job)
    Job.objects.filter(pk=job.pk).update(claim="", claimed_until_ms=0)
    shop.wait("dead", 1)
    page = Dialog(admin, f"/replays/{run_job_inline(job).pk}")
    assert "Recommendation Archive." in page.text
    admin.post(f"/replays/{job.pk}/settle", {"do": "again", "group": page.fields["group"]})
    assert run_job_inline(Job.objects.get(state__in=LIVE)).detail == "1 archived."
    assert (shop.count("dead"), ArchivedMessage.objects.count()) == (0, 2)
    assert AuditEntry.objects.filter(action="letters.archive", outcome="done").exists()
    assert get_advice(job) == []
