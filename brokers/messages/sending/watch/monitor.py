"""Watches a replay's targets while it sends, and slows or pauses it to protect the consumers."""

import logging
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from contextlib import closing
from itertools import starmap

from brokers.core import clock
from brokers.jobs.running_job import RunningJob
from brokers.messages.content.source.paths import MessagePaths
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import report_stall
from brokers.messages.ledger.watch_state import WatchedTarget, load_watch, serialize_watch
from brokers.messages.sending.batch import ReplayMessage
from brokers.messages.sending.preparing.routes import Route
from brokers.messages.sending.watch.check import check_failure_queues, count_retrying_messages
from brokers.messages.sending.watch.crash_loss import can_lose_dead_letters
from brokers.messages.sending.watch.failure_levels import FailureLevels, SourceRead
from brokers.messages.sending.watch.failure_rate import FailureRate
from brokers.messages.sending.watch.failure_routes import FailureRoutes
from brokers.messages.sending.watch.protection import MAX_STALL_S, Evidence, TargetFlow
from brokers.messages.sending.watch.queues import QueueMeter
from brokers.messages.sending.watch.rejections import RejectionRoutes
from brokers.rabbitmq.errors import BrokerError, UnreachableError
from brokers.rabbitmq.routing.keys import BudgetSpentError
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

logger = logging.getLogger(__name__)

MAX_QUEUES = 100
_EXPLAIN_STALL_S = 7.0
# Queues are measured often while the consumers are fast, and rarely while they are slow.
_MIN_INTERVAL_S, _MAX_INTERVAL_S = 0.01, 0.5
_FAST = 50
_IMMEDIATE_FAILURES_MS = 1500
_MEASURING = "Messages are reaching the dead-letter queue. Warren is checking whether they come from this replay."
_UNMEASURED = "Warren could not query a target queue or its dead-letter queue."


