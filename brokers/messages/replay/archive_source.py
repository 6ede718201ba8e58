"""Reads archived messages for a replay."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from brokers.jobs.running_job import RunningJob
from brokers.messages import archive_storage
from brokers.messages.archive.contents import erase_messages, read_content
from brokers.messages.archive_notes import Doubt, get_duplicate_warning, read_doubt
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.replay.batch import Batch, ReplayMessage, SourceMessage
from brokers.messages.replay.ledger import MessageOutcome
from brokers.rabbitmq.amqp.channel import Delivery

_BATCH = 400
_MAX_DIGESTS = 10_000
_PLACES = {
    MessageOutcome.SENT: Place.REPLAYED,
    MessageOutcome.DELETED: Place.DISCARDED,
    MessageOutcome.SENT_BEFORE: Place.REPLAYED,
}
IN_DOUBT = "A replay was interrupted and may have sent this message."


def return_unconfirmed_messages_to_archive(job_id: int) -> None:
    """Return messages to the archive if a replay was interrupted before the broker confirmed them.

    Each message gets a note that it may already have been sent.
    """
    ArchivedMessage.objects.filter(job_id=job_id, place=Place.LEAVING).update(place=Place.HERE, note=IN_DOUBT)


class ArchiveSource:
    """Supplies a replay with the messages that were archived from a queue, oldest first.

    Rows with an ID greater than `newest` are left out. If a few `digests` are given, only those rows are loaded.
    """

    one_at_a_time = has_deferred_acks = False

    def __init__(
        self,
        running: RunningJob,
        vhost: str,
        queue: str,
        newest: int | None,
        *,
        settles: bool,
        digests: Collection[bytes] = (),
    ) -> None:
        self.exhausted = False
        self._job = running.job
        here = ArchivedMessage.objects.filter(broker=running.job.broker, vhost=vhost, queue=queue, place=Place.HERE)
        # Don't retry messages that this replay has already failed to send.
        here = here.exclude(job_id=running.job.pk).order_by("pk")
        # A replay started by Warren 0.1.0 may have no upper bound.
        self._here = here if newest is None else here.filter(pk__lte=newest)
        if 0 < len(digests) <= _MAX_DIGESTS:
            self._here = self._here.filter(digest__in=digests)
        self._last = 0
        # A user has already decided what to do with these messages.
        self._settles = settles

    def renew_lock(self) -> None:
        """Do nothing. A replay reserves archived messages individually, so there is no lock to renew."""

    def read(self) -> Sequence[SourceMessage]:
        """Return the next batch of messages."""
        rows = archive_storage.load_message_batch(self._here.filter(pk__gt=self._last), _BATCH)
        self.exhausted = not rows
        if rows:
            self._last = rows[-1].pk
        return [
            SourceMessage(row_to_delivery(row), bytes(row.digest), row=row, doubt=self._get_duplicate_warning(row))
            for row in rows
        ]

    def claim_messages(self, messages: list[ReplayMessage]) -> list[ReplayMessage]:
        """Reserve messages for this replay and return them, skipping any that are already reserved."""
        rows = [message.source.row for message in messages if message.source.row is not None]
        ours = archive_storage.claim_messages_for_sending(rows, self._job)
        return [message for message in messages if message.source.row is not None and message.source.row.pk in ours]

    def record_outcomes(self, batch: Batch) -> None:
        """Save the outcome of each message in a batch.

        If a message was replayed or discarded, its body is deleted from the archive.
        """
        groups: defaultdict[tuple[Place, str, Doubt], list[int]] = defaultdict(list)
        unpublished = []
        for message in batch.messages:
            row = message.source.row
            if row is None:
                continue
            if message.outcome is MessageOutcome.INTENT:
                unpublished.append(row.pk)
                continue
            place = _PLACES.get(message.outcome, Place.HERE)
            note = message.entry.note or message.outcome.description if place is Place.HERE else ""
            groups[place, note, Doubt.NONE if self._settles else read_doubt(row.doubt, row.note)].append(row.pk)
        for (place, note, doubt), ids in groups.items():
            rows = ArchivedMessage.objects.filter(pk__in=ids)
            if place is Place.HERE:
                rows.update(place=place, job=self._job, note=note, doubt=doubt)
            else:
                erase_messages(rows, place, self._job.by_whom, job=self._job, doubt=doubt)
        # Without a job, these messages can be sent later.
        ArchivedMessage.objects.filter(pk__in=unpublished).update(place=Place.HERE, job=None)

    def remove_messages(self, messages: Sequence[SourceMessage]) -> None:
        """Do nothing, because `record_outcomes` already removes the messages from the archive."""

    def keep_messages(self, messages: Sequence[SourceMessage], why: str) -> None:
        """Do nothing. The messages stay in the archive."""

    def get_stable_digest(self, message: SourceMessage) -> bytes:
        """Return empty bytes, because only messages read from a queue need this digest."""
        del message
        return b""

    def read_one_more(self) -> None:
        """Do nothing, because the archive is read to its end."""

    def stop(self) -> None:
        """Stop reading messages."""
        self.exhausted = True

    def finish(self) -> None:
        """Do nothing. Archived messages don't need to be requeued."""

    def _get_duplicate_warning(self, row: ArchivedMessage) -> str:
        return "" if self._settles else get_duplicate_warning(row)


def row_to_delivery(row: ArchivedMessage) -> Delivery:
    """Rebuild the original delivery from an archived message."""
    content = read_content(row)
    return Delivery(0, row.redelivered, content.exchange, content.routing_key, content.properties, content.body)
