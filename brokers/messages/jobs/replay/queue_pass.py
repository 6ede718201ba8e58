"""Replays messages from a queue, and reports any that disappear before the replay reaches them."""

import math
from functools import partial

from brokers.core import clock
from brokers.jobs.running_job import RunningJob, StopJob
from brokers.messages.errors import ReplayError
from brokers.messages.jobs.replay.missing_messages import MissingMessages
from brokers.messages.jobs.replay.pass_plan import PassPlan, count_covered_messages, plan_pass
from brokers.messages.jobs.replay.replay_pass import ReplayAttempt, require_no_resource_alarm
from brokers.messages.jobs.sources.queue_source import QueueSource, lock_source_queue
from brokers.messages.ledger import dead_lettered_again, ledger
from brokers.messages.ledger.redeliveries import RedeliveryTracker, fetch_last_restart_ms, load_redelivery_tracker
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import ReplayState, edit_state, load_state, report_stall
from brokers.messages.reading.protocols.choice import ConversionError
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.reading.queues import facts, unacked
from brokers.messages.reading.queues.counts import count_remaining_messages, fetch_queue_counts
from brokers.messages.reading.queues.disk_write import DiskWriteWait, SourceWriteWait, delays_writes
from brokers.messages.sending.loop.intake import ReplayLimits
from brokers.messages.sending.loop.mover import PASS_AT_MOST_S, MessageMover
from brokers.messages.sending.watch.crash_loss import can_lose_dead_letters
from brokers.messages.sending.watch.failure_levels import SourceRead
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import build_connection_lost_error
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

# How long to wait for a queue that has messages but isn't delivering them.
_HELD_AT_MOST_S = 75.0
_ASKED_AGAIN_AFTER_S = 2.0


