"""Writes a job's undo copies, and stops the job before it removes a message that it can't keep."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.archive import segments, space
from brokers.messages.errors import ReplayError
from brokers.messages.models import ArchiveSegment
from brokers.messages.replay.spec import Spec
from brokers.messages.undo.copies import KEPT_MS
from brokers.rabbitmq.amqp.channel import Delivery

# Other jobs use the same space, and an administrator can change the settings.
_MEASURE_EVERY_S: Final = 1.0


class UndoUnavailableError(ReplayError):
    """The job promised undo, and can't keep its next message."""


class UndoWriter:
    """A `SpaceLimit` for one pass. It does nothing for a job that keeps no copies."""

    def __init__(self, job: Job, spec: Spec) -> None:
        self._job = job
        self._spec = spec
        self._free_bytes = 0
        self._measure_at = 0.0

    def count_messages_that_fit(self, coming: Sequence[Delivery], in_flight: Sequence[Delivery]) -> int:
        # Replaying copies again only moves them to this job.
        if not self._spec.keeps_undo or self._spec.undo_of is not None or not coming:
            return len(coming)
        reserved = sum(message.size for message in in_flight)
        totals = list(accumulate(message.size for message in coming))
        if clock.monotonic() >= self._measure_at or reserved + totals[-1] > self._free_bytes:
            self._measure_free_space()
        count = bisect_right(totals, self._free_bytes - reserved)
        if not count and not in_flight:
            raise UndoUnavailableError(
                "Paused because there is no space to keep more originals. Free up space, or resume without undo."
            )
        return count

    def write_copies(self, messages: Sequence[Delivery]) -> list[int]:
        """Call this in the transaction that records the messages as removed. Return the new segments' IDs."""
        spec = self._spec
        if not spec.keeps_undo or not messages:
            return []
        expires_ms = clock.now_ms() + KEPT_MS
        written = segments.write_segments(
            self._job.broker_id or 0, spec.vhost, spec.queue, messages, job_id=self._job.pk, expires_ms=expires_ms
        )
        self._free_bytes -= sum(segment.stored_bytes for segment in written)
        return [segment.pk for segment in written]

    def discard_copies(self, segment_ids: Sequence[int]) -> None:
        """Delete the copies of messages that stay in their source after all."""
        segments.delete_segments(ArchiveSegment.objects.filter(pk__in=segment_ids))

    def _measure_free_space(self) -> None:
        if not space.load_settings().is_undo_enabled:
            raise UndoUnavailableError("Paused because an administrator disabled undo. You can resume without undo.")
        self._free_bytes = space.measure_undo_space().free_bytes
        self._measure_at = clock.monotonic() + _MEASURE_EVERY_S
