"""Collecting on a real broker. RabbitMQ's own counts and the decrypted archive are the evidence."""

import errno
import socket
import time
from contextlib import contextmanager

import pika
import pytest

from brokers.jobs.models import Job
from brokers.jobs.services import cancel_job, pause_job
from brokers.jobs.worker import Worker
from brokers.messages.follow.collecting import checks, job
from brokers.messages.follow.collecting.schedule import start_collecting
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.ledger.spec import Target
from brokers.messages.models import ArchivedMessage, ArchiveKey, ArchiveSettings, LedgerBatch, Place, QueueHold
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.delivery_limit.permanent_policy import build_limit_policy_name
from brokers.messages.reading.peek import peeking, queue_read
from brokers.messages.reading.queues import facts
from brokers.messages.store import storage
from brokers.messages.store.contents import load_contents, read_content
from dashboard.accounts.audit import ActionRefusedError, get_startup_actor
from dashboard.accounts.models import AuditEntry
from dashboard.messages.actions.messages import archive_messages
from tests.messages.auto_scans.site import build_body
from tests.support.messages.collecting import collect_now, confirm_collecting
from tests.support.messages.dead_letters import enqueue_replay, register_test_broker, replay
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.slow
QUEUE = "orders.dlq"
QUORUM = {"x-queue-type": "quorum"}


def route_to(queue):
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def read_archive(queue=QUEUE):
    rows = ArchivedMessage.objects.filter(queue=queue, place=Place.HERE).order_by("pk")
    return [read_content(row).body for row in load_contents(rows)]


def get_reason():
    return CollectedQueue.objects.get(queue=QUEUE).reason


def wait_for_depth(site, count, queue=QUEUE):
    wait_until(lambda: site.count(queue) == (count, 0), 30, f"{queue} has {count}", lambda: str(site.count(queue)))


def declare_default_queues(site):
    site.channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
    site.channel.queue_declare("orders", durable=True, arguments=QUORUM | route_to(QUEUE) | {"x-delivery-limit": 20})


def reject(site, count, *, requeue=False):
    for _ in range(count):
        method = wait_until(lambda: site.channel.basic_get("orders")[0], 10, "a delivery")
        site.channel.basic_reject(method.delivery_tag, requeue=requeue)


def crash(site, owner, name):
    """Collect until the function is called, and then end without any of the job's error handling."""

    def die(*_, **__):
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, die)
        with pytest.raises(KeyboardInterrupt):
            collect_now(site.broker)
    Job.objects.all().delete()
    for model in QueueHold, CollectedQueue:
        model.objects.update(claimed_until_ms=0)


@contextmanager
def run_worker():
    worker = Worker()
    assert worker.start_waiting_jobs()
    try:
        yield
    finally:
        worker.request_shutdown()
        assert worker.join(scale_timeout(30))


@pytest.fixture
def slow_storage(monkeypatch):
    insert = storage.insert_messages
    monkeypatch.setattr(queue_read, "compute_prefetch", lambda *_: 5)
    monkeypatch.setattr(storage, "insert_messages", lambda *a, **k: time.sleep(0.1) or insert(*a, **k))


def test_crashes_drop_no_message_that_arrived_over_the_delivery_limit(broker, site):
    declare_default_queues(site)
    site.publish("orders", 3)
    reject(site, 3 * 21, requeue=True)
    wait_for_depth(site, 3)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    policies = site.server.api("GET", f"policies/{site.vhost}")
    for owner, name in (storage, "insert_messages"), (Reader, "acknowledge"):
        crash(site, owner, name)
        wait_for_depth(site, 3)
    assert collect_now(site.broker).state == "done"
    assert sorted(read_archive()) == [build_body(number) for number in range(3)]
    assert site.count(QUEUE) == (0, 0)
    assert site.server.api("GET", f"policies/{site.vhost}") == policies
    assert not ArchivedMessage.objects.filter(acknowledged=False).exists()


def test_a_limit_that_stays_is_refused_or_never_used_up(broker, site):
    site.declare(QUEUE, 3, "quorum", **{"x-delivery-limit": checks.MAX_INTERRUPTIONS})
    if broker.release >= (4, 3):
        with pytest.raises(ActionRefusedError, match="x-delivery-limit"):
            confirm_collecting(site.broker, site.vhost, QUEUE)
    else:
        confirm_collecting(site.broker, site.vhost, QUEUE)
        for _ in range(checks.MAX_INTERRUPTIONS):
            crash(site, storage, "insert_messages")
            wait_for_depth(site, 3)
        collect_now(site.broker)
        assert get_reason() == checks.INTERRUPTED.reason
    site.assert_intact(QUEUE)