class QueueReplayAttempt(ReplayAttempt):
    def __init__(self, running: RunningJob, spec: Spec, source: Broker, target: Broker) -> None:
        super().__init__(running, spec, source, target)
        # Whether a pass has read and requeued messages since the replay was started or resumed.
        self._has_read = False
        # When a connection last failed. The broker holds that connection's messages until it notices.
        self._broke_at = -math.inf
        self._began_at = clock.monotonic()
        # When the current pass began, and whether all nodes were running then.
        self._pass_began_ms = clock.now_ms()
        self._were_all_nodes_up = False
        # Whether the broker had received all earlier acks when the current pass began.
        self._were_acks_received = True
        self._missing = MissingMessages()

    @property
    def _state(self) -> ReplayState:
        return load_state(self.running.progress)

    def describe_disappeared_messages(self) -> str:
        return self._missing.describe(self._state)

    def run(self) -> bool:
        running, spec, job = self.running, self.spec, self.running.job
        if spec.target:
            require_no_resource_alarm(self.target)
        self._load_routes()
        highest_count = ledger.get_highest_delivery_count(job.pk)
        passes = self._state.passes
        with edit_state(running, durable=True) as state:
            state.passes += 1
            state.first_unacked_batch = state.first_unacked_batch or 0
        source: QueueSource | None = None
        moved_at = self.moved_at
        try:
            with (
                lock_source_queue(
                    self.source,
                    spec.vhost,
                    spec.queue,
                    job_id=job.pk,
                    by_whom=job.by_whom,
                    # Every earlier pass may have requeued the messages once, even if its worker was killed.
                    highest_count=None if highest_count is None else highest_count + passes,
                    archives=spec.archives,
                ) as source,
                connect(
                    get_amqp_address(self.source, spec.vhost, source.info.node), f"{self._name}, reading"
                ) as reading,
                connect(get_amqp_address(self.target, self.target_vhost), f"{self._name}, publishing") as publishing,
            ):
                if self._has_read and not spec.select.selects_all and source.would_exhaust_delivery_limit:
                    raise ReplayError(
                        f"Each pass requeues the other messages in {spec.queue}, and they have only one redelivery "
                        "left. Start the replay again without a rate limit or protection, so that it needs one pass."
                    )
                self._has_read = True
                return self._replay_locked_queue(source, reading, publishing)
        except BrokerError as error:
            self._broke_at = clock.monotonic()
            if source is not None and source.has_cost_deliveries(error) and not isinstance(error, ConversionError):
                self.failed_reads += 1
            with edit_state(running, durable=True) as state:
                state.has_lost_connection = True
            raise
        finally:
            if self.moved_at != moved_at:
                self.failed_reads = 0
            if self._missing.count and source is not None:
                self._missing.count = max(0, self._missing.count - source.hold.rescued)
                running.save_progress(counts={"missing": self._missing.count})
            if archived := self._add_archived_at_limit(0 if source is None else source.hold.rescued + source.stored):
                running.save_progress(counts={"to_inbox": archived})
            self._recount_safety_copies()

    def _add_archived_at_limit(self, count: int) -> int:
        """Return the job's number of archived messages, after `count` more reached their delivery limit."""
        return int(self.running.counts.get("to_inbox", 0)) + count

    def _replay_locked_queue(self, source: QueueSource, reading: Connection, publishing: Connection) -> bool:
        """Run one pass, and return whether the replay is complete."""
        self._pass_began_ms = clock.now_ms()
        self._were_all_nodes_up = fetch_last_restart_ms(self.source) is not None
        live, _ = fetch_queue_counts(reading, source.queue)
        departed = self._load_redelivery_tracker(source, live)
        redeliveries = departed.max_redeliveries
        self._count_messages_and_start_monitor(source, reading, live, redeliveries)
        plan = self._plan_pass()

        source.open(
            reading,
            plan.to_read_now + redeliveries,
            self._abort_if_node_restarted,
            publishing,
            is_same_broker=self.target == self.source,
            resolved_job_id=self.spec.settles.job_id if self.spec.settles else None,
        )
        limits = ReplayLimits(max(0, plan.to_send_now), self.spec.stop_after, reads_all=redeliveries > 0)
        self._were_acks_received = self._state.first_unacked_batch == ledger.get_next_batch_number(self.running.job.pk)
        broke_lately = clock.monotonic() - max(self._broke_at, self._began_at) < _HELD_AT_MOST_S
        mover = self._move_messages_and_record_queue_depth(source, (reading, publishing), departed, plan.total, limits)

        self._enforce_failure_limit(mover)
        if self.monitor.must_stop:
            return False
        if mover.has_reached_time_limit:
            self._require_deliveries(source)
            return not mover.intake.examined
        if mover.intake.taken < plan.to_send_now:
            source.require_complete_read()
        if not broke_lately and not source.reader.memory_limit:
            # Messages held by a broken connection have been requeued and read by now.
            self._record_that_broker_received_acks()
        if plan.to_send_now <= mover.intake.taken < plan.to_send:
            return not mover.intake.examined
        if _has_read_too_few(source, plan, mover.intake.taken, redeliveries) and self._wait_for_more_messages(
            source, reading
        ):
            return False
        self._pause_after_test_batch(plan, mover.intake.taken)
        self._account_for_unread_messages(source, reading, plan, mover)
        return True

    def _load_redelivery_tracker(self, source: QueueSource, ready: int | None) -> RedeliveryTracker:
        """Call this before the first pass counts the queue."""
        spec = self.spec
        job = self.running.job
        counted_ms = None
        if self._state.ready_at_start is not None:
            counted_ms = self._state.counted_ms or job.started_ms
        return load_redelivery_tracker(
            self.source,
            spec.vhost,
            spec.queue,
            job.pk,
            counted_ms=counted_ms,
            only_own=spec.settles is not None,
            is_quorum=source.info.facts.queue_type == "quorum",
            has_grown=ready is None or ready > (self._state.ready_at_start or 0),
        )

    def _plan_pass(self) -> PassPlan:
        job = self.running.job
        return plan_pass(
            self.spec,
            self._state,
            logged=ledger.count_first_deliveries(job.pk),
            is_confirmed=job.confirmed,
            # Messages can be held for only a few minutes, so a slow replay reads only as many as it can send.
            max_per_pass=self.pace.count_messages_allowed_within(PASS_AT_MOST_S / 2),
        )

    def _require_deliveries(self, source: QueueSource) -> None:
        if not source.read_count:
            raise QueueBusyError(
                f"{source.queue} is not delivering messages. Another consumer may have exclusive access."
            )

    def _pause_after_test_batch(self, plan: PassPlan, taken: int) -> None:
        """Raise StopJob if the test batch is sent, and the user has yet to confirm the rest."""
        spec = self.spec
        is_sent = 0 < spec.canary <= plan.logged + taken
        has_more = spec.canary < min(plan.total, spec.first or plan.total)
        if is_sent and has_more:
            self.running.require_confirmation(dead_lettered_again.describe_test_batch(self.running.counts))

    def _account_for_unread_messages(
        self, source: QueueSource, reading: Connection, plan: PassPlan, mover: MessageMover
    ) -> None:
        """Count the expected messages that the last pass never received as unacked or missing. Raises ReplayError."""
        self._missing.assumed_redeliveries = self.running.counts["total"] - plan.total
        newly_held = max(0, self._update_unacked_count(source, reading) - self._state.unacked_at_start)
        if newly_held and self._may_have_stranded_messages(source):
            raise ReplayError(
                f"Warren lost its connection, and RabbitMQ still counts {newly_held:,} of the queue’s messages as "
                f"unacked. They are not lost. {unacked.HOW_TO_FREE} Then replay them again."
            )
        missing = plan.expected - mover.intake.examined - newly_held
        if missing > 0 and mover.intake.taken < plan.to_send_now:
            self._record_disappeared_messages(source, missing)

    def _may_have_stranded_messages(self, source: QueueSource) -> bool:
        """Return whether unacked messages may belong to a connection that this replay has lost."""
        return self._state.has_lost_connection and source.info.facts.queue_type == "quorum"

    def _count_initial_unacked_messages(self, source: QueueSource, ready: int) -> int:
        info = source.info
        return unacked.count_messages_held_by_consumers(
            self.source, self.spec.vhost, source.queue, info.record, ready, info.facts.consumers
        )

    def _update_unacked_count(self, source: QueueSource, reading: Connection) -> int:
        """Count the unacked messages that the queue's other consumers hold, and save the count on the job.

        Call this after the replay has requeued its own messages, so that they are not counted.
        """
        at_start = self._state.unacked_at_start
        end = clock.monotonic() + STATS_LAG_S
        ready, consumers = fetch_queue_counts(reading, source.queue)
        held = 0
        while consumers or at_start or self._may_have_stranded_messages(source):
            held = unacked.count_unacked_messages(
                facts.fetch_queue_info(self.source, self.spec.vhost, source.queue, 0).record, ready
            )
            # A higher count may still include messages that the replay held.
            if held <= at_start or clock.monotonic() > end:
                break
            self._sleep_with_heartbeats(_ASKED_AGAIN_AFTER_S / 2, reading)
        if held:
            self.running.save_progress(counts={"held_by_consumers": held})
        return held

    def _move_messages_and_record_queue_depth(
        self,
        source: QueueSource,
        connections: tuple[Connection, Connection],
        departed: RedeliveryTracker,
        total: int,
        limits: ReplayLimits,
    ) -> MessageMover:
        """Raises StopJob, ReplayError or BrokerError."""
        try:
            mover = self._move_messages(source, connections, departed, total, limits)
        except BrokerError:
            # The held messages are being requeued and can't be counted yet.
            source.record_requeued_count(None)
            raise
        except StopJob, ReplayError:
            self._record_remaining_count(source, connections[0])
            raise
        self._abort_if_node_restarted()
        self._record_remaining_count(source, connections[0])
        return mover

    def _abort_if_node_restarted(self) -> None:
        """Raise UnreachableError if a node of the source broker has restarted during this replay attempt.

        After a restart, the queue may redeliver messages that were already acknowledged. An explicit check is needed
        because the replay's connection may be to another node, and so stays open.
        """
        restarted_ms = fetch_last_restart_ms(self.source)
        if (restarted_ms or 0) > self._pass_began_ms or (restarted_ms is None and self._were_all_nodes_up):
            raise build_connection_lost_error(self.source.name, "a node was restarted")

    def _record_remaining_count(self, source: QueueSource, reading: Connection) -> None:
        """Save the number of messages left in the queue. Call this after requeuing the unsent messages."""
        gone = ledger.count_outcomes(self.running.job.pk)
        expected = (self._state.ready_at_start or 0) - sum(gone[outcome] for outcome in ledger.LEFT)
        left = count_remaining_messages(reading, source.queue.encode(), max(source.kept, expected))
        if not source.info.facts.consumers and source.info.facts.expires_ms is None:
            # A busy broker can take longer to requeue messages than Warren waits.
            left = max(left, source.kept)
        source.record_requeued_count(left)
        self.running.save_progress(counts={"left": left})
        reported = source.info.record.messages
        with edit_state(self.running) as state:
            state.has_reordered |= source.has_reordered
            if reported is not None and reported <= source.read_count and left <= source.kept:
                state.read_whole_ms = self._pass_began_ms
        restarted_ms = fetch_last_restart_ms(self.source)
        if self._were_acks_received and (restarted_ms or 0) <= self._pass_began_ms:
            self._record_that_broker_received_acks()

    def _record_that_broker_received_acks(self) -> None:
        """Record that the broker has received the acks for all messages sent so far."""
        with edit_state(self.running) as state:
            state.first_unacked_batch = ledger.get_next_batch_number(self.running.job.pk)

    def _count_messages_and_start_monitor(
        self, source: QueueSource, reading: Connection, live: int | None, redeliveries: int
    ) -> None:
        """Measure the queue before reading it. The first pass also fixes how many messages the replay covers."""
        running, spec = self.running, self.spec
        ready = (source.info.facts.ready or 0) if live is None else live
        if self._state.ready_at_start is None:
            with edit_state(running, durable=True) as state:
                state.total = count_covered_messages(spec, ready)
                state.ready_at_start = ready
                state.unacked_at_start = self._count_initial_unacked_messages(source, ready)
                state.counted_ms = clock.now_ms()
        self._throttle.disk_write = None
        if self._can_lose_messages(source):
            with edit_state(running, durable=True) as state:
                state.can_source_lose_messages = True
            self._throttle.disk_write = self._build_disk_write_wait(source, reading, live)
        self.monitor.begin_pass(self._routes.topology, SourceRead(ready, reading.count_deliveries, redeliveries))

    def _build_disk_write_wait(self, source: QueueSource, reading: Connection, ready: int | None) -> SourceWriteWait:
        """`ready` is None if the user may not count the queue's messages, so that Warren sees no arrivals."""
        spec = self.spec
        record = source.info.record

        def fetch_level() -> int:
            if ready is None:
                return 0
            return reading.count_deliveries() + reading.get_request_channel().fetch_queue_counts(spec.queue.encode())[0]

        fetch_record = partial(facts.fetch_queue_record, self.source, spec.vhost, spec.queue)
        plan = self._plan_pass()
        wait = DiskWriteWait(record, ready or record.messages_ready or 0, fetch_record)
        return SourceWriteWait(wait, plan.logged + plan.to_send, fetch_level)

    def _can_lose_messages(self, source: QueueSource) -> bool:
        topology = self._routes.topology
        if self.monitor.is_local and source.queue in topology.queues:
            return can_lose_dead_letters(topology, source.queue)
        return delays_writes(source.info.record)

    def _sleep_with_heartbeats(self, seconds: float, connection: Connection) -> None:
        end = clock.monotonic() + seconds
        while clock.monotonic() < end:
            self.running.raise_if_stop_requested()
            connection.process_events(0.1)

    def _wait_for_more_messages(self, source: QueueSource, reading: Connection) -> bool:
        """Wait briefly, and return whether the queue has more messages to deliver.

        Deliveries can pause if a broken connection still holds messages, or if a quorum queue has no leader.
        """
        while clock.monotonic() - max(self._broke_at, self._began_at, self.moved_at) < _HELD_AT_MOST_S:
            ready, _ = fetch_queue_counts(reading, source.queue)
            if (ready or 0) > source.kept:
                return True
            record = facts.fetch_queue_info(self.source, self.spec.vhost, self.spec.queue, 0).record
            # A broker that has just started has no statistics yet, which doesn't mean that the queue is empty.
            unknown = record.messages is None and self._broke_at > self._began_at
            if not unknown and (record.messages or 0) <= source.kept:
                # No broken connection is holding messages.
                self._record_that_broker_received_acks()
                return False
            report_stall(self.running, "The queue has messages but is not delivering them.")
            self._sleep_with_heartbeats(_ASKED_AGAIN_AFTER_S, reading)
        return False

    def _record_disappeared_messages(self, source: QueueSource, missing: int) -> None:
        # Keep the count even if a lookup below fails.
        self._missing.count = missing
        archived = self.count_messages_archived_since_start()
        restarted_ms = fetch_last_restart_ms(self.source)
        has_restarted = restarted_ms is not None and restarted_ms >= (self.running.job.started_ms or 0)
        self._missing.record_reasons(source, archived, has_restarted=has_restarted)


def _has_read_too_few(source: QueueSource, plan: PassPlan, taken: int, redeliveries: int) -> bool:
    """Return whether the queue stopped delivering while the pass still expected messages."""
    if source.reader.memory_limit:
        return False
    if taken >= plan.to_send and not redeliveries:
        return False
    return source.read_count < plan.to_read_now + redeliveries
