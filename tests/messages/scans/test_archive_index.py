"""An archive's scan follows every change, at a cost that doesn't depend on the archive's size."""

import json
import random
from collections import Counter

import msgspec
import pika
import pytest

from brokers.core import clock
from brokers.core.due_queries import has_rows
from brokers.jobs.models import Job
from brokers.messages.content.models import FailureMapping, MaskingRule
from brokers.messages.index import arrivals, departures, mirror, store, update
from brokers.messages.index.due_check import CHANGED_SCANS
from brokers.messages.index.erasure import erase_from_scans
from brokers.messages.index.fields import load_columns, summarize_fields
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.upkeep import ScanOutdatedError, index_changed_scans, refresh_scan
from brokers.messages.index.variants import count_variants
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import DeleteSpec
from brokers.messages.models import ArchivedMessage, ArchiveKey, GroupEvent, Place, Scan, ScanChunk
from brokers.messages.store.contents import erase_messages, read_content
from brokers.messages.store.storage import get_stored_messages, insert_messages
from brokers.messages.tasks import tidy_scans
from brokers.rabbitmq.amqp.channel import Delivery
from tests.support.builders import make_broker
from tests.support.messages.dead_letters import replay
from tests.support.messages.scans import publish_failures, scan_queue, update_indexes

pytestmark = pytest.mark.gate


class Archive:
    def __init__(self):
        self.broker = make_broker("shop")

    def add(self, *failures, place=Place.HERE):
        messages = []
        for error, body in failures:
            headers = {"x-exception-message": error, "x-original-exchange": "orders", "x-original-routingKey": error}
            properties = b"".join(pika.BasicProperties(headers=headers, timestamp=1_790_000_000).encode())
            messages.append(Delivery(0, False, b"", b"dead", properties, json.dumps(body).encode()))
        return insert_messages(self.broker, "/", "dead", messages, "sam", place=place)

    def add_orders(self, numbers, place=Place.HERE):
        failures = [(f"{'ABC'[one % 3]}Error: order {one}", {"order": one, "shard": one % 2}) for one in numbers]
        return self.add(*failures, place=place)

    def remove(self, ids, place=Place.DISCARDED):
        erase_messages(ArchivedMessage.objects.filter(pk__in=ids), place, "maya")

    def index(self):
        update_indexes()
        return store.find_latest_scan(self.broker.pk, "/", "dead", is_archive=True)


@pytest.fixture
def archive(transactional_db, monkeypatch):
    monkeypatch.setattr(arrivals, "SEGMENT_MESSAGES", 4)
    monkeypatch.setattr(arrivals, "BLOCK_SEGMENTS", 2)
    for module in (update, mirror):
        monkeypatch.setattr(module, "STEP_MESSAGES", 20)
    return Archive()


def decrypt_everything(scan):
    rows = [*scan.chunks.all(), *scan.groups.all()]
    return b"".join(store.decrypt_value(scan, row.sealed, msgspec.Raw) for row in rows).lower()


def count_groups(scan):
    return dict(scan.groups.filter(count__gt=0).values_list("group__title", "count"))


def advance_clock(monkeypatch, ms):
    read = clock.now_ms
    monkeypatch.setattr(clock, "now_ms", lambda: read() + ms)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_scan_matches_the_archive_after_any_changes(archive, monkeypatch, seed):
    chance = random.Random(seed)
    deleted = 0
    for step in range(30):
        archive.add_orders([100 * step], Place.COPY)
        archive.add_orders(range(100 * step + 1, 100 * step + chance.choice([2, 4, 30])))
        archive.index()
        ids = list(get_stored_messages().values_list("pk", flat=True))
        removed = chance.sample(ids, int(len(ids) * chance.choice([0, 0.1, 0.3, 1])))
        place = chance.choice([Place.DISCARDED, Place.REPLAYED])
        archive.remove(removed, place)
        deleted += len(removed) * (place is Place.DISCARDED)
        if chance.random() < 0.2:
            MaskingRule.objects.create(kind="field", pattern=f"secret{step}")
        if chance.random() < 0.3:
            ArchivedMessage.objects.filter(place=Place.COPY).update(place=Place.HERE)
        advance_clock(monkeypatch, 7 * clock.HOUR_MS)
        tidy_scans()
        scan = refresh_scan(archive.index())
        bodies = [read_content(row).body for row in get_stored_messages().order_by("pk")]
        orders = [json.loads(body)["order"] for body in bodies]
        assert [(one.position, one.raw.body) for one in iter_scanned_messages(scan)] == list(enumerate(bodies, 1))
        assert count_groups(scan) == Counter(f"{'ABC'[order % 3]}Error" for order in orders)
        odd = select_messages(scan, Selection(query="shard:1"))
        keys = sorted(int(route.routing_key.split()[-1]) for route in odd.counts_by_route.elements())
        assert keys == [order for order in orders if order % 2]
        assert {one.text[6:] for one in count_variants(odd.index, odd.mask)} <= {"…", *map(str, keys)}
        if odd.count > 1:
            fields = {one.name: one.values[0] for one in summarize_fields(load_columns(scan), odd.mask, ~odd.mask)}
            assert (fields["body.shard"].value, fields["body.shard"].count) == ("1", odd.count)
    assert sum(GroupEvent.objects.filter(kind="deleted").values_list("count", flat=True)) == deleted
    assert scan.stored_bytes == sum(len(chunk.sealed) for chunk in scan.chunks.all())


