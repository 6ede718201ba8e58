"""Moves messages between the archive and the undo copies.

This needs no broker. Each batch is one transaction, so no message is ever in doubt.
"""

from collections.abc import Sequence
from itertools import compress

from django.db.models import F

from brokers.core import clock
from brokers.jobs.running_job import RunningJob
from brokers.messages.content.replay_headers import read_replay_key
from brokers.messages.errors import ArchiveFullError, ReplayError
from brokers.messages.identity import has_message_id
from brokers.messages.jobs.sources.stored_source import StoredSource
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import Entry, MessageOutcome
from brokers.messages.ledger.redeliveries import RedeliveryTracker, load_possibly_sent_messages
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.sending.batch import SourceMessage
from brokers.messages.sending.undo.writer import UndoWriter
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.messages.store.space import require_archive_space
from brokers.messages.store.storage import insert_messages
from brokers.rabbitmq.amqp.properties import get_text_property
from brokers.rabbitmq.libraries.catalog import LIBRARY_BODY
from brokers.rabbitmq.libraries.failures import hash_body_id
from brokers.registry.models import Broker


def move_within_database(running: RunningJob, broker: Broker, source: StoredSource, total: int) -> None:
    """Delete archived messages, or return undo copies to the archive. Raises StopJob or ReplayError."""
    move = _DatabaseMove(running, broker, source, total)
    move.save_counts()
    for batch in source.iter_batches():
        del batch[total - move.count :]
        while batch:
            running.raise_if_stop_requested()
            count = move.undo.count_copies_that_fit([message.raw.size for message in batch])
            if not count:
                clock.sleep(0.1)  # acks may still free up undo space
                continue
            move.commit_batch(batch[:count])
            move.save_counts()
            del batch[:count]


class _DatabaseMove:
    def __init__(self, running: RunningJob, broker: Broker, source: StoredSource, total: int) -> None:
        spec = source.spec
        self.count = ledger.count_outcomes(running.job.pk).total()
        self.undo = UndoWriter(running, spec)
        self._running = running
        self._broker = broker
        self._source = source
        self._spec = spec
        self._total = total
        doubts = load_possibly_sent_messages(broker, spec.vhost, spec.queue, undo_of=spec.undo_of)
        self._doubts = RedeliveryTracker(doubted=doubts)

    def save_counts(self) -> None:
        self._running.save_progress(counts={"total": self._total, "sent": 0, self._spec.count_name: self.count})

    def commit_batch(self, batch: Sequence[SourceMessage]) -> None:
        job_id = self._running.job.pk
        entries = [self._build_entry(message) for message in batch]
        with self._running.transaction():
            is_claimed = self._source.claim(batch)
            claimed = list(compress(batch, is_claimed))
            if not claimed:
                return
            entries = list(compress(entries, is_claimed))
            if self._spec.archives:
                self._archive_messages(claimed, [Doubt(entry.doubt or "") for entry in entries])
            self.undo.write_copies([message.raw for message in claimed])
            self._source.erase(claimed, Place.DISCARDED)
            number = ledger.get_next_batch_number(job_id)
            outcomes = bytes([MessageOutcome.DELETED]) * len(claimed)
            ledger.log_message_batch(job_id, number, entries, outcomes)
            ledger.save_batch_outcomes(job_id, number, outcomes)
        self.count += len(claimed)

    def _archive_messages(self, batch: Sequence[SourceMessage], doubts: Sequence[Doubt]) -> None:
        try:
            require_archive_space()
        except ArchiveFullError as error:
            raise ReplayError(f"The archive is full. The remaining originals are kept. {error.remedy}") from error
        job = self._running.job
        spec = self._spec
        notes = [ArchiveNote(f"Put back from job {spec.undo_of}.", doubt) for doubt in doubts]
        ids = insert_messages(
            self._broker, spec.vhost, spec.queue, [one.raw for one in batch], job.by_whom, notes, is_put_back=True
        )
        ArchivedMessage.objects.filter(pk__in=ids).update(acknowledged=True, job=job)
        # As in RabbitMQ, the TTL starts again. Otherwise, a message could expire as soon as it is back.
        for ttl_ms in {one.ttl_ms for one in batch if one.ttl_ms is not None}:
            expiring = [pk for pk, one in zip(ids, batch, strict=True) if one.ttl_ms == ttl_ms]
            ArchivedMessage.objects.filter(pk__in=expiring).update(expires_ms=F("archived_ms") + ttl_ms)

    def _build_entry(self, message: SourceMessage) -> Entry:
        raw = message.raw
        entry = Entry(message.digest, b"", b"", len(raw.body), raw.redelivered, None, ttl_ms=message.ttl_ms)
        is_in_doubt = self._doubts.classify(raw, message.digest).outcome is not None
        doubt = message.doubt or (Doubt.SENT if is_in_doubt else Doubt.NONE)
        entry.key = read_replay_key(raw.properties)
        entry.body_id = hash_body_id(raw.body) if LIBRARY_BODY.match(raw.body) else b""
        entry.doubt = doubt.value
        entry.note = str(doubt.label)
        if has_message_id(raw):
            entry.message_id = get_text_property(raw.properties, "message_id") or b""
        return entry
