"""Replays messages from a queue, and reports any that disappear before the replay reaches them."""

from __future__ import annotations

import math
from functools import partial

from brokers import clock
from brokers.jobs.running_job import RunningJob, StopJob
from brokers.messages import facts, peeking, unacked
from brokers.messages.errors import ReplayError
from brokers.messages.queue_lock import QueueBusyError
from brokers.messages.replay import dead_lettered_again, ledger
from brokers.messages.replay.departures import (
    CAME_AGAIN,
    RedeliveryTracker,
    fetch_last_restart_ms,
    load_redelivery_tracker,
)
from brokers.messages.replay.disk_write import DiskWriteWait
from brokers.messages.replay.mover import PASS_AT_MOST_S, MessageMover, ReplayLimits
from brokers.messages.replay.pace import ReplayRateLimiter
from brokers.messages.replay.queue_source import QueueSource, lock_source_queue
from brokers.messages.replay.replay_pass import ReplayAttempt, require_no_resource_alarm
from brokers.messages.replay.spec import Spec
from brokers.messages.replay.watch.monitor import SourceRead
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import build_connection_lost_error
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

_COUNTING_S = 3.0
# How long to wait for a queue that has messages but isn't delivering them.
_HELD_AT_MOST_S = 75.0
_ASKED_AGAIN_AFTER_S = 2.0


