"""Watches a replay's targets while it sends, and slows or pauses it to protect the consumers."""

from __future__ import annotations

import logging
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass

from brokers import clock
from brokers.auto_scans.give_way import suspend_auto_scans
from brokers.jobs.running_job import RunningJob
from brokers.messages.replay.batch import ReplayMessage
from brokers.messages.replay.crash_loss import can_lose_dead_letters
from brokers.messages.replay.routes import Route
from brokers.messages.replay.spec import Spec
from brokers.messages.replay.watch.check import check_failure_queues, count_retrying_messages
from brokers.messages.replay.watch.failure_routes import FailureRoutes
from brokers.messages.replay.watch.protection import TRIAL, FailureWindow, TargetFlow
from brokers.messages.replay.watch.queues import QueueMeter, count_removed_messages
from brokers.messages.replay.watch.state import STATS_LAG_MS, FailureQueue, WatchedTarget, load_watch, serialize_watch
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.rabbitmq.routing_keys import BudgetSpentError
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

logger = logging.getLogger(__name__)

MAX_QUEUES = 100
# A replay that can't send for this long pauses, to release the messages and the worker that it holds.
MAX_STALL_S = 300.0
_EXPLAIN_STALL_S = 7.0
# Queues are measured often while the consumers are fast, and rarely while they are slow.
_MIN_INTERVAL_S, _MAX_INTERVAL_S = 0.01, 0.5
_FAST = 50
_IMMEDIATE_FAILURES_MS = 1500
# A retry may still succeed, and retry queues also hold ordinary delayed messages.
_RETRY_WEIGHT = 1 / 3
_UNMEASURED = "Warren could not query a target queue or its dead-letter queue."


@dataclass(frozen=True, slots=True)
class SourceRead:
    """A pass over the source queue: its depth at the start, and a function that counts the deliveries since.

    Up to `max_redeliveries` of the messages may have been sent already, and restored by a crash.
    """

    depth: int
    count_deliveries: Callable[[], int]
    max_redeliveries: int


