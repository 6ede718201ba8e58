"""Stored scans are encrypted, bounded and temporary, and survive interruptions and key rotation."""

import threading
from io import StringIO

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command
from django.db.models import Sum
from pytest_django import Settings

from brokers.jobs import worker
from brokers.jobs.models import Job
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.index import arrivals, store, update
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.jobs.peek.job import delete_old_scans, start_scan
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec
from brokers.messages.models import ArchiveKey, ArchiveSegment, FailureGroup, Scan, ScanChunk, ScanGroup
from brokers.registry.models import Broker
from tests.messages.pages.conftest import register_queue
from tests.support.messages.dead_letters import Shop, replay, run_job_inline
from tests.support.messages.scans import read_messages, scan_queue

pytestmark = pytest.mark.gate


def test_content_is_encrypted_and_survives_key_rotation(
    here: Broker, vhost: str, shop: Shop, settings: Settings
) -> None:
    scan = scan_queue(here, vhost)
    sealed = [
        bytes(value)
        for model in (ArchiveSegment, ScanChunk, ScanGroup)
        for value in model.objects.values_list("sealed", flat=True)
    ]
    zstd_magic = b"\x28\xb5\x2f\xfd"
    assert not [value for value in sealed if b"order" in value or zstd_magic in value[:16]]
    assert "no answer" not in repr(list(FailureGroup.objects.values()))

    old_keys, new_key = settings.WARREN_SECRET_KEYS, Fernet.generate_key().decode()
    settings.WARREN_SECRET_KEYS = [new_key]
    with pytest.raises(store.ScanUnavailableError, match="no longer in the key list"):
        refresh_scan(scan)
    settings.WARREN_SECRET_KEYS = [new_key, *old_keys]
    call_command("rotate_keys", stdout=StringIO())
    settings.WARREN_SECRET_KEYS = [new_key]
    assert [one.raw.body for one in read_messages(Scan.objects.get(), range(1, 10))] == shop.bodies("dead")


def test_expired_scan_is_deleted_but_its_history_remains(here: Broker, vhost: str, shop: Shop) -> None:
    scan_queue(here, vhost)
    replay(here, vhost, kind=DeleteSpec, first=1)
    Scan.objects.update(expires_ms=1)
    assert store.find_latest_scan(here.pk, vhost, "dead") is None
    delete_old_scans()
    assert not ScanChunk.objects.exists()
    assert not ArchiveKey.objects.exists()
    assert list(FailureGroup.objects.exclude(events=None).values_list("events__kind", "events__count")) == [
        ("deleted", 1)
    ]


def test_scan_storage_respects_size_limits(
    here: Broker, vhost: str, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "MAX_SCAN_BYTES", 1)
    monkeypatch.setattr(arrivals, "MAX_GROUPS", 1)
    for body in (b"x" * (MAX_BYTES + 9), b"beyond the limit"):
        shop.channel.basic_publish("", "dead", body)
    scan = scan_queue(here, vhost)
    assert (scan.count, scan.depth, shop.count("dead")) == (10, 11, 11)
    assert "stores at most" in scan.limit_reason
    assert [(one.is_body_truncated, one.size) for one in read_messages(scan, [10])] == [(True, MAX_BYTES + 9)]
    assert select_messages(scan, Selection(groups=(OTHER,))).count == 4

    content_bytes = ArchiveSegment.objects.aggregate(size=Sum("stored_bytes"))["size"]
    monkeypatch.setattr(store, "MAX_TOTAL_BYTES", scan.stored_bytes + content_bytes)
    scan_queue(here, vhost, "work")
    assert list(Scan.objects.values_list("queue", flat=True)) == ["work"]


def test_identical_messages_are_counted_separately(here: Broker, vhost: str, shop: Shop) -> None:
    for _ in range(3):
        shop.channel.basic_publish("", "work", b"same")
    scan = scan_queue(here, vhost, "work")
    digest = read_messages(scan, [1])[0].digest
    assert select_messages(scan, Selection(digests=(digest, digest))).rows.tolist() == [0, 1]
    replay(here, vhost, "work", kind=ArchiveSpec, first=1)
    assert select_messages(refresh_scan(scan), Selection()).count == 2


@pytest.mark.parametrize("kind", ["quorum", "stream"])
def test_scan_leaves_messages_in_the_queue(here: Broker, vhost: str, shop: Shop, kind: str) -> None:
    shop.channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
    register_queue(here, vhost, kind, kind, dead=False)
    for number in range(5):
        shop.channel.basic_publish("", kind, b"%d" % number)
    assert "limited to 2" in scan_queue(here, vhost, kind, limit=2).limit_reason
    scan = scan_queue(here, vhost, kind)
    assert scan.limit_reason == ""
    assert [one.raw.body for one in read_messages(scan, range(1, 9))] == [b"0", b"1", b"2", b"3", b"4"]


def test_interrupted_scan_does_not_read_the_queue_twice(
    here: Broker, vhost: str, shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    job, ending = start_scan(here, vhost, "dead", 100, "maya"), threading.Event()
    load_reader = update.load_queue_reader
    monkeypatch.setattr(update, "load_queue_reader", lambda *place: ending.set() or load_reader(*place))
    lease = worker._acquire_job_lease(job.pk)
    assert lease is not None
    worker.run_job(job.pk, lease, ending)
    assert store.find_latest_scan(here.pk, vhost, "dead") is None
    shop.take("dead")
    assert run_job_inline(job).detail == "Grouped 9 messages."

    restored = start_scan(here, vhost, "dead", 100, "maya")
    Job.objects.filter(pk=restored.pk).update(state="paused")
    killed = start_scan(here, vhost, "dead", 100, "maya")
    Job.objects.filter(pk=killed.pk).update(progress={"scan": store.create_scan(here, vhost, "dead", "maya").pk})
    assert "The peek was interrupted." in run_job_inline(killed).detail
    delete_old_scans()
    assert Scan.objects.get().count == 9