class QueueReplayAttempt(ReplayAttempt):
    """One attempt to replay messages from a queue."""

    def __init__(
        self, running: RunningJob, spec: Spec, source: Broker, target: Broker, pace: ReplayRateLimiter
    ) -> None:
        super().__init__(running, spec, source, target, pace)
        # Whether a pass has read and requeued messages since the replay was started or resumed.
        self._has_read = False
        # When a connection last failed. The broker holds that connection's messages until it notices.
        self._broke_at = -math.inf
        self._began_at = clock.monotonic()
        # When the current pass began, and whether all nodes were running then.
        self._pass_began_ms, self._all_ran = clock.now_ms(), False
        # Whether the broker had received all earlier acks when the current pass began.
        self._all_heard = True
        self._missing = 0
        # The number of in-doubt messages that were assumed to be redeliveries.
        self._copies = 0
        self._reasons: list[str] = []

    def describe_disappeared_messages(self) -> str:
        """Describe the messages that disappeared from the queue during the replay, or return an empty string."""
        if self._missing <= 0:
            return ""
        messages, were, are = f"{self._missing:,} messages are", "they were", "are"
        if self._missing == 1:
            messages, were, are = "1 message is", "it was", "is"
        detail = f"{messages} missing: {were} in the queue when the replay started, but {are} no longer there"
        if self._copies:
            # A redelivered message can't be distinguished from an identical one that was never sent.
            detail = f"Up to {detail}, or {are} among the messages in doubt"
        return " ".join(["", f"{detail}.", *self._reasons])

    def run(self) -> bool:
        """Replay messages from the queue, and return whether the replay is complete."""
        running, spec, job = self.running, self.spec, self.running.job
        if spec.target.requires_publishing:
            require_no_resource_alarm(self.target)
        self._load_routes()
        passes, highest_count = int(running.progress.get("passes", 0)), ledger.get_highest_delivery_count(job.pk)
        running.persist_progress({"passes": passes + 1, "heard": running.progress.get("heard", 0)})
        source: QueueSource | None = None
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
                    archives=spec.target.is_archive,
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
        except BrokerError:
            self._broke_at = clock.monotonic()
            running.persist_progress({"lost_connection": True})
            raise
        finally:
            if self._missing and source is not None:
                self._missing = max(0, self._missing - source.hold.rescued)
                running.save_progress(counts={"missing": self._missing})
            self._update_archived_count(0 if source is None else source.hold.rescued + source.stored)

    def _update_archived_count(self, at_limit: int) -> None:
        """Update the job's count of archived messages at the end of a replay attempt.

        `at_limit` is the number of messages that the attempt had to archive because they reached their delivery limit.
        """
        running = self.running
        if self.spec.target.is_archive:
            running.save_progress(progress={"at_limit": running.progress.get("at_limit", 0) + at_limit})
            count = ledger.count_messages_archived_by_job(running.job.pk, running.progress)
        else:
            count = running.counts.get("to_inbox", 0) + at_limit
        if count:
            running.save_progress(counts={"to_inbox": count})

    def _replay_locked_queue(self, source: QueueSource, reading: Connection, publishing: Connection) -> bool:
        running, spec, job_id = self.running, self.spec, self.running.job.pk
        self._pass_began_ms, self._all_ran = clock.now_ms(), fetch_last_restart_ms(self.source) is not None
        counted_ms = running.progress.get("counted_ms", running.job.started_ms) if "there" in running.progress else None
        self._count_messages_and_start_monitor(source, reading)
        at_start, total = running.progress["there"], running.progress["total"]
        written = sum(line.entry.note != CAME_AGAIN for line in ledger.iter_logged_messages(job_id))
        # With a filter, every message that was in the queue must be read.
        to_come = (total if spec.select.selects_all else at_start) - written
        canary = bool(spec.canary) and not running.job.confirmed
        to_send = min(to_come, min(spec.first or at_start, spec.select.count or at_start) - written)
        if canary:
            to_send = min(to_send, spec.canary - written)
        # Messages can be held for only a few minutes, so a slow replay reads only as many as it can send.
        at_once = min(to_send, self.pace.count_messages_allowed_within(PASS_AT_MOST_S / 2))
        departed = load_redelivery_tracker(
            self.source, spec.vhost, spec.queue, job_id, counted_ms=counted_ms, only_own=spec.settles is not None
        )
        to_read = (at_once if spec.select.selects_all else to_come) + departed.max_redeliveries
        source.open(reading, to_read, self._abort_if_node_restarted, publishing if self.target == self.source else None)
        limits = ReplayLimits(max(0, at_once), spec.stop_after, reads_all=departed.max_redeliveries > 0)
        self._all_heard = running.progress.get("heard", 0) == ledger.get_next_batch_number(job_id)
        broke_lately = clock.monotonic() - max(self._broke_at, self._began_at) < _HELD_AT_MOST_S
        mover = self._move_messages_and_record_queue_depth(source, (reading, publishing), departed, total, limits)
        self._enforce_failure_limit(mover)
        if self.monitor.must_stop:
            return False
        if mover.taken < at_once and not mover.has_reached_time_limit:
            source.require_complete_read()
        if mover.has_reached_time_limit and not source.read_count:
            raise QueueBusyError(
                f"{spec.queue} is not delivering messages. Another consumer may have exclusive access."
            )
        if not (broke_lately or mover.has_reached_time_limit or source.reader.memory_limit):
            # Messages held by a broken connection have been requeued and read by now.
            self._record_that_broker_received_acks()
        if mover.has_reached_time_limit or at_once <= mover.taken < to_send:
            return not mover.examined
        has_enough = (mover.taken >= to_send and not limits.reads_all) or source.reader.memory_limit
        if not has_enough and source.read_count < to_read and self._wait_for_more_messages(source, reading):
            return False
        if canary and written + mover.taken >= spec.canary and spec.canary < min(total, spec.first or total):
            running.require_confirmation(dead_lettered_again.describe_test_batch(running.counts))
        self._copies = running.counts["total"] - total
        newly_held = max(0, self._update_unacked_count(source, reading) - running.progress.get("held_at_start", 0))
        if newly_held and self._may_have_stranded_messages(source):
            raise ReplayError(
                f"Warren lost its connection, and RabbitMQ still counts {newly_held:,} of the queue’s messages as "
                f"unacked. They are not lost. {unacked.HOW_TO_FREE} Then replay them again."
            )
        return self._record_disappeared_messages(
            source, to_come - mover.examined - newly_held if mover.taken < at_once else 0
        )

    def _may_have_stranded_messages(self, source: QueueSource) -> bool:
        """Return whether unacked messages may belong to a connection that this replay has lost."""
        return "lost_connection" in self.running.progress and source.info.facts.queue_type == "quorum"

    def _count_initial_unacked_messages(self, source: QueueSource, ready: int) -> int:
        info = source.info
        return unacked.count_messages_held_by_consumers(
            self.source, self.spec.vhost, source.queue, info.record, ready, info.facts.consumers
        )

    def _update_unacked_count(self, source: QueueSource, reading: Connection) -> int:
        """Count the unacked messages that the queue's other consumers hold, and save the count on the job.

        Call this after the replay has requeued its own messages, so that they are not counted.
        """
        at_start, end = self.running.progress.get("held_at_start", 0), clock.monotonic() + unacked.STATS_LAG_S
        ready, consumers = peeking.fetch_queue_counts(reading, source.queue)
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
        """Replay messages, then save the number that remain in the source queue.

        Raises StopJob, ReplayError or BrokerError.
        """
        try:
            mover = self._move_messages(source, connections, departed, total, limits)
        except BrokerError:
            # The held messages are being requeued and can't be counted yet.
            source.record_requeued_count(None)
            raise
        except (StopJob, ReplayError):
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
        if (restarted_ms or 0) > self._pass_began_ms or (restarted_ms is None and self._all_ran):
            raise build_connection_lost_error(self.source.name, "a node was restarted")

    def _record_remaining_count(self, source: QueueSource, reading: Connection) -> None:
        """Save the number of messages left in the queue. Call this after requeuing the unsent messages."""
        gone = ledger.count_outcomes(self.running.job.pk)
        expected = self.running.progress["there"] - sum(gone[outcome] for outcome in ledger.LEFT)
        left = count_remaining_messages(reading, source.queue.encode(), max(source.kept, expected))
        if not source.info.facts.consumers and source.info.facts.expires_ms is None:
            # A busy broker can take longer to requeue messages than Warren waits.
            left = max(left, source.kept)
        source.record_requeued_count(left)
        if source.has_reordered:
            self.running.save_progress(progress={"reordered": True})
        self.running.save_progress(counts={"left": left})
        reported = source.info.record.messages
        if reported is not None and reported <= source.read_count and left <= source.kept:
            self.running.save_progress(progress={"read_whole_ms": self._pass_began_ms})
        restarted_ms = fetch_last_restart_ms(self.source)
        if self._all_heard and (restarted_ms or 0) <= self._pass_began_ms:
            self._record_that_broker_received_acks()

    def _record_that_broker_received_acks(self) -> None:
        """Record that the broker has received the acks for all messages sent so far."""
        self.running.save_progress(progress={"heard": ledger.get_next_batch_number(self.running.job.pk)})

    def _count_messages_and_start_monitor(self, source: QueueSource, reading: Connection) -> None:
        """Measure the queue before reading it. The first pass also fixes how many messages the replay covers."""
        running, spec = self.running, self.spec
        live, _ = peeking.fetch_queue_counts(reading, source.queue)
        ready = (source.info.facts.ready or 0) if live is None else live
        if "there" not in running.progress:
            is_counted = spec.select.selects_all or spec.select.count is not None
            total = min(ready, spec.first or ready, spec.select.count or ready) if is_counted else ready
            held = self._count_initial_unacked_messages(source, ready)
            start = {"total": total, "there": ready, "counted_ms": clock.now_ms()}
            running.persist_progress(start | {"held_at_start": held})
        if self._throttle.disk_write is None:
            fetch_record = partial(facts.fetch_queue_record, self.source, spec.vhost, spec.queue)
            limits = running.progress["total"], spec.first, 0 if running.job.confirmed else spec.canary
            to_send = min(filter(None, limits), default=0)
            self._throttle.disk_write = DiskWriteWait(source.info.record, ready, to_send, fetch_record)
        self.monitor.begin_pass(self._routes.topology, SourceRead(ready, reading.count_deliveries))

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
            ready, _ = peeking.fetch_queue_counts(reading, source.queue)
            if (ready or 0) > source.kept:
                return True
            record = facts.fetch_queue_info(self.source, self.spec.vhost, self.spec.queue, 0).record
            # A broker that has just started has no statistics yet, which doesn't mean that the queue is empty.
            unknown = record.messages is None and self._broke_at > self._began_at
            if not unknown and (record.messages or 0) <= source.kept:
                return False
            self.running.save_progress(progress={"waits_for": "The queue has messages but is not delivering them."})
            self._sleep_with_heartbeats(_ASKED_AGAIN_AFTER_S, reading)
        return False

    def _record_disappeared_messages(self, source: QueueSource, missing: int) -> bool:
        """Record how many messages disappeared before the replay reached them, and the likely reasons.

        Always returns True, which tells the caller that the replay is complete.
        """
        broker, job = self.source, self.running.job
        if missing <= 0:
            return True
        self._missing, self._reasons = missing, []
        archived = self.count_messages_archived_since_start()
        restarted_ms = fetch_last_restart_ms(broker)
        if archived:
            self._reasons.append(f"{archived:,} {'was' if archived == 1 else 'were'} archived in the meantime.")
        if restarted_ms is not None and restarted_ms >= (job.started_ms or 0):
            self._reasons.append(
                "RabbitMQ restarted in the meantime, which loses messages that were not yet written to disk."
            )
        if source.info.facts.expires_ms is not None:
            self._reasons.append("Messages in this queue have a TTL and may have expired.")
        if source.info.facts.consumers:
            self._reasons.append("The queue has consumers, which may have received the messages.")
        return True


def count_remaining_messages(connection: Connection, queue: bytes, least: int) -> int:
    """Count a queue's ready messages, waiting briefly for the count to reach `least`.

    The wait is needed because requeued messages take a moment to appear in a quorum queue's count. If the user lacks
    permission to query the queue, return `least`.
    """
    channel = connection.channel()
    back, since = -1, clock.monotonic()
    try:
        # Keep waiting for as long as the count keeps rising.
        while (ready := channel.fetch_queue_counts(queue)[0]) < least and clock.monotonic() - since < _COUNTING_S:
            if ready > back:
                back, since = ready, clock.monotonic()
            clock.sleep(0.05)
    except ForbiddenError:
        return least
    return ready
