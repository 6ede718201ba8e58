"""Saves what a check or a scan has found on the replay's job."""

from django.db import transaction

from brokers.jobs.models import ACTIVE, Job, JobState
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.ledger.dead_lettered_again import describe_test_batch
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.watch_state import MAX_WATCH_MS, Watch, load_watch, serialize_watch
from brokers.messages.models import Scan
from brokers.messages.sending.watch.failures import FailureCounter
from brokers.messages.sending.watch.queues import count_removed_messages
from brokers.messages.sending.watch.repeat_failures import SentMessages


@transaction.atomic
def save_watch(before: Job, watch: Watch, follow_up_ms: int | None) -> None:
    """Save a watch that was loaded from `before`, unless the job has run or the watch has changed since.

    A possible loss that the caller has recorded on `before` is saved too.
    """
    job = Job.objects.select_for_update().filter(pk=before.pk).first()
    if job is None:
        return
    if job.state in ACTIVE or load_watch(job.progress) != load_watch(before.progress):
        job.follow_up_ms = job.follow_up_ms and before.follow_up_ms
    else:
        job.follow_up_ms = follow_up_ms
        job.progress |= serialize_watch(watch)
        if watch.failed > job.counts.get("came_back", 0):
            job.counts["came_back"] = watch.failed
        if before.counts.get("possible_loss"):
            job.counts["possible_loss"] = 1
        if job.state == JobState.WAITING:
            job.detail = describe_test_batch(job.counts)
    job.save(update_fields=["follow_up_ms", "progress", "counts", "detail"])


def classify_arrivals_in_scan(scan: Scan) -> None:
    """Use a complete scan to classify the arrivals that recent replays could only count."""
    if scan.limit_reason or scan.scanned_ms is None:
        return
    place = scan.broker_id, scan.vhost, scan.queue
    jobs = Job.objects.filter(source=build_queue_lock_key(*place)).exclude(ended_ms__lt=scan.scanned_ms - MAX_WATCH_MS)
    for job in jobs.exclude(state__in=ACTIVE):
        watch = load_watch(job.progress)
        queue = watch.failure_queues.get(scan.queue)
        if queue is None or queue.is_readable or not queue.unread or scan.scanned_ms < watch.sent_ms:
            continue
        removed = count_removed_messages(*place, queue.since_ms) - count_removed_messages(*place, scan.scanned_ms + 1)
        counter = FailureCounter(queue, SentMessages(job, watch), scan.count, scan.count + removed)
        for message in iter_scanned_messages(scan):
            counter.add(message.raw)
        counter.save(*place, scan.scanned_ms)
        save_watch(job, watch, job.follow_up_ms)
