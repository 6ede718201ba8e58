"""An archive job reports its progress, and stops at the size limit without touching the other messages."""

from contextlib import closing

import pytest

from brokers.jobs.running_job import RunningJob
from brokers.messages.ledger.spec import ArchiveSpec
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.peek import queue_read
from brokers.messages.store import space
from tests.support.messages.archive import list_segment_bodies, read_body
from tests.support.messages.dead_letters import Shop, register_test_broker, replay

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_a_full_archive_leaves_the_remaining_messages_undelivered(broker, vhost, monkeypatch):
    source = register_test_broker(broker)
    bodies = [b"%03d" % number for number in range(100)]
    space.update_settings(archive_limit_bytes=25 * space.ROW_BYTES)
    monkeypatch.setattr(queue_read, "WINDOW", 10)
    progress = set()
    save = RunningJob.save_progress

    def record_progress(running, **values):
        save(running, **values)
        progress.add(running.counts.get("to_inbox", 0))

    monkeypatch.setattr(RunningJob, "save_progress", record_progress)
    with closing(Shop(broker, vhost, "quorum")) as shop:
        for body in bodies:
            shop.channel.basic_publish("", "dead", body)
        job = replay(source, vhost, kind=ArchiveSpec)
        stored = len(list_segment_bodies())
        assert 15 <= stored <= 50
        assert (job.state, job.counts["to_inbox"], job.counts.get("missing", 0)) == ("failed", stored, 0)
        assert "size limit" in job.detail
        assert any(0 < count < stored for count in progress)
        assert "size limit" in replay(source, vhost, kind=ArchiveSpec).detail
        shop.wait("dead", 100 - stored)

        space.update_settings(archive_limit_bytes=1 << 20)
        assert replay(source, vhost, kind=ArchiveSpec).state == "done"
    assert [read_body(row) for row in ArchivedMessage.objects.filter(redelivered=False).order_by("pk")] == bodies
