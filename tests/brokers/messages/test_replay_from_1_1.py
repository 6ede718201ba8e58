"""A replay that release 1.1 left unfinished resumes after the migration."""

from importlib import import_module
from types import SimpleNamespace

import msgspec
import pika
import pytest
from django.apps import apps
from django.db import connection

from brokers.core import clock
from brokers.messages.ledger.spec import Target
from brokers.messages.models import LedgerBatch
from brokers.messages.reading.peek.filtering import PeekFilter, peek_and_group_messages
from brokers.messages.store.safety_copies import get_safety_copies
from tests.support.messages.dead_letters import Shop, enqueue_replay, register_test_broker, run_job_inline

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]
NOTE = "It may have been sent before: its queue gave it back after a connection or a broker had failed."
SENT = b"\x01"
IN_DOUBT = b"\x02"


def store_batch(job, number, message, outcome, note=""):
    entry = [bytes.fromhex(message.digest), b"", b"work", 1, bool(note), None, 0, b"", note, b"key", b"", None, 0]
    entries = msgspec.msgpack.encode([entry])
    now_ms = clock.now_ms()
    LedgerBatch.objects.create(
        job=job, number=number, written_ms=now_ms, settled_ms=now_ms, entries=entries, outcomes=outcome
    )


def test_job_resumes_from_old_progress_and_ledger(any_broker, vhost):
    shop = Shop(any_broker, vhost)
    bodies = [b"0", b"1", b"2", b"3", b"later"]
    shop.dead_letter(bodies, lambda number: pika.BasicProperties(message_id=str(number) if number else None))
    row = register_test_broker(any_broker)
    messages = peek_and_group_messages(row, vhost, "dead", 2, which=PeekFilter(keep=2)).messages
    job = enqueue_replay(row, vhost, target=Target("queue", queue="work"))
    now_ms = clock.now_ms()
    job.progress = {
        "total": 4,
        "there": 4,
        "held_at_start": 0,
        "counted_ms": now_ms,
        "passes": 2,
        "heard": 2,
        "lost_connection": True,
        "waits_for": "",
        "watch": {
            "targets": {"work": {"sent": 2}},
            "failure_queues": {"dead": {"since_ms": now_ms, "read_level": 4, "level": 5}},
            "retry_depth": 0,
            "sent_ms": now_ms,
        },
    }
    job.save()
    # Message 0 was sent and then redelivered. Message 1 was sent, but not yet acked.
    store_batch(job, 0, messages[0], SENT)
    store_batch(job, 1, messages[0], IN_DOUBT, NOTE)
    store_batch(job, 2, messages[1], SENT)
    migration = import_module("brokers.messages.migrations.0044_convert_stored_formats")
    migration.convert_ledgers(apps, SimpleNamespace(connection=connection))

    run_job_inline(job)

    assert (job.state, job.counts["sent"], job.counts["in_doubt"]) == ("done", 4, 1)
    assert not job.counts.get("missing")
    assert (shop.bodies("work"), shop.bodies("dead")) == ([b"2", b"3"], [b"0", b"later"])
    assert get_safety_copies().count() == 1
    assert "Warren kept 1 message in the archive" in job.detail
    shop.close()
