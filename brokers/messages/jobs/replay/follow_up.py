"""Keeps checking a replay's messages after its job has paused or ended."""

import logging
from contextlib import closing, suppress
from functools import partial

from django.db.models import QuerySet

from brokers.core import clock
from brokers.jobs.models import ACTIVE, Job
from brokers.jobs.periodic.parts import run_part
from brokers.jobs.services import BusyError
from brokers.messages.index.store import find_latest_scan
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger.replay_job import load_target_broker
from brokers.messages.ledger.spec import Spec, parse_replay_spec
from brokers.messages.ledger.state import load_state
from brokers.messages.ledger.watch_state import Watch, load_watch
from brokers.messages.reading.queues import disk_write
from brokers.messages.sending.watch.check import check_failure_queues, check_targets, may_set_policy
from brokers.messages.sending.watch.crash_loss import detect_possible_loss
from brokers.messages.sending.watch.failures import MAX_DEPTH, is_harmless_to_read
from brokers.messages.sending.watch.queues import QueueMeter, count_removed_messages
from brokers.messages.sending.watch.results import save_watch
from brokers.messages.signals import replay_checked
from brokers.rabbitmq.errors import BrokerError

logger = logging.getLogger(__name__)

# If a check fails or its worker dies, the check is repeated after this time.
_RETRY_MS = 120_000
_MIN_INTERVAL_MS, _MAX_INTERVAL_MS = 1000, 60_000


def run_due_checks() -> None:
    for job_id, broker_id in _find_due_jobs().order_by("follow_up_ms").values_list("pk", "broker_id"):
        check = partial(_check_if_due, job_id)
        run_part("Replay check", broker_id or 0, check, default=None, limit_s=300, threads=1, lease=True)


def _find_due_jobs() -> QuerySet[Job]:
    return Job.objects.filter(follow_up_ms__lte=clock.now_ms()).exclude(state__in=ACTIVE)


def _check_if_due(job_id: int) -> None:
    if _find_due_jobs().filter(pk=job_id).update(follow_up_ms=clock.now_ms() + _RETRY_MS):
        check_replay(Job.objects.get(pk=job_id))


def _has_removed_messages(job: Job, meter: QueueMeter, queue: str) -> bool:
    return count_removed_messages(meter.broker.pk, meter.vhost, queue, job.started_ms or job.created_ms) > 0


def check_replay(job: Job) -> None:
    """Update a replay's outcome from the broker, and schedule the next check."""
    spec, watch, began_ms = parse_replay_spec(job.params), load_watch(job.progress), clock.now_ms()
    broker = load_target_broker(job, spec)
    if broker is None:
        watch.error = "The broker was removed from Warren."
        save_watch(job, watch, None)
        return
    if detect_possible_loss(job, broker, load_state(job.progress), watch):
        job.counts["possible_loss"] = 1
    with closing(QueueMeter(broker, spec.target_vhost, f"Warren: replay {job.pk}, watching")) as meter:
        try:
            # Targets come first, so that a message that has left one is already in its failure queue.
            check_targets(watch, meter, partial(_has_removed_messages, job, meter))
            check_failure_queues(watch, meter, job)
            watch.error = ""
            is_rescan_pending = _rescan_if_outdated(job, spec, watch, meter, began_ms)
        except BrokerError as error:
            logger.info("Could not check the messages of replay %s: %s", job.pk, error.detail)
            watch.error, is_rescan_pending = "Warren can’t query the target’s queues.", False
    is_settled = _has_all_failed(job, watch) and not is_rescan_pending and not _may_yet_lose_failures(watch)
    next_ms = None
    if began_ms < watch.get_end_ms() and not is_settled:
        interval_ms = min(max(_MIN_INTERVAL_MS, (began_ms - watch.sent_ms) // 5), _MAX_INTERVAL_MS)
        next_ms = min(clock.now_ms() + interval_ms, watch.get_end_ms())
    save_watch(job, watch, next_ms)
    replay_checked.send(Job, job_id=job.pk)


def _may_yet_lose_failures(watch: Watch) -> bool:
    """Return whether the newest failures may not be on disk, or the broker may be down."""
    grown_ms = max([watch.sent_ms, *(queue.grown_ms for queue in watch.failure_queues.values())])
    is_recent = clock.now_ms() - grown_ms < disk_write.IDLE_WITHIN_S * 1000
    return watch.can_lose_failures and (is_recent or bool(watch.error))


def _has_all_failed(job: Job, watch: Watch) -> bool:
    return watch.failed >= int(job.counts.get("sent", 0))


def _rescan_if_outdated(job: Job, spec: Spec, watch: Watch, meter: QueueMeter, began_ms: int) -> bool:
    """Refresh the queue's scan, so that its groups include the new failures. Return whether to try again later."""
    queue = watch.failure_queues.get(spec.queue)
    if queue is None or queue.is_collecting or queue.failed + queue.suspected <= queue.scanned:
        return False
    if watch.drained_ms is None and not _has_all_failed(job, watch):
        return True
    scan = find_latest_scan(meter.broker.pk, meter.vhost, spec.queue)
    if scan is None or scan.limit_reason:
        return False
    if queue.requested_ms < began_ms:
        return True  # This check is leaving the queue alone.
    depth, consumers = meter.fetch_live_counts(spec.queue) or (0, 0)
    allow_policy = may_set_policy(job, meter, spec.queue)
    if not is_harmless_to_read(meter.broker, meter.vhost, spec.queue, depth, allow_policy=allow_policy):
        return False
    if consumers or Job.objects.filter(source=job.source, state__in=ACTIVE).exists():
        return True
    with suppress(BusyError):
        start_scan(meter.broker, meter.vhost, spec.queue, MAX_DEPTH, job.by_whom)
        queue.scanned = queue.failed + queue.suspected
        return False
    return True