def test_arrival_writes_one_block_and_a_quiet_month_writes_nothing(archive, monkeypatch):
    archive.add_orders(range(58))
    last = archive.index().chunks.latest("pk").pk
    archive.add_orders([58])
    revision = archive.index().revision
    written = ScanChunk.objects.filter(pk__gt=last).values_list("kind", flat=True)
    assert sorted(written) == ["block", "index", "tally", "text", "values", "words"]
    advance_clock(monkeypatch, 30 * clock.DAY_MS)
    tidy_scans()
    assert archive.index().revision == revision
    assert ScanChunk.objects.filter(kind="index").count() == 1
    assert not Job.objects.exists()


def test_reader_and_selection_keep_their_messages_while_others_arrive(archive):
    archive.add_orders(range(3))
    before = archive.index()
    archive.add_orders(range(3))
    after = archive.index()
    search = Selection(query="order")
    assert select_messages(before, search).count == select_messages(after, search, before.revision).count == 3
    assert select_messages(after, search).count == 6
    store.delete_scans(Scan.objects.all())
    tidy_scans()
    with pytest.raises(store.ScanUnavailableError):
        select_messages(archive.index(), search, before.revision)


def test_interrupted_and_concurrent_steps_index_each_message_once(archive, monkeypatch):
    archive.add_orders(range(3))
    slower = Scan.objects.get()
    with monkeypatch.context() as patch:
        patch.setattr(departures.Departures, "save_events", lambda _: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            mirror.run_mirror_step(Scan.objects.get())
    assert has_rows(CHANGED_SCANS, 0)
    archive.index()
    with pytest.raises(store.ScanUnavailableError):
        mirror.run_mirror_step(slower)
    assert len(load_index(archive.index())) == 3


@pytest.mark.parametrize(
    ("place", "wait_ms"), [(Place.DISCARDED, 0), (Place.REPLAYED, store.KEPT_MS + 1), (Place.REPLAYED, None)]
)
def test_removed_text_is_erased(archive, monkeypatch, place, wait_ms):
    ids = archive.add(("AError: order planted1", {"planted": "planted"}), ("planted", {"order": "planted"}))
    archive.add_orders(range(9))
    assert b"planted" in decrypt_everything(archive.index())
    archive.remove(ids, place)
    if wait_ms is None:
        digests = ArchivedMessage.objects.values_list("digest", flat=True)
        erase_from_scans(archive.broker.pk, "/", "dead", list(map(bytes, digests)))
    for step_ms in () if wait_ms is None else (wait_ms, 600_000):
        advance_clock(monkeypatch, step_ms)
        tidy_scans()
        archive.index()
    assert b"planted" not in decrypt_everything(Scan.objects.get())
    assert select_messages(archive.index(), Selection(query="order")).count == 9


def test_erasing_from_a_queue_scan_keeps_the_other_messages(here, vhost, shop):
    shop.take("dead")
    publish_failures(
        shop, [("AError: planted1", {"planted": "planted"})] * 2 + [("planted", 1), ("AError: x1", "kept")]
    )
    digests = select_messages(scan_queue(here, vhost), Selection()).digests
    replay(here, vhost, kind=DeleteSpec, first=3)
    erase_from_scans(here.pk, vhost, "dead", digests)
    scan = refresh_scan(Scan.objects.get())
    assert b"planted" not in decrypt_everything(scan)
    assert select_messages(scan, Selection(query="kept")).count == 1
    assert count_groups(scan_queue(here, vhost)) == {"AError": 1}


def test_new_settings_hide_the_scan_until_they_are_applied(archive):
    archive.add(*[("AError: no", {"email": "ada@example.com", "shard": number % 2}) for number in range(10)])
    before = archive.index()
    before.groups.get().group.events.create(kind="note", at_ms=1, text="Known")
    MaskingRule.objects.create(kind="field", pattern="email")
    FailureMapping.objects.create(pattern="dead", group_by="body.shard")
    with pytest.raises(ScanOutdatedError):
        refresh_scan(before)
    scan = refresh_scan(archive.index())
    assert select_messages(scan, Selection(query="ada@")).count == 0
    assert list(scan.groups.values_list("count", "group__events__text")) == [(5, "Known")] * 2


def test_other_failures_get_their_groups_when_there_is_room(archive, monkeypatch):
    monkeypatch.setattr(arrivals, "MAX_GROUPS", 4)
    ids = archive.add(*[(f"NoisyError: {word}", 1) for word in "abcdef"], ("CardError: declined", 1))
    assert archive.index().groups.get(group__key="other").count == 2
    archive.remove(ids[:4])
    assert list(archive.index().groups.filter(count__gt=0).values_list("count", flat=True)) == [1, 1, 1]


def test_unreadable_messages_do_not_block_later_ones(archive):
    archive.add_orders(range(25))
    ArchiveKey.objects.update(sealed_key=b"lost")
    Scan.objects.update(sealed_key=b"lost")
    archive.add_orders([99])
    scan = archive.index()
    assert count_groups(scan) == {"AError": 1}
    assert "no longer in the key list" in scan.limit_reason


def test_running_replay_postpones_only_its_own_removals(archive, monkeypatch):
    ids = archive.add_orders(range(6))
    scan = archive.index()
    source = build_queue_lock_key(*scan.place)
    job = Job.objects.create(kind="replay", broker=archive.broker, source=source, state="running", created_ms=1)

    def remove_and_count():
        archive.remove([ids.pop()], Place.REPLAYED)
        index_changed_scans()
        return Scan.objects.get(pk=scan.pk).count

    assert remove_and_count() == 6
    refresh_scan(Scan.objects.get(pk=scan.pk))
    assert remove_and_count() == 5
    archive.add_orders([6, 7, 8])
    assert remove_and_count() == 6
    with monkeypatch.context() as patch:
        patch.setattr("brokers.messages.index.upkeep._POSTPONED_MS", -1000)
        assert remove_and_count() == 5
    job.delete()
    assert remove_and_count() == 4
