"""Moves messages in batches from a queue or the archive to a replay's target.

Each batch is logged, published and confirmed before its messages are removed from their source. After a crash,
unconfirmed messages are therefore still in the source, and the log shows that they may have been sent. At most two
batches are unconfirmed at a time.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

from brokers.core import clock
from brokers.jobs.running_job import Reason, RunningJob, StopJob
from brokers.messages.batching import BATCH_BYTES, split_into_batches
from brokers.messages.errors import MessagesError
from brokers.messages.ledger import doubt_log, ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.state import edit_state, report_stall
from brokers.messages.sending.batch import GONE, NOT_SENT, Batch, ReplayMessage, SpaceLimit
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.messages.sending.loop.intake import MessageIntake
from brokers.messages.sending.loop.pace import Throttle
from brokers.messages.sending.loop.target_gate import TargetAvailabilityGuard
from brokers.messages.sending.undo.writer import UndoWriter
from brokers.messages.store import safety_copies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.errors import BrokerError

BATCH_SIZE = 200
# The first batch is small, so that a blocked or rejecting target affects few messages.
FIRST_BATCH_SIZE = 20
# Archiving and deleting publish nothing, so a crash leaves no batch unconfirmed.
REMOVAL_BATCH_SIZE = 500
# After this long, held messages are requeued and read again. RabbitMQ's acknowledgment timeout is 30 minutes.
PASS_AT_MOST_S = 600.0
_CONFIRMED_WITHIN_S = 60.0
_LINGER_S = 5.0
FAILED: Final = frozenset({MessageOutcome.UNROUTABLE, MessageOutcome.REFUSED})


class MessageMover:
    """Moves messages to a replay's target until none are left or a limit is reached.

    - `saved` is a callback that runs after each update of the replay's log.
    - `store_copies` is a callback that stores (message, note) pairs as safety copies.
    - `counts` holds the number of messages per outcome since the replay job started.
    """

    def __init__(
        self,
        running: RunningJob,
        intake: MessageIntake,
        flight: BatchPublisher,
        gate: TargetAvailabilityGuard,
        reading: Connection,
        throttle: Throttle,
        undo: UndoWriter,
        space: SpaceLimit | None,
        saved: Callable[[], None],
        store_copies: Callable[[list[tuple[Delivery, str]]], None],
    ) -> None:
        self.running = running
        self.intake = intake
        self.source = intake.source
        self.flight = flight
        self.gate = gate
        self.counts: Counter[MessageOutcome] = ledger.count_outcomes(running.job.pk)
        # When the last message was confirmed.
        self.sent_at: float | None = None
        self._connections = (reading, flight.connection)
        self._limits = intake.limits
        self._ready = intake.ready
        self._throttle = throttle
        self._monitor = throttle.monitor
        self._undo = undo
        self._space = space
        self._saved = saved
        self._store_copies = store_copies
        self._job_id = running.job.pk
        self._number = ledger.get_next_batch_number(self._job_id)
        # The batches in flight, oldest first.
        self._batches: deque[Batch] = deque()
        self._began_at = clock.monotonic()

    def run(self) -> None:
        """Raises StopJob if the job is asked to stop, and BrokerError if a connection or channel closes."""
        try:
            while not self._is_finished:
                self.running.raise_if_stop_requested()
                self.source.renew_lock()
                # Django's JSON lookups keep their callers' variables until the next garbage collection. The throttle
                # uses one, so it must not be called from a function that holds messages and then returns.
                room = self._compute_batch_size()
                coming = self._collect_next_batch(room)
                doubts = self.gate.doubts
                self._wait_for_confirms(beside=self._can_send_next_batch_early(coming))
                if self.gate.doubts > doubts:
                    # These messages were admitted before the nack, so check them again.
                    self._ready.extendleft(reversed(coming))
                    coming = []
                self._commit_progress_and_publish_batch(coming)
                if not self._batches:
                    wait_for_io(self._connections, 0.02)
        except StopJob as stop:
            if stop.reason is not Reason.LOST:
                self._finish_pending_batches()
            raise
        except MessagesError:
            self._finish_pending_batches()
            raise
        except BrokerError:
            with suppress(BrokerError):
                self._finish_pending_batches()
            raise
        self._finish_pending_batches()

    @property
    def has_reached_time_limit(self) -> bool:
        """Whether the replay has run so long that it must requeue its unacked messages before they time out."""
        return clock.monotonic() - self._began_at > PASS_AT_MOST_S

    @property
    def failed_count(self) -> int:
        """The number of messages that could not be delivered."""
        return sum(self.counts[outcome] for outcome in FAILED)

    @property
    def _has_reached_any_limit(self) -> bool:
        return self.has_reached_time_limit or self._has_too_many_failures or self.intake.has_read_enough

    @property
    def _has_too_many_failures(self) -> bool:
        return self._limits.may_fail is not None and self.failed_count >= self._limits.may_fail

    @property
    def _is_finished(self) -> bool:
        return not self._has_uncommitted_messages and self._is_done_sending

    @property
    def _has_uncommitted_messages(self) -> bool:
        return bool(self._batches or self.intake.arrived or self.intake.redelivered)

    @property
    def _is_done_sending(self) -> bool:
        return (
            self.has_reached_time_limit
            or self._has_too_many_failures
            or self._monitor.must_stop
            or (not self._ready and (self.source.exhausted or self._has_reached_any_limit))
        )

    # Reading

    def _collect_next_batch(self, room: int) -> list[ReplayMessage]:
        """Return up to `room` messages to send next. The batch is empty if none may be sent yet."""
        if not room or (self.source.one_at_a_time and self._batches):
            return []
        while self._should_read_more(room):
            came = self.source.read()
            if not came:
                break
            is_stopping = self.has_reached_time_limit or self._has_too_many_failures
            for message in came:
                self.intake.add(message, is_stopping=is_stopping)
        waiting = islice(self._ready, room)
        coming = next(split_into_batches(waiting, lambda message: message.source.raw.size, room), [])
        room = self._count_messages_that_fit(coming)
        return [self._ready.popleft() for _ in self._select_sendable_messages(room)]

    def _count_messages_that_fit(self, coming: list[ReplayMessage]) -> int:
        in_flight = [message for batch in self._batches for message in batch.messages]
        if self._space is not None:
            coming = coming[: self._space.count_messages_that_fit(_list_originals(coming), _list_originals(in_flight))]
        return self._undo.count_messages_that_fit(coming, in_flight)

    def _should_read_more(self, room: int) -> bool:
        if self._has_reached_any_limit or self.source.exhausted:
            return False
        if len(self._ready) >= room and not self.source.has_deferred_acks:
            return False
        ready = (message.source for message in self._ready)
        held = chain(ready, self.intake.arrived.values(), self.intake.redelivered)
        return sum(message.raw.size for message in held) < BATCH_BYTES

    def _select_sendable_messages(self, room: int) -> list[ReplayMessage]:
        """Return the waiting messages that may be sent in the next batch. Raises BrokerError."""
        messages: list[ReplayMessage] = []
        for message in islice(self._ready, room):
            if message.is_large and messages:
                break
            if not self.gate.try_add_to_next_batch(message, idle=not messages and not self._batches):
                if self.gate.waits_for:
                    report_stall(self.running, self.gate.waits_for)
                break
            messages.append(message)
            if message.is_large:
                break
        return messages

    def _report_blocked_target(self) -> None:
        reason = self.flight.connection.blocked
        report_stall(self.running, f"The target is blocking publishers: {reason}.")

    def _compute_batch_size(self) -> int:
        if self._is_done_sending:
            return 0
        if self.flight.connection.blocked:
            self._report_blocked_target()
            return 0
        in_flight, waited_for = sum(len(batch.messages) for batch in self._batches), self._throttle.waits_for
        allowed = self._throttle.count_messages_allowed_now(self.counts.total(), in_flight)
        if self._throttle.waits_for != waited_for:
            self._saved()
        size = BATCH_SIZE if self.flight.proved else FIRST_BATCH_SIZE
        room = min(REMOVAL_BATCH_SIZE if self.intake.preparer.deletes else size, allowed)
        if self._limits.may_fail is not None:
            # Never have more messages in flight than may still fail.
            room = min(room, self._limits.may_fail - self.failed_count - in_flight)
        return max(0, room)

    # Writing and sending

    def _can_send_next_batch_early(self, coming: list[ReplayMessage]) -> bool:
        """Return whether the next batch may be sent before the current batch is confirmed."""
        alone = any(batch.messages[0].is_large for batch in self._batches) or not coming or coming[0].is_large
        return self.flight.proved and not alone

    def _wait_for_confirms(self, *, beside: bool) -> None:
        """Wait for the broker to confirm the published batches.

        If `beside` is true, stop waiting once at most one batch is unconfirmed. Raises StopJob or BrokerError.
        """
        end = clock.monotonic() + _CONFIRMED_WITHIN_S
        self.flight.process_confirms()
        while sum(self.flight.is_awaiting_confirms(batch) for batch in self._batches) > beside:
            wait_for_io(self._connections, 0.02)
            self.flight.process_confirms()
            if self.flight.connection.blocked:
                self._report_blocked_target()
                doubt_log.record_batches_blocked_by_alarm(self.running, [batch.number for batch in self._batches])
            self.running.raise_if_stop_requested()
            self.source.renew_lock()
            if clock.monotonic() > end:
                raise build_reply_timeout_error(self.flight.connection.where, _CONFIRMED_WITHIN_S)

    def _commit_progress_and_publish_batch(self, coming: list[ReplayMessage]) -> None:
        """Remove the confirmed messages from the source and publish `coming`, after logging both in one transaction."""
        done = [batch for batch in self._batches if not self.flight.is_awaiting_confirms(batch)]
        arrived = self.intake.arrived
        unconfirmed = [*arrived.values(), *self.intake.redelivered]
        if not done and not coming and not unconfirmed:
            return
        self._monitor.add_targets(coming)
        with self.running.transaction():
            coming = self.source.claim_messages(coming)
            following = Batch(self._number, coming)
            if coming:
                ledger.log_message_batch(
                    self._job_id, following.number, [message.entry for message in coming], following.outcomes
                )
            # Each copy is committed together with its message's final outcome, so a crash can't lose or repeat it.
            following.undo_segments = self._undo.write_copies(following.list_originals(MessageOutcome.DELETED))
            self._undo.write_copies([incoming.raw for incoming in arrived.values()])
            for batch in done:
                self._undo.write_sent_copies(batch)
                self.source.record_outcomes(batch)
                ledger.save_batch_outcomes(self._job_id, batch.number, batch.outcomes)
            if arrived:
                ledger.update_message_outcomes(self._job_id, dict.fromkeys(arrived, MessageOutcome.SENT))
            if copies := list(self._iter_safety_copies(done)):
                self._store_copies(copies)
            if self.intake.redelivered:
                with edit_state(self.running, durable=True) as state:
                    state.has_copied_redeliveries = True
        self._batches = deque(batch for batch in self._batches if batch not in done)
        self.intake.arrived = {}
        self.intake.redelivered = []
        if coming:
            self._batches.append(following)
            self._number += 1
        self.source.remove_messages(unconfirmed)
        for batch in done:
            self._remove_or_keep_source_messages(batch)
        if coming:
            removed = following.outcomes.count(MessageOutcome.DELETED)
            self._throttle.limiter.record_sent(self.flight.publish(following) + removed)
            # Flush now, so that the batch is confirmed while the next one is prepared.
            wait_for_io(self._connections, 0)
        self._saved()

    def _iter_safety_copies(self, done: list[Batch]) -> Iterator[tuple[Delivery, str]]:
        """Yield the messages that are about to be removed, although no confirm shows that their queue has them."""
        for incoming in self.intake.arrived.values():
            yield incoming.raw, safety_copies.FOUND_AT_TARGET
        for incoming in self.intake.redelivered:
            yield incoming.raw, safety_copies.REDELIVERED
        for batch in done:
            for message in batch.messages:
                if message.outcome is MessageOutcome.SENT_BEFORE:
                    yield message.source.raw, safety_copies.REDELIVERED
                elif message.outgoing.destination.safety_note and message.outcome is MessageOutcome.SENT:
                    yield message.source.raw, message.outgoing.destination.safety_note

    def _remove_or_keep_source_messages(self, batch: Batch) -> None:
        self.counts.update([message.outcome for message in batch.messages])
        gone = [message.source for message in batch.messages if message.outcome in GONE]
        if gone:
            self.sent_at = clock.monotonic()
            self._monitor.record_sent([message for message in batch.messages if message.outcome is MessageOutcome.SENT])
            self.source.remove_messages(gone)
        for message in batch.messages:
            if message.outcome not in GONE:
                why = message.entry.note or f"Replay {self._job_id}: {message.outcome.description}"
                self.source.keep_messages((message.source,), why)

    def _finish_pending_batches(self) -> None:
        """Record the remaining confirms and requeue the unsent messages. Raises BrokerError."""
        publishing, end = self.flight.connection, clock.monotonic() + _LINGER_S
        with suppress(BrokerError):
            while self.flight and publishing.error is None and clock.monotonic() < end:
                wait_for_io((publishing,), 0.02)
                self.flight.process_confirms()
        self.flight.stop_waiting_for_confirms()
        if self._batches and not self._batches[-1].published:
            self._discard_unpublished_batch(self._batches.pop())
        if self._has_uncommitted_messages:
            self._commit_progress_and_publish_batch([])
        self.source.keep_messages([message.source for message in self._ready], NOT_SENT)
        self._ready.clear()
        self.source.finish()

    def _discard_unpublished_batch(self, batch: Batch) -> None:
        """Remove a batch from the replay's log because the connection failed before it was published."""
        with self.running.transaction():
            self.source.record_outcomes(batch)
            self._undo.discard_copies(batch.undo_segments)
            ledger.delete_logged_batch(self._job_id, batch.number)
        self.source.keep_messages([message.source for message in batch.messages], NOT_SENT)


def _list_originals(messages: list[ReplayMessage]) -> list[Delivery]:
    return [message.source.raw for message in messages]