class ReplayMonitor:
    """Lives from a replay's start or resumption until it stops. Resuming thus gives the consumers a new chance."""

    def __init__(self, running: RunningJob, spec: Spec, target: Broker) -> None:
        self.waits_for = ""
        self.must_stop = False
        self._running, self._spec = running, spec
        self._watch = load_watch(running.progress)
        self.meter = QueueMeter(target, spec.target_vhost, f"Warren: replay {running.job.pk}, watching")
        self.is_local = (target.pk, spec.target_vhost) == (running.job.broker_id, spec.vhost)
        self._topology = Topology({}, {}, ())
        self._routes: set[Route | None] = {None}
        self._levels = FailureLevels(running.job.pk, spec.queue, self._watch.failure_queues, self.meter)
        self._flows: defaultdict[str, TargetFlow] = defaultdict(TargetFlow)
        self._rate = FailureRate(self._watch)
        # Whether the last peek left the failures unexplained, and whether a baseline is being measured instead.
        self._needs_baselines = False
        self._is_measuring_baseline = False
        self._sent = 0
        # After each batch: the job's number of sent messages, and each target's share of them.
        self._sent_marks: deque[tuple[int, dict[str, int]]] = deque()
        self._fails_late = False
        self._rejections = RejectionRoutes()
        self._acks_before: dict[str, int] = {}
        self._allowed_at = self._measure_at = clock.monotonic()
        self._interval_s = _MIN_INTERVAL_S

    def begin_pass(self, topology: Topology, read: SourceRead | None) -> None:
        """Prepare for a pass, before any message is removed. `read` is None for a replay from the archive."""
        self._topology = topology
        self._rejections.use_topology(topology)
        self._allowed_at, self.must_stop = clock.monotonic(), False
        self._levels.begin_pass(read if self.is_local else None)
        if self._spec.is_protected and self._watch.targets and not self._sent:
            # Leave out everything that happened before the replay was resumed.
            self._measure()
            self._acks_before = {name: target.acks for name, target in self._watch.targets.items()}
            self._rate = FailureRate(self._watch)

    def end_pass(self) -> None:
        self.meter.close()
        self.waits_for = ""
        if self._watch.sent_ms:
            self._running.save_progress(progress=serialize_watch(self._watch))

    def add_targets(self, messages: Sequence[ReplayMessage]) -> None:
        """Measure the queues that these messages are the first to reach. Call this before publishing them.

        Raises UnreachableError if a protected replay must try again.
        """
        routes = {message.route for message in messages} - self._routes
        if not routes or self._spec.is_put_back:
            return
        may_return = self.is_local and any(map(self._may_fail_into_source, messages))
        try:
            if may_return and self._levels.source_queue:
                self._levels.add_queue(self._spec.queue)
            names = {queue.name for route in routes if route for queue in route.queues}
            for name in sorted(names - self._watch.targets.keys()):
                self._add_target(name, {self._spec.queue} if may_return else set())
        except (BrokerError, BudgetSpentError) as error:
            if self._spec.is_protected and isinstance(error, UnreachableError):
                raise
            logger.info("Replay %s can't watch its targets: %s", self._running.job.pk, error)
            self._watch.blind_spot = _UNMEASURED
            self.meter.close()
        self._routes |= routes
        self._watch.sent_ms = clock.now_ms()
        self._running.persist_progress(serialize_watch(self._watch), follow_up=bool(self._watch.targets))

    def record_sent(self, messages: Sequence[ReplayMessage]) -> None:
        """Record messages that the broker has confirmed."""
        self._sent += len(messages)
        if self._spec.pause_on_failures:
            self._rejections.add(messages)
        counts: Counter[str] = Counter()
        for route, count in Counter(message.route for message in messages).items():
            if route is not None and not route.queues:
                self._watch.blind_spot = "Warren can’t determine which queues the exchange routes to."
            counts.update({queue.name: count for queue in route.queues} if route else {})
        for name in counts.keys() & self._watch.targets.keys():
            self._flows[name].sent += counts[name]
        if self._watch.sent_ms:
            watch = self._watch
            watch.record_sent(counts, clock.now_ms())
            watch.sent += len(messages)
            self._sent_marks.append((watch.sent, {name: target.sent for name, target in watch.targets.items()}))
            self._running.save_progress(progress=serialize_watch(watch))

    def count_acked_messages(self) -> int:
        """Return how many of the job's first messages RabbitMQ has counted acks for."""
        if self._flows and clock.monotonic() >= self._measure_at:
            self._measure()
            self._measure_at = clock.monotonic() + _MAX_INTERVAL_S
        return self._watch.acked

    def count_messages_allowed_now(self) -> int:
        """Return how many messages may be sent beyond those confirmed. Sets `must_stop` and `waits_for`."""
        spec, now = self._spec, clock.monotonic()
        if not spec.is_protected or not self._flows:
            return spec.max_backlog or sys.maxsize
        is_due = now >= self._measure_at
        delivered = self._delivered
        if is_due:
            self._measure()
        allowed, slowest = min((self._count_allowed_for(name, now), name) for name in self._flows)
        if is_due:
            is_fast = max(allowed, self._delivered - delivered) >= _FAST
            self._interval_s = _MIN_INTERVAL_S if is_fast else min(2 * self._interval_s, _MAX_INTERVAL_S)
            # Spend at most half the time measuring.
            self._measure_at = clock.monotonic() + max(self._interval_s, clock.monotonic() - now)
        is_in_doubt = self._is_waiting_for_evidence()
        if allowed > 0 and not is_in_doubt:
            self._allowed_at = now
        self.must_stop = self._is_stalled or (not is_in_doubt and self._has_too_many_failures())
        if is_in_doubt or self.must_stop:
            self.waits_for = _MEASURING
            return 0
        self._rate.advance(self._processed)
        self.waits_for = self._describe_stall(slowest) if now - self._allowed_at > _EXPLAIN_STALL_S else ""
        return max(0, allowed)

    def pause_if_needed(self) -> None:
        """Pause the job if the monitor stopped its pass, unless the failures turn out to be unrelated.

        Call this after releasing the source queue. Raises StopJob or BrokerError.
        """
        if not self.must_stop:
            return
        if not self._is_stalled:
            with closing(self.meter):
                self._identify_failures()
        if self._is_stalled:
            self._running.pause(
                "Paused because the sent messages haven’t been acked. Check the target’s backlog and consumers."
            )
        if self._has_too_many_failures():
            cause = "are waiting for a retry" if self._rate.is_mostly_retries else "are failing"
            self._running.pause(f"Paused because too many messages {cause}. Check the consumer, then resume.")
        self._rate.advance(self._processed)

    def _identify_failures(self) -> None:
        """Peek at the failure queues. If that leaves the failures unexplained, measure the first baseline."""
        running = self._running
        self._levels.end_read()
        with self._rate.identifying(by_peek=True):
            check_failure_queues(self._watch, self.meter, running.job, is_running=True)
        has_baseline = self._needs_baselines
        self._needs_baselines = self._has_too_many_failures()
        while not has_baseline and self._is_waiting_for_evidence() and not self._is_stalled:
            report_stall(running, _MEASURING)
            running.raise_if_stop_requested()
            clock.sleep(_MAX_INTERVAL_S)
            self._measure()
        report_stall(running, "")
        self._save_failures()

    def _is_waiting_for_evidence(self) -> bool:
        """Return whether to send nothing, until collecting or a baseline shows whose messages are failing."""
        if not self._is_measuring_baseline and not self._has_too_many_failures():
            return False
        is_certain = self._rate.is_certainly_too_high(self._delivered)
        if not is_certain and self._rate.is_collecting_late:
            self._allowed_at = clock.monotonic()
            return True
        flows = self._flows.values()
        if is_certain or not self._needs_baselines or any(flow.lacks_acks(clock.monotonic()) for flow in flows):
            self._rate.cancel_baseline()
            self._is_measuring_baseline = False
        else:
            is_idle = all(flow.processed >= flow.sent for flow in flows)
            self._is_measuring_baseline = not (is_idle and self._rate.measure_baseline())
        return self._is_measuring_baseline

    @property
    def _is_stalled(self) -> bool:
        return clock.monotonic() - self._allowed_at > MAX_STALL_S

    @property
    def _processed(self) -> int:
        return min(self._sent, sum(flow.processed for flow in self._flows.values()))

    @property
    def _delivered(self) -> int:
        # A message that fans out counts once, so that healthy subscribers don't hide a broken one.
        return min(self._sent, sum(flow.delivered for flow in self._flows.values()))

    def count_immediate_failures(self) -> None:
        """Give running consumers a moment to reject the last messages, then count `came_back`.

        Call this after releasing the source queue.
        """
        running, watch = self._running, self._watch
        if not self._sent:
            return
        source_queue = self._spec.queue if self.is_local and not self._spec.from_archive else None
        try:
            with closing(self.meter) as meter:
                samples = map(meter.fetch_sample, watch.targets)
                if watch.blind_spot or any(sample.consumers for sample in samples if sample):
                    clock.sleep(max(0, watch.sent_ms + _IMMEDIATE_FAILURES_MS - clock.now_ms()) / 1000)
                check_failure_queues(watch, meter, running.job, is_running=True)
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

    def _may_fail_into_source(self, message: ReplayMessage) -> bool:
        """Return whether a message goes back to the consumer that failed it, as opposed to being moved.

        After a move, the source is watched only if the target dead-letters into it.
        """
        source = message.outgoing.source
        if not source.has_failed:
            return False
        if self._spec.target and not self._spec.target.is_named:
            return True
        if not source.queue:
            # Some libraries don't record the queue.
            return source.origin is not None
        return message.route is not None and any(queue.name == source.queue for queue in message.route.queues)

    def _add_target(self, name: str, other_failure_queues: set[str]) -> None:
        watch, meter = self._watch, self.meter
        if self._topology.queues[name].type == "stream":
            watch.blind_spot = "A stream doesn’t report which messages its consumers have processed."
            return
        if self._is_delay_queue(name):
            watch.blind_spot = "Warren doesn’t follow messages through a delay queue."
            return
        retry, failure = FailureRoutes(self._topology).find_retry_and_failure_queues(name)
        failure |= other_failure_queues & self._topology.queues.keys() - {name}
        if len({name, *retry, *failure, *watch.targets, *watch.retry_queues, *watch.failure_queues}) > MAX_QUEUES:
            watch.blind_spot = f"Warren watches at most {MAX_QUEUES} queues per replay."
            return
        watch.can_lose_failures |= any(can_lose_dead_letters(self._topology, queue) for queue in retry | failure)
        for queue in retry - watch.retry_queues.keys() - watch.failure_queues.keys():
            if delayed := meter.fetch_sample(queue):
                watch.retry_queues[queue] = delayed.ready + delayed.unacked
                if ttl_ms := self._topology.dead_letter_settings_by_queue[queue].ttl_ms:
                    watch.retry_ttls_ms[queue] = ttl_ms
        for queue in failure:
            self._levels.add_queue(queue)
        if sample := meter.fetch_sample(name):
            watch.targets[name] = WatchedTarget(sample.acks, sample.redeliveries, sample.consumers, sample.auto_acks)
        if sample is None or failure - watch.failure_queues.keys():
            watch.blind_spot = _UNMEASURED

    def _is_delay_queue(self, name: str) -> bool:
        if not MessagePaths(self._topology).is_delay_queue(name):
            return False
        sample = self.meter.fetch_sample(name)
        return sample is not None and not sample.consumers

    def _measure(self) -> None:
        watch, meter = self._watch, self.meter
        self._levels.follow_collecting(self._rate)
        try:
            samples = {name: meter.fetch_sample(name) for name in watch.targets}
            self._fails_late = count_retrying_messages(watch, meter.fetch_sample_between_writes)
            self._levels.measure()
        except BrokerError as error:
            # Without new evidence, the replay runs out of allowance and waits.
            logger.info("Replay %s could not measure its targets: %s", self._running.job.pk, error.detail)
            meter.close()
            self._levels.counted_live.clear()
            return
        processed = self._processed
        for name, sample in samples.items():
            if sample is not None:
                watch.targets[name].record_sample(sample, clock.now_ms())
            if sample is not None and name in self._flows:
                acks = watch.targets[name].acks - self._acks_before.get(name, 0)
                self._flows[name].record_sample(sample, acks, clock.monotonic())
        self._record_acked_messages()
        if self._processed > processed:
            self._allowed_at = clock.monotonic()

    def _record_acked_messages(self) -> None:
        watch = self._watch
        missing = sum(flow.count_missing_acks(clock.monotonic()) for flow in self._flows.values())
        # Later acks would otherwise stand in for the messages that were dropped.
        if not watch.can_count_acks or missing > watch.max_failures:
            return
        while self._sent_marks and all(starmap(self._has_acked, self._sent_marks[0][1].items())):
            watch.acked, _ = self._sent_marks.popleft()

    def _has_acked(self, queue: str, count: int) -> bool:
        """Return whether the job's first `count` messages have left a queue, and it has counted as many acks."""
        target = self._watch.targets[queue]
        flow = self._flows.get(queue, TargetFlow())
        return count <= min(target.acks, target.sent - flow.sent + flow.processed)

    def _count_allowed_for(self, queue: str, now: float) -> int:
        flow = self._flows[queue]
        if flow.is_idle(now):
            # `TargetPacer` decides whether such a queue can keep the messages.
            return sys.maxsize
        limits = []
        if self._spec.max_backlog:
            limits.append(flow.count_allowed_by_backlog(self._spec.max_backlog, now))
        if self._spec.pause_on_failures:
            # Failures aren't counted per target, so each target bears its share.
            failures = self._rate.count_failures_and_retries() * flow.sent // self._sent
            limits.append(flow.count_allowed_by_successes(failures, now, self._get_evidence(queue)))
        return min(limits)

    def _get_evidence(self, queue: str) -> Evidence:
        if self._fails_late:
            return Evidence.STATISTICS
        if self._rejections.are_dropped(queue):
            return Evidence.ONLY_ACKS
        return Evidence.LIVE if self._rejections.end_in(queue, self._levels.counted_live) else Evidence.ACKS

    def _has_too_many_failures(self) -> bool:
        return self._spec.pause_on_failures and self._rate.is_too_high(self._delivered)

    def _describe_stall(self, queue: str) -> str:
        if self._watch.targets[queue].consumers:
            return f"RabbitMQ hasn’t yet reported acks for the messages sent to {queue}."
        return f"Queue {queue} has no consumers for the messages sent so far."