class ReplayMonitor:
    """Lives from a replay's start or resumption until it stops. Resuming thus gives the consumers a new chance."""

    def __init__(self, running: RunningJob, spec: Spec, target: Broker) -> None:
        self.waits_for = ""
        self.must_stop = False
        self._running, self._spec = running, spec
        self._watch = load_watch(running.progress)
        self._meter = QueueMeter(target, spec.target_vhost, running.job.pk)
        self.is_local = (target.pk, spec.target_vhost) == (running.job.broker_id, spec.vhost)
        self._topology = Topology({}, {}, ())
        self._routes: set[Route | None] = {None}
        self._read: SourceRead | None = None
        self._removed: dict[str, int] = {}
        self._flows: defaultdict[str, TargetFlow] = defaultdict(TargetFlow)
        self._window = FailureWindow()
        self._sent = 0
        self._fails_late = False
        self._acks_before: dict[str, int] = {}
        self._failures_before = self._unread_before = self._retrying_before = 0
        self._unrelated_per_s = 0.0
        self._peeked_at = self._allowed_at = self._measure_at = clock.monotonic()
        self._interval_s = _MIN_INTERVAL_S

    def begin_pass(self, topology: Topology, read: SourceRead | None) -> None:
        """Prepare for a pass, before any message is removed. `read` is None for a replay from the archive."""
        self._topology, self._read = topology, read if self.is_local else None
        self._allowed_at, self.must_stop = clock.monotonic(), False
        queues = self._watch.failure_queues
        if self._read and self._spec.queue not in queues:
            queues[self._spec.queue] = FailureQueue(clock.now_ms(), self._read.depth, self._read.depth)
        place = self._meter.broker.pk, self._meter.vhost
        self._removed = {name: count_removed_messages(*place, name, queue.since_ms) for name, queue in queues.items()}
        if self._read:
            self._discount_restored_messages(self._read)
        if self._spec.is_protected and self._watch.targets and not self._sent:
            # Leave out everything that happened before the replay was resumed.
            self._measure()
            self._acks_before = {name: target.acks for name, target in self._watch.targets.items()}
            self._failures_before, self._retrying_before = self._watch.max_failures, self._watch.retrying
            self._unread_before = self._watch.unread

    def end_pass(self) -> None:
        self._meter.close()
        self.waits_for = ""
        if self._watch.sent_ms:
            self._running.save_progress(progress=serialize_watch(self._watch))

    def add_targets(self, messages: Sequence[ReplayMessage]) -> None:
        """Measure the queues that these messages are the first to reach. Call this before publishing them.

        Raises UnreachableError if a protected replay must try again.
        """
        routes = {message.route for message in messages} - self._routes
        if not routes:
            return
        try:
            names = {queue.name for route in routes if route for queue in route.queues}
            for name in sorted(names - self._watch.targets.keys()):
                self._add_target(name)
        except (BrokerError, BudgetSpentError) as error:
            if self._spec.is_protected and isinstance(error, UnreachableError):
                raise
            logger.info("Replay %s can't watch its targets: %s", self._running.job.pk, error)
            self._watch.blind_spot = _UNMEASURED
            self._meter.close()
        self._routes |= routes
        self._watch.sent_ms = clock.now_ms()
        self._running.persist_progress(serialize_watch(self._watch), follow_up=bool(self._watch.targets))

    def record_sent(self, messages: Sequence[ReplayMessage]) -> None:
        """Record messages that the broker has confirmed."""
        self._sent += len(messages)
        counts: Counter[str] = Counter()
        for route, count in Counter(message.route for message in messages).items():
            if route is not None and not route.queues:
                self._watch.blind_spot = "Warren can’t determine which queues the exchange routes to."
            counts.update({queue.name: count for queue in route.queues} if route else {})
        for name in counts.keys() & self._watch.targets.keys():
            self._flows[name].sent += counts[name]
        if self._watch.sent_ms:
            self._watch.record_sent(counts, clock.now_ms())
            self._running.save_progress(progress=serialize_watch(self._watch))

    def count_messages_allowed_now(self) -> int:
        """Return how many messages may be sent beyond those confirmed. Sets `must_stop` and `waits_for`."""
        spec, now = self._spec, clock.monotonic()
        if not spec.is_protected or not self._flows:
            return spec.max_backlog or sys.maxsize
        is_due = now >= self._measure_at
        if is_due:
            self._measure()
        allowed, slowest = min((self._count_allowed_for(flow, now), name) for name, flow in self._flows.items())
        if is_due:
            self._interval_s = _MIN_INTERVAL_S if allowed >= _FAST else min(2 * self._interval_s, _MAX_INTERVAL_S)
            # Spend at most half the time measuring.
            self._measure_at = clock.monotonic() + max(self._interval_s, clock.monotonic() - now)
        if allowed > 0:
            self._allowed_at = now
        self.must_stop = self._has_too_many_failures() or now - self._allowed_at > MAX_STALL_S
        if not self.must_stop:
            processed = min(self._sent, sum(flow.processed for flow in self._flows.values()))
            self._window.advance(processed, self._count_failures())
        self.waits_for = self._describe_stall(slowest) if now - self._allowed_at > _EXPLAIN_STALL_S else ""
        return 0 if self.must_stop else max(0, allowed)

    def pause_if_needed(self) -> None:
        """Pause the job if the monitor stopped its pass, unless the failures turn out to be unrelated.

        Call this after releasing the source queue. Raises StopJob or BrokerError.
        """
        if not self.must_stop:
            return
        running, watch = self._running, self._watch
        if clock.monotonic() - self._allowed_at > MAX_STALL_S:
            running.pause(
                "Paused because the sent messages haven’t been acked. Check the target’s backlog and consumers."
            )
        before, elapsed_s = watch.max_failures, clock.monotonic() - self._peeked_at
        with closing(self._meter):
            check_failure_queues(watch, self._meter, running.job, is_running=True)
        unrelated = max(0, before - watch.max_failures)
        earlier = min(unrelated, self._unread_before)
        self._failures_before, self._unread_before = self._failures_before - earlier, 0
        # Allow for some variation, or every burst of unrelated failures would cause another peek.
        self._unrelated_per_s = 1.5 * (unrelated - earlier) / max(1.0, elapsed_s)
        self._peeked_at = clock.monotonic()
        self._window.forget_unrelated(self._count_failures())
        self._save_failures()
        if self._has_too_many_failures():
            cause = "are failing" if 2 * self._count_failures(0) > self._count_failures() else "are waiting for a retry"
            running.pause(f"Paused because too many messages {cause}. Check the consumer, then resume.")

    def count_immediate_failures(self) -> None:
        """Give running consumers a moment to reject the last messages, then count `came_back`.

        Call this after releasing the source queue.
        """
        running, watch = self._running, self._watch
        if not self._sent:
            return
        source_queue = self._spec.queue if self._read else None
        try:
            with closing(self._meter) as meter:
                samples = map(meter.fetch_sample, watch.targets)
                if watch.blind_spot or any(sample.consumers for sample in samples if sample):
                    clock.sleep(max(0, watch.sent_ms + _IMMEDIATE_FAILURES_MS - clock.now_ms()) / 1000)
                check_failure_queues(watch, meter, running.job, is_running=True, source_queue=source_queue)
                if source_queue and watch.failed and (counts := meter.fetch_live_counts(source_queue)):
                    running.save_progress(counts={"left": max(counts[0], running.counts["left"])})
        except BrokerError as error:
            logger.info("Replay %s leaves counting its failures to the follow-up: %s", running.job.pk, error.detail)
        self._save_failures()

    def _save_failures(self) -> None:
        running = self._running
        # A scan may have found more while the replay was paused.
        if self._watch.failed > running.counts.get("came_back", 0):
            running.save_progress(counts={"came_back": self._watch.failed})
        running.save_progress(progress=serialize_watch(self._watch))

    def _discount_restored_messages(self, read: SourceRead) -> None:
        """Assume that the source queue's growth since the last count consists of originals whose acks were lost.

        The pass removes or logs those, so real failures among the growth show in the first count after it.
        """
        name = self._spec.queue
        growth = read.depth + self._removed[name] - self._watch.failure_queues[name].level
        self._removed[name] -= min(max(0, growth), read.max_redeliveries)

    def _add_target(self, name: str) -> None:
        watch, meter = self._watch, self._meter
        if self._topology.queues[name].type == "stream":
            watch.blind_spot = "A stream doesn’t report which messages its consumers have processed."
            return
        retry, failure = FailureRoutes(self._topology).find_retry_and_failure_queues(name)
        failure |= {self._spec.queue} & self._topology.queues.keys() - {name} if self.is_local else set()
        if len({name, *retry, *failure, *watch.targets, *watch.retry_queues, *watch.failure_queues}) > MAX_QUEUES:
            watch.blind_spot = f"Warren watches at most {MAX_QUEUES} queues per replay."
            return
        watch.can_lose_failures |= any(can_lose_dead_letters(self._topology, queue) for queue in retry | failure)
        for queue in retry - watch.retry_queues.keys() - watch.failure_queues.keys():
            if delayed := meter.fetch_sample(queue):
                watch.retry_queues[queue] = delayed.ready + delayed.unacked
                if ttl_ms := self._topology.dead_letter_settings_by_queue[queue].ttl_ms:
                    watch.retry_ttls_ms[queue] = ttl_ms
        for queue in failure - watch.failure_queues.keys():
            suspend_auto_scans(meter.broker.pk, meter.vhost, queue)
            if counts := meter.fetch_live_counts(queue):
                watch.failure_queues[queue] = FailureQueue(clock.now_ms(), counts[0], counts[0])
        if sample := meter.fetch_sample(name):
            watch.targets[name] = WatchedTarget(sample.acks, sample.redeliveries, sample.consumers, sample.auto_acks)
        if sample is None or failure - watch.failure_queues.keys():
            watch.blind_spot = _UNMEASURED

    def _measure(self) -> None:
        watch, meter = self._watch, self._meter
        try:
            samples = {name: meter.fetch_sample(name) for name in watch.targets}
            self._fails_late = count_retrying_messages(watch, meter.fetch_sample_between_writes)
            for name, queue in watch.failure_queues.items():
                queue.level = max(queue.level, self._fetch_level(name))
        except BrokerError as error:
            # Without new evidence, the replay runs out of allowance and waits.
            logger.info("Replay %s could not measure its targets: %s", self._running.job.pk, error.detail)
            meter.close()
            return
        for name, sample in samples.items():
            if sample is not None:
                watch.targets[name].record_sample(sample, clock.now_ms())
            if sample is not None and name in self._flows:
                acks = watch.targets[name].acks - self._acks_before.get(name, 0)
                self._flows[name].record_sample(sample, acks, clock.monotonic())

    def _fetch_level(self, name: str) -> int:
        """Return a failure queue's level, or 0 if it is unknown."""
        removed = self._removed.get(name, 0)
        if self._read and name == self._spec.queue:
            # Count deliveries first, so that none is counted as ready too.
            read = self._read.count_deliveries()
            counts = self._meter.fetch_live_counts(name)
            return counts[0] + read + removed if counts else 0
        sample = self._meter.fetch_sample_between_writes(name)
        # Early statistics can include messages that were removed before the replay.
        is_early = clock.now_ms() - self._watch.failure_queues[name].since_ms < STATS_LAG_MS
        if sample is None or (is_early and not sample.is_live):
            return 0
        return sample.ready + removed

    def _count_allowed_for(self, flow: TargetFlow, now: float) -> int:
        limits = []
        if self._spec.max_backlog:
            limits.append(flow.count_allowed_by_backlog(self._spec.max_backlog, now))
        if self._spec.pause_on_failures:
            # Failures aren't counted per target, so each target bears its share.
            share = flow.sent / self._sent
            limits.append(
                flow.count_allowed_by_successes(int(self._count_failures(1) * share), now, fails_late=self._fails_late)
            )
        return min(limits)

    def _count_failures(self, retry_weight: float = _RETRY_WEIGHT) -> int:
        watch = self._watch
        # The estimate is capped, so that a burst of unrelated failures can't hide later ones from the next peek.
        unrelated = min(watch.unread, TRIAL, int(self._unrelated_per_s * (clock.monotonic() - self._peeked_at)))
        retrying = int(retry_weight * max(0, watch.retrying - self._retrying_before))
        return max(0, watch.max_failures - self._failures_before - unrelated) + retrying

    def _has_too_many_failures(self) -> bool:
        # A message that fans out counts once, so that healthy subscribers don't hide a broken one.
        delivered = min(self._sent, sum(flow.delivered for flow in self._flows.values()))
        return self._spec.pause_on_failures and self._window.is_exceeded(delivered, self._count_failures())

    def _describe_stall(self, queue: str) -> str:
        if self._watch.targets[queue].consumers:
            return f"RabbitMQ hasn’t yet reported acks for the messages sent to {queue}."
        return f"Queue {queue} has no consumers for the messages sent so far."
