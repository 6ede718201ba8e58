"""Updates a watch from the broker while the replay is not sending."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.followed.give_way import suspend_auto_scans
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.ledger.watch_state import MAX_WATCH_MS, QUIET_MS, STATS_LAG_MS, FailureQueue, QueueSample, Watch
from brokers.messages.reading import queue_lock
from brokers.messages.reading.queues.disk_write import has_rested
from brokers.messages.sending.watch.collecting import follow_collecting, request_unread_messages
from brokers.messages.sending.watch.failure_routes import FailureRoutes
from brokers.messages.sending.watch.failures import FailureCounter, read_failure_queue
from brokers.messages.sending.watch.queues import QueueMeter, count_removed_messages
from brokers.messages.sending.watch.repeat_failures import SentMessages, record_removed_failures, update_failure_counts
from brokers.rabbitmq.management.structs import Queue
from brokers.rabbitmq.routing.keys import BudgetSpentError
from brokers.topology.reading import fetch_topology

# The interval between peeks at a failure queue starts here and doubles. A long queue adds 1 ms per message.
_FIRST_PEEK_INTERVAL_MS = 1000


def check_targets(watch: Watch, meter: QueueMeter, was_read_by_warren: Callable[[str], bool]) -> None:
    """Find out whether the consumers have worked through the replayed messages. Raises BrokerError."""
    now_ms = clock.now_ms()
    for name in watch.targets:
        _check_target(watch, name, meter.fetch_sample(name), was_read_by_warren, now_ms)
    busy = [target for target in watch.targets.values() if not target.is_drained]
    if any(target.acks + watch.max_failures < target.sent for target in busy):
        # Late statistics can make a queue look empty for a moment.
        watch.consumed_ms = watch.drained_ms = None
    watch.update_acked()
    if watch.drained_ms is not None:
        return
    was_retrying = watch.retrying
    lags = count_retrying_messages(watch, partial(meter.fetch_sample, wakes=False))
    if was_retrying or watch.retrying:
        # These messages return to a target, perhaps just after it was measured.
        for target in watch.targets.values():
            target.acks_to_drain = None
        watch.retried_ms = now_ms
    if not busy:
        watch.consumed_ms = watch.consumed_ms or now_ms
        lag_ms = STATS_LAG_MS if lags else 0
        # A retry queue that hasn't grown can still hold replayed messages in place of older ones.
        is_past_delay = now_ms - watch.consumed_ms >= max(watch.retry_delay_ms, lag_ms)
        if is_past_delay and now_ms - watch.retried_ms >= STATS_LAG_MS and not _add_retry_queues(watch, meter):
            watch.drained_ms = now_ms


def _add_retry_queues(watch: Watch, meter: QueueMeter) -> bool:
    """Some libraries declare a retry queue on its first use. Return whether there is a new one."""
    topology = fetch_topology(meter.broker, meter.vhost)
    known = watch.retry_queues.keys() | watch.failure_queues.keys()
    try:
        for target in watch.targets.keys() & topology.queues.keys():
            retry, _ = FailureRoutes(topology).find_retry_and_failure_queues(target)
            watch.retry_queues |= dict.fromkeys(retry - known, 0)
    except BudgetSpentError:
        watch.blind_spot = "The topology is too large to find the retry queues."
    return not known.issuperset(watch.retry_queues)


def _check_target(
    watch: Watch, name: str, sample: QueueSample | None, was_read_by_warren: Callable[[str], bool], now_ms: int
) -> None:
    target = watch.targets[name]
    if sample is None:
        if not target.is_drained:
            target.is_drained = True
            watch.blind_spot = "A target queue was deleted."
        return
    has_new_acks = sample.acks != target.ack_counter
    if has_new_acks and not target.is_drained and was_read_by_warren(name):
        watch.blind_spot = "Warren has since removed messages from the target queue, and those count as acks."
    target.record_sample(sample, now_ms)
    target.update_drained(sample, watch.failed + watch.suspected, watch.sent_ms, now_ms)


def count_retrying_messages(watch: Watch, fetch_sample: Callable[[str], QueueSample | None]) -> bool:
    """Record how much the retry queues have grown. Raises BrokerError.

    Return whether the count lags: some libraries hold delayed messages unacked, which only the statistics show.
    """
    samples = {name: sample for name in watch.retry_queues if (sample := fetch_sample(name))}
    depths = {name: sample.ready + sample.unacked for name, sample in samples.items()}
    watch.retrying = sum(max(0, depth - watch.retry_queues[name]) for name, depth in depths.items())
    delay_ms = sum(watch.retry_ttls_ms.get(name, QUIET_MS) for name, depth in depths.items() if depth)
    watch.retry_delay_ms = min(delay_ms, MAX_WATCH_MS // 2)
    return any(sample.consumers or not sample.is_live for sample in samples.values())


def check_failure_queues(watch: Watch, meter: QueueMeter, job: Job, *, is_running: bool = False) -> None:
    """Count and classify the arrivals in the failure queues. Raises BrokerError.

    A running replay reads the queues at once. A queue that is in use is left for the next check.
    """
    for name, queue in watch.failure_queues.items():
        place = meter.broker.pk, meter.vhost, name
        # Count removals first. If more happen before the depth is fetched, the level is too low and is ignored.
        removed = follow_collecting(job.pk, *place, queue)
        if removed is None:
            removed = count_removed_messages(*place, queue.since_ms)
        else:
            record_removed_failures(job.pk, *place, queue.since_ms)
        update_failure_counts(job.pk, name, queue)
        began_ms = clock.now_ms()
        _check_failure_queue(watch, meter, job, name, removed, is_running=is_running)
        if queue.verified_ms < began_ms:
            request_unread_messages(*place, queue)


def _check_failure_queue(
    watch: Watch, meter: QueueMeter, job: Job, name: str, removed: int, *, is_running: bool
) -> None:
    broker = meter.broker
    queue = watch.failure_queues[name]
    if is_running:
        suspend_auto_scans(broker.pk, meter.vhost, name)
    if queue_lock.get_read_progress(broker, meter.vhost, name) is not None:
        return
    if not is_running and not _claim_request(watch, queue, meter.fetch_record(name), removed):
        return
    counts = meter.fetch_live_counts(name)
    now_ms = queue.requested_ms = clock.now_ms()
    if counts is None or counts[1]:
        return
    depth = counts[0]
    if queue.is_collecting and count_removed_messages(broker.pk, meter.vhost, name, queue.since_ms) != removed:
        # Messages that were collected just now are in neither number.
        return
    queue.record_level(depth + removed, now_ms)
    if queue.is_collecting or queue.verified_ms >= now_ms:
        return
    if is_running or _is_peek_due(watch, queue, depth, now_ms):
        counter = FailureCounter(queue, SentMessages(job, watch), depth, depth + removed)
        allow_policy = may_set_policy(job, meter, name, is_running=is_running)
        with suppress(queue_lock.QueueBusyError):
            read_failure_queue(broker, meter.vhost, name, counter, is_running=is_running, allow_policy=allow_policy)


def may_set_policy(job: Job, meter: QueueMeter, name: str, *, is_running: bool = False) -> bool:
    """Return whether a peek may raise a queue's delivery limit. The user's action covers only the replay's queue."""
    spec = parse_replay_spec(job.params)
    if (meter.broker.pk, meter.vhost, name) != (job.broker_id, spec.vhost, spec.queue):
        return False
    # Every pass over the queue sets the same policy.
    return spec.allow_policy or (is_running and not spec.from_archive)


def _claim_request(watch: Watch, queue: FailureQueue, record: Queue | None, removed: int) -> bool:
    """Return whether a check may wake a queue: while messages arrive, for a verdict, or once it has rested."""
    if record is None:
        return False
    now_ms = clock.now_ms()
    depth = record.messages or 0
    is_growing = depth != queue.reported_depth and depth + removed > queue.level
    queue.reported_depth = depth
    needs_verdict = queue.requested_ms < (watch.drained_ms or 0) or now_ms >= watch.get_end_ms()
    return is_growing or needs_verdict or has_rested(record, (now_ms - queue.requested_ms) / 1000)


def _is_peek_due(watch: Watch, queue: FailureQueue, depth: int, now_ms: int) -> bool:
    if not any(target.has_delivered for target in watch.targets.values()):
        return False
    next_ms = queue.peeked_ms + ((_FIRST_PEEK_INTERVAL_MS + depth) << queue.peeks)
    return queue.peeked_ms < (watch.drained_ms or 0) or now_ms >= min(next_ms, watch.get_end_ms())
