"""Reads undo copies for the job that puts them back or replays them again."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from brokers.jobs.models import Job
from brokers.messages.batching import split_into_batches
from brokers.messages.identity import hash_message
from brokers.messages.jobs.sources.stored_source import StoredSource, build_delivery
from brokers.messages.ledger import ledger
from brokers.messages.ledger.spec import Spec
from brokers.messages.models import ArchiveSegment, Place
from brokers.messages.sending.batch import ReplayMessage, SourceMessage
from brokers.messages.store import segments
from brokers.messages.store.notes import Doubt
from brokers.messages.store.undo_copies import count_damaged_copies, iter_undo_copies

_BATCH: Final = 200


def iter_source_messages(job_id: int, *, ignores_doubts: bool = False) -> Iterator[SourceMessage]:
    """Yield a job's copies, with the TTLs and duplicate warnings that they had in the archive."""
    doubts: defaultdict[bytes, list[Doubt]] = defaultdict(list)
    ttls_ms: dict[bytes, int] = {}
    for line in ledger.iter_logged_messages(job_id, {ledger.MessageOutcome.DELETED, ledger.MessageOutcome.SENT}):
        if line.entry.ttl_ms is not None:
            ttls_ms[line.entry.digest] = line.entry.ttl_ms
        if not ignores_doubts and (doubt := Doubt(line.entry.doubt)):
            doubts[line.entry.digest].append(doubt)
    for slot, message in iter_undo_copies(job_id):
        digest = hash_message(message)
        doubt = doubts[digest].pop() if doubts.get(digest) else Doubt.NONE
        yield SourceMessage(build_delivery(message), digest, slot=slot, doubt=doubt, ttl_ms=ttls_ms.get(digest))


class UndoSource(StoredSource):
    """Copies need no reservation, because one job at a time uses them, and its ledger lists those that stayed."""

    def __init__(self, job: Job, spec: Spec, skipped: Counter[bytes]) -> None:
        """`skipped` counts the copies to leave, by digest."""
        super().__init__(job, spec)
        self._skipped = skipped

    def iter_batches(self) -> Iterator[list[SourceMessage]]:
        return split_into_batches(self._iter_messages(), lambda message: message.raw.size, _BATCH)

    def count_damaged(self) -> int:
        return count_damaged_copies(self.spec.undo_of or 0)

    def claim(self, messages: Sequence[SourceMessage]) -> list[bool]:
        """Skip the copies that have expired or were erased since they were read."""
        stored = ArchiveSegment.objects.filter(pk__in={message.slot[0] for message in messages})
        ids = set(stored.values_list("pk", flat=True))
        return [message.slot[0] in ids for message in messages]

    def erase(self, messages: Sequence[SourceMessage], place: Place) -> None:
        del place
        segments.erase_positions(message.slot for message in messages)

    def release(self, messages: Sequence[ReplayMessage]) -> None:
        """Do nothing, because nothing was reserved."""

    def _iter_messages(self) -> Iterator[SourceMessage]:
        skipped = self._skipped.copy()
        for message in iter_source_messages(self.spec.undo_of or 0, ignores_doubts=self.spec.settles is not None):
            if skipped[message.digest]:
                skipped[message.digest] -= 1
            else:
                yield message