def test_identical_and_repeated_failures_are_ordinary_and_leave_no_history(broker, site):
    declare_default_queues(site)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    audited = AuditEntry.objects.count()
    for _ in range(4):
        for _ in range(2):
            site.channel.basic_publish("", QUEUE, b"same", pika.BasicProperties(delivery_mode=2))
        wait_for_depth(site, 2)
        # Another tool's peek sets the redelivered flag.
        with site.connection.channel() as other:
            other.basic_get(QUEUE)
        wait_for_depth(site, 2)
        collect_now(site.broker)
    assert (Job.objects.count(), LedgerBatch.objects.count(), AuditEntry.objects.count()) == (1, 0, audited)
    for _ in range(2):
        sent = replay(site.broker, site.vhost, QUEUE, from_archive=True, target=Target("queue", "orders"))
        assert sent.counts["sent"] == 8
        reject(site, 8)
        wait_for_depth(site, 8)
        collect_now(site.broker)
    assert read_archive() == [b"same"] * 8
    assert set(ArchivedMessage.objects.filter(place=Place.HERE).values_list("doubt", flat=True)) == {""}


@pytest.mark.parametrize("ttl", [{}, {"message-ttl": 7 * 86_400_000}], ids=["per-message TTL", "long TTL"])
def test_a_queue_that_becomes_a_retry_queue_is_left_alone(broker, site, ttl):
    site.declare("orders", **route_to(QUEUE))
    site.declare(QUEUE, 3)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    definition = {"dead-letter-exchange": "", "dead-letter-routing-key": "orders", **ttl}
    site.server.api("PUT", f"policies/{site.vhost}/retry", {"pattern": "dlq", "definition": definition})
    collect_now(site.broker)
    assert get_reason() == checks.RETRY_QUEUE.reason
    site.assert_intact(QUEUE)


def test_a_new_ttl_is_not_judged_by_a_cached_topology(broker, site, monkeypatch):
    monkeypatch.setattr("brokers.topology.reading.FRESH_S", 600)
    site.declare("orders.parking-lot")
    site.declare(QUEUE, 3, **route_to("orders.parking-lot"))
    confirm_collecting(site.broker, site.vhost, QUEUE)
    site.server.api("PUT", f"policies/{site.vhost}/ttl", {"pattern": "dlq", "definition": {"message-ttl": 600_000}})
    collect_now(site.broker)
    assert site.count(QUEUE) == (3, 0)
    assert get_reason() == checks.ROUTE_CHANGED.reason


def test_the_first_backlog_stops_if_the_policy_disappears(broker, site, slow_storage):
    if broker.release < (4, 3):
        pytest.skip("Earlier versions are collected without the policy.")
    declare_default_queues(site)
    site.publish(QUEUE, 500)
    wait_for_depth(site, 500)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    with run_worker():
        wait_until(read_archive, 30, "collecting has begun")
        site.server.api("DELETE", f"operator-policies/{site.vhost}/{build_limit_policy_name(QUEUE)}")
        wait_until(lambda: "delivery limit" in get_reason(), 25, "collecting has stopped")
    assert 0 < site.count(QUEUE)[0] == 500 - len(read_archive())


def test_ttl_becomes_the_retention_under_a_catch_all_policy(broker, site):
    definition = {"dead-letter-exchange": "amq.fanout", "message-ttl": 3_600_000}
    site.server.api("PUT", f"policies/{site.vhost}/all", {"pattern": ".*", "definition": definition})
    site.declare("orders")
    site.channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
    site.channel.queue_bind(QUEUE, "amq.fanout")
    site.publish(QUEUE, 1)
    site.declare("short.dlq", 1, **{"x-message-ttl": 600_000, "x-dead-letter-exchange": "amq.direct"})
    confirm_collecting(site.broker, site.vhost, QUEUE, "short.dlq")
    collect_now(site.broker)
    minutes = {row.queue: round((row.expires_ms - row.archived_ms) / 60_000) for row in ArchivedMessage.objects.all()}
    assert minutes == {QUEUE: 60, "short.dlq": 10}


