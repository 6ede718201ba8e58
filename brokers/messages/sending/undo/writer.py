"""Writes a job's undo copies, and stops the job before it removes a message that it can't keep."""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Final

from brokers.core import clock
from brokers.jobs.running_job import RunningJob
from brokers.messages.errors import ReplayError, ReplayPausedError
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.state import report_stall
from brokers.messages.models import ArchiveSegment, Reason
from brokers.messages.sending.batch import Batch, ReplayMessage
from brokers.messages.sending.undo.availability import DELETE_WITHOUT_UNDO
from brokers.messages.sending.undo.eviction import UndoSpace
from brokers.messages.store import segments
from brokers.messages.store.space import load_settings
from brokers.messages.store.undo_copies import KEPT_MS
from brokers.rabbitmq.amqp.channel import Delivery

# Other jobs use the same space, and an administrator can change the settings.
_MEASURE_EVERY_S: Final = 1.0
# RabbitMQ reports acks every 5 seconds. A job waits for space until its count has stood still for this long.
WAIT_FOR_ACKS_S: Final = 30.0
_WAITING: Final = "The undo space is full. Older copies can be dropped once RabbitMQ has counted their messages' acks."


class UndoWriter:
    """Keeps the copies of one pass. It does nothing for a job that keeps none.

    `count_acked` returns how many of the job's first sent messages RabbitMQ has counted acks for.
    """

    def __init__(self, running: RunningJob, spec: Spec, count_acked: Callable[[], int] = lambda: 0) -> None:
        self._running = running
        self._job = running.job
        self._spec = spec
        self._count_acked = count_acked
        self._keeps_unanswered = spec.keeps_undo or (spec.may_keep_copies and load_settings().is_undo_enabled)
        self._sent = ledger.count_outcomes(self._job.pk)[MessageOutcome.SENT]
        self._acked = 0
        self._free_bytes = 0
        self._measure_at = 0.0
        self._wait_until: float | None = None

    def count_messages_that_fit(self, coming: Sequence[ReplayMessage], in_flight: Sequence[ReplayMessage]) -> int:
        """Return how many of `coming` may be sent or deleted now. Raises ReplayError if waiting won't help."""
        if not self._keeps_unanswered:
            return len(coming)
        sizes = [self._measure_copy(message) for message in coming]
        # A deletion's copies are written before its batch is in flight.
        unwritten = [message for message in in_flight if message.outcome is not MessageOutcome.DELETED]
        return self.count_copies_that_fit(sizes, sum(map(self._measure_copy, unwritten)))

    def count_copies_that_fit(self, sizes: Sequence[int], reserved: int = 0) -> int:
        """Free up space for copies of these sizes, and return how many fit beside `reserved` bytes.

        Sizes are before compression, because some bodies don't compress. Raises ReplayError if waiting won't help.
        """
        # A job that uses copies only takes them over.
        if not self._keeps_unanswered or self._spec.undo_of is not None or not any(sizes):
            return len(sizes)
        totals = [reserved + total for total in accumulate(sizes)]
        is_short = totals[-1] > self._free_bytes and self._wait_until is None
        if is_short or clock.monotonic() >= self._measure_at:
            self._free_up_space(totals, is_idle=not reserved)
        return bisect_right(totals, self._free_bytes)

    def write_copies(self, messages: Sequence[Delivery]) -> list[int]:
        """Keep copies that are never dropped early, and return their segments' IDs.

        Call this in the transaction that records the messages as removed.
        """
        if not self._spec.keeps_undo:
            return []
        return self._write_segments(messages, clock.now_ms() + KEPT_MS, None)

    def write_sent_copies(self, batch: Batch) -> None:
        """Call this for each batch in order, in the transaction that records its outcomes."""
        sent = [message for message in batch.messages if message.outcome is MessageOutcome.SENT]
        self._sent += len(sent)
        if self._spec.keeps_undo:
            ordinary = [message.source.raw for message in sent if not _is_unanswered(message)]
            self._write_segments(ordinary, clock.now_ms() + KEPT_MS, self._sent)
        if self._keeps_unanswered:
            unanswered = [message.source.raw for message in sent if _is_unanswered(message)]
            self._write_segments(unanswered, None, self._sent)

    def discard_copies(self, segment_ids: Sequence[int]) -> None:
        """Delete the copies of messages that stay in their source after all."""
        segments.delete_segments(ArchiveSegment.objects.filter(pk__in=segment_ids))

    def _write_segments(
        self, messages: Sequence[Delivery], expires_ms: int | None, required_acks: int | None
    ) -> list[int]:
        if not messages:
            return []
        written = segments.write_segments(
            self._job.broker_id or 0,
            self._spec.vhost,
            self._spec.queue,
            Reason.UNDO,
            messages,
            job_id=self._job.pk,
            expires_ms=expires_ms,
            required_acks=required_acks,
        )
        self._free_bytes -= sum(segment.stored_bytes for segment in written)
        return [segment.pk for segment in written]

    def _measure_copy(self, message: ReplayMessage) -> int:
        if message.outcome is MessageOutcome.HELD:
            return 0
        if self._spec.keeps_undo or _is_unanswered(message):
            return message.source.raw.size
        return 0

    def _free_up_space(self, totals: Sequence[int], *, is_idle: bool) -> None:
        """Free up the largest of the ascending `totals` that can be reached."""
        if not load_settings().is_undo_enabled:
            raise self._build_error("an administrator disabled undo.")
        space = UndoSpace()
        if totals[-1] > space.free_bytes:
            space = UndoSpace({self._job.pk: self._update_acked()})
        count = bisect_right(totals, space.measure_obtainable(totals[-1]))
        if count:
            space.evict(totals[count - 1])
            self._stop_waiting()
        elif is_idle:
            self._wait_for_acks(space, totals[0])
        self._free_bytes = space.free_bytes
        self._measure_at = clock.monotonic() + _MEASURE_EVERY_S

    def _update_acked(self) -> int:
        acked = self._count_acked()
        if acked > self._acked and self._wait_until is not None:
            self._wait_until = clock.monotonic() + WAIT_FOR_ACKS_S
        self._acked = acked
        return acked

    def _wait_for_acks(self, space: UndoSpace, wanted: int) -> None:
        if self._wait_until is None:
            self._wait_until = clock.monotonic() + WAIT_FOR_ACKS_S
        can_wait = not self._spec.is_synchronous and clock.monotonic() < self._wait_until
        if not can_wait or space.measure_obtainable_after_acks() < wanted:
            self._stop_waiting()
            raise self._build_error(f"there is no space for more undo copies. {space.describe_shortage(wanted)}")
        report_stall(self._running, _WAITING)

    def _stop_waiting(self) -> None:
        if self._wait_until is not None:
            self._wait_until = None
            report_stall(self._running, "")

    def _build_error(self, reason: str) -> ReplayError:
        spec = self._spec
        if spec.is_synchronous and spec.target is None:
            # Nobody would resume the job, because its request returns.
            return ReplayError(f"Stopped because {reason} {DELETE_WITHOUT_UNDO}")
        detail = (
            f"Paused because {reason} To continue without undo, select “Resume without undo” on the job's page, or "
            f"call POST /replays/{self._job.pk}/disable-undo and then /resume in the API."
        )
        if spec.is_for_consumers and spec.settles is None:
            detail += " With the command, run it again with --no-undo."
        return ReplayPausedError(detail)


def _is_unanswered(message: ReplayMessage) -> bool:
    return bool(message.outgoing.destination.unanswered_queue)
