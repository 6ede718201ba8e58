"""Updates a watch from the broker while the replay is not sending."""

from __future__ import annotations

from contextlib import suppress

from brokers import clock
from brokers.messages import queue_lock
from brokers.messages.replay.watch.failures import FailureCounter, read_failure_queue
from brokers.messages.replay.watch.queues import QueueMeter, count_removed_messages
from brokers.messages.replay.watch.state import STATS_LAG_MS, FailureQueue, Watch

# The interval between peeks at a failure queue starts here and doubles. A long queue adds 1 ms per message.
_FIRST_PEEK_INTERVAL_MS = 1000


def check_targets(watch: Watch, meter: QueueMeter) -> None:
    """Find out whether the consumers have worked through the replayed messages. Raises BrokerError."""
    now_ms = clock.now_ms()
    for name, target in watch.targets.items():
        sample = meter.fetch_sample(name)
        if sample is not None:
            target.record_sample(sample, now_ms)
            target.update_drained(sample, watch.failed + watch.suspected, watch.sent_ms, now_ms)
        elif not target.is_drained:
            target.is_drained, watch.blind_spot = True, "A target queue was deleted."
    busy = [target for target in watch.targets.values() if not target.is_drained]
    if any(target.acks + watch.max_failures < target.sent for target in busy):
        # Late statistics can make a queue look empty for a moment.
        watch.consumed_ms = watch.drained_ms = None
    if watch.drained_ms is not None:
        return
    lags = count_retrying_messages(watch, meter)
    if not busy:
        watch.consumed_ms = watch.consumed_ms or now_ms
        # A retry queue that hasn't grown can still hold replayed messages in place of older ones.
        delay_ms = max(watch.retry_delay_ms if watch.retry_depth else 0, STATS_LAG_MS if lags else 0)
        if not watch.retrying and now_ms - watch.consumed_ms >= delay_ms:
            watch.drained_ms = now_ms


def count_retrying_messages(watch: Watch, meter: QueueMeter) -> bool:
    """Record how much the retry queues have grown. Raises BrokerError.

    Return whether the count lags: some libraries hold delayed messages unacked, which only the statistics show.
    """
    samples = [(meter.fetch_sample(name), before) for name, before in watch.retry_queues.items()]
    watch.retrying = sum(max(0, sample.ready + sample.unacked - before) for sample, before in samples if sample)
    watch.retry_depth = sum(sample.ready + sample.unacked for sample, _ in samples if sample)
    return any(sample.consumers or not sample.is_live for sample, _ in samples if sample)


def check_failure_queues(watch: Watch, meter: QueueMeter, token: str, running_job_id: int | None = None) -> None:
    """Count and classify the arrivals in the failure queues. Raises BrokerError.

    A running replay passes its ID, to read the queues at once. A queue that is in use is left for the next check.
    """
    broker, vhost = meter.broker, meter.vhost
    for name, queue in watch.failure_queues.items():
        # Count removals first. If more happen before the depth is fetched, the level is too low and is ignored.
        removed = count_removed_messages(broker.pk, vhost, name, queue.since_ms)
        if queue_lock.get_read_progress(broker, vhost, name) is not None:
            continue
        counts, now_ms = meter.fetch_live_counts(name), clock.now_ms()
        if counts is None or counts[1]:
            continue
        depth = counts[0]
        queue.record_level(depth + removed, now_ms)
        is_due = running_job_id is not None or _is_peek_due(watch, queue, depth, now_ms)
        if queue.verified_ms < now_ms and queue.is_readable and is_due:
            with suppress(queue_lock.QueueBusyError):
                counter = FailureCounter(queue, token, depth, depth + removed)
                read_failure_queue(broker, vhost, name, counter, running_job_id)


def _is_peek_due(watch: Watch, queue: FailureQueue, depth: int, now_ms: int) -> bool:
    if not any(target.has_delivered for target in watch.targets.values()):
        return False
    next_ms = queue.peeked_ms + ((_FIRST_PEEK_INTERVAL_MS + depth) << queue.peeks)
    return queue.peeked_ms < (watch.drained_ms or 0) or now_ms >= min(next_ms, watch.get_end_ms())