def test_messages_stay_until_the_archive_can_take_them(broker, site, monkeypatch):
    monkeypatch.setattr(queue_read, "compute_prefetch", lambda *_: 10)
    site.declare(QUEUE, 100)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    ArchiveSettings.objects.update_or_create(pk=1, defaults={"archive_limit_bytes": 5_000})
    collect_now(site.broker)
    left = 100 - len(read_archive())
    assert "size limit" in get_reason()
    with pytest.raises(ActionRefusedError, match="size limit"):
        archive_messages(get_startup_actor(), site.broker, site.vhost, QUEUE, 1)
    assert site.count(QUEUE)[0] == left >= 60

    ArchiveSettings.objects.update(archive_limit_bytes=1 << 30)
    key = ArchiveKey.objects.get()
    ArchiveKey.objects.update(sealed_key=b"another key")
    collect_now(site.broker)
    assert (get_reason(), site.count(QUEUE)[0]) == (checks.UNREADABLE_KEY.reason, left)
    key.save()

    def fill_disk(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(storage, "insert_messages", fill_disk)
        collect_now(site.broker)
    assert get_reason() == checks.DISK_FULL.reason
    wait_for_depth(site, left)
    collect_now(site.broker)
    assert (get_reason(), read_archive()) == ("", [build_body(number) for number in range(100)])


def test_only_a_job_that_reads_the_queue_stops_collecting(broker, site):
    site.declare(QUEUE, 2)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    for from_archive, collected in (False, 0), (True, 2):
        paused = pause_job(enqueue_replay(site.broker, site.vhost, QUEUE, from_archive=from_archive).pk)
        collect_now(site.broker)
        assert len(read_archive()) == collected
        cancel_job(paused.pk)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_turn_ends_for_a_peek_and_for_a_consumer(broker, site, slow_storage, monkeypatch, kind):
    monkeypatch.setattr(job, "ROUND_S", 600)
    site.declare(QUEUE, 1000, kind)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    with run_worker():
        wait_until(read_archive, 30, "collecting has begun")
        facts.fetch_queue_info(site.broker, site.vhost, QUEUE, 1)
        assert CollectedQueue.objects.get().needed_until_ms == 0
        assert peeking.peek_queue(site.broker, site.vhost, QUEUE, 3).count == 3
    before = len(read_archive())
    CollectedQueue.objects.update(needed_until_ms=0)
    start_collecting(site.broker.pk)
    with run_worker(), site.connection.channel() as consumer:
        wait_until(lambda: len(read_archive()) > before, 30, "collecting has resumed")
        consumer.basic_qos(prefetch_count=1)
        consumer.basic_consume(QUEUE, lambda *_: None)
        wait_until(lambda: "consumer" in get_reason(), 30, "collecting has stopped")
    assert len(read_archive()) < 500
    wait_for_depth(site, 1000 - len(read_archive()))


def test_a_long_queue_does_not_hold_up_arrivals_in_another(broker, site, slow_storage, monkeypatch):
    monkeypatch.setattr("brokers.messages.follow.collecting.schedule.RETRY_MS", 600_000)
    site.declare("a.dlq", 3000)
    site.declare(QUEUE)
    confirm_collecting(site.broker, site.vhost, "a.dlq", QUEUE)
    with run_worker():
        wait_until(lambda: CollectedQueue.objects.get(queue=QUEUE).drained_ms, 30, "the empty queue had its turn")
        site.publish(QUEUE, 1)
        wait_until(read_archive, 30, "the arrival is collected")
    assert 0 < site.count("a.dlq")[0] == 3000 - len(read_archive("a.dlq"))


def test_metrics_start_a_job_only_for_new_messages(broker, site, monkeypatch):
    monkeypatch.setattr("brokers.messages.follow.collecting.schedule._EMPTY_MS", 10**12)
    site.declare(QUEUE)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    collect_now(site.broker)
    site.poll()
    assert start_collecting(site.broker.pk) is None
    assert not Job.objects.exists()
    site.publish(QUEUE, 1)
    site.poll()
    assert site.schedule() == []
    assert start_collecting(site.broker.pk).kind == "collect"


def test_a_cluster_that_was_added_twice_is_collected_once(broker, site):
    site.declare(QUEUE, 1)
    site.poll()
    confirm_collecting(site.broker, site.vhost, QUEUE)
    site.broker = register_test_broker(site.server, "again")
    site.poll()
    site.broker.refresh_from_db()
    with pytest.raises(ActionRefusedError, match="already moves this queue’s messages on shop"):
        confirm_collecting(site.broker, site.vhost, QUEUE)


def test_status_names_an_unreachable_management_api(broker, site):
    site.declare(QUEUE, 1)
    confirm_collecting(site.broker, site.vhost, QUEUE)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        site.broker.management_url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        site.broker.revision += 1
        site.broker.save(update_fields=["management_url", "revision"])
        collect_now(site.broker)
    assert "can’t reach the broker’s management API" in get_reason()
