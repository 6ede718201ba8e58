"""Reads archived messages for a replay."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from django.db.models import F, QuerySet

from brokers.core.large_tables import match_ids
from brokers.jobs.models import LIVE, Job
from brokers.messages.jobs.sources.stored_source import StoredSource, build_delivery
from brokers.messages.ledger.attachment import Attachment
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import REPLAY, Spec, parse_replay_spec
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.sending.batch import ReplayMessage, SourceMessage
from brokers.messages.store import segments, storage
from brokers.messages.store.contents import erase_batch, load_contents, read_content
from brokers.messages.store.notes import Doubt
from brokers.rabbitmq.amqp.raw_message import RawMessage

_BATCH = 500
IN_DOUBT = "A replay was interrupted and may have sent this message."


def return_unconfirmed_messages_to_archive(job_id: int) -> None:
    """After an interruption, release these messages with a note that they may already have been sent."""
    ArchivedMessage.objects.filter(job_id=job_id, place=Place.LEAVING).update(place=Place.HERE, note=IN_DOUBT)


class ArchiveSource(StoredSource):
    """Supplies a job with the archived `rows`, or with those among them that its attachment selects by digest or ID."""

    def __init__(self, job: Job, spec: Spec, rows: QuerySet[ArchivedMessage], attachment: Attachment) -> None:
        super().__init__(job, spec)
        self._queue = (job.broker_id or 0, spec.vhost, spec.queue)
        # Don't retry messages that this job has already failed to send.
        self._rows = rows.exclude(job_id=job.pk)
        self._digests = {*attachment.digests, *map(bytes.fromhex, spec.select.digests)}
        self._ids = set(attachment.archive_ids)
        # The user has decided about these messages, or they go to no consumer.
        self._ignores_doubts = spec.settles is not None or spec.is_put_back
        self._damaged: set[int] = set()
        live = Job.objects.filter(kind=REPLAY, source=job.source, state__in=LIVE).values_list("pk", "params")
        self._live_job_ids = {pk for pk, params in live if not parse_replay_spec(params).is_put_back}

    def iter_batches(self) -> Iterator[list[SourceMessage]]:
        for ids in storage.split_ids_into_batches(sorted(self._iter_selected_sizes()), _BATCH):
            yield list(self._load_messages(ids))

    def count_damaged(self) -> int:
        return len(self._damaged)

    def claim(self, messages: Sequence[SourceMessage]) -> list[bool]:
        segments.lock_keys(*self._queue)
        last_jobs = _get_rows([message.archive_id for message in messages]).values_list("pk", "job")
        ids = [pk for pk, job_id in last_jobs if not self._is_concurrent_job(job_id)]
        ours = storage.claim_messages_for_sending(ids, self.job)
        return [message.archive_id in ours for message in messages]

    def erase(self, messages: Sequence[SourceMessage], place: Place) -> None:
        claimed = dict.fromkeys([message.archive_id for message in messages], Place.LEAVING)
        erase_batch(self._queue, claimed, place, self.job.by_whom)

    def release(self, messages: Sequence[ReplayMessage]) -> None:
        if messages:
            segments.lock_keys(self.job.broker_id or 0, self.spec.vhost, self.spec.queue)
        unsent = [message.source.archive_id for message in messages if message.outcome is MessageOutcome.INTENT]
        if unsent:
            _get_rows(unsent).update(place=Place.HERE, job=None)
        notes = {
            message.source.archive_id: message.entry.note or message.outcome.description
            for message in messages
            if message.outcome is not MessageOutcome.INTENT
        }
        if notes:
            self._release_with_notes(notes)

    def _is_concurrent_job(self, job_id: int | None) -> bool:
        """Return whether to leave a message to the job that last tried to send it.

        That job may have come to doubt the message since this pass read the ledgers. It also relies on the row's `job`
        in order not to send the message again.
        """
        if job_id is None or self.job.share_key is None:
            return False
        return job_id > self.job.pk or job_id in self._live_job_ids

    def _release_with_notes(self, notes: dict[int, str]) -> None:
        groups: defaultdict[tuple[Doubt, str], list[int]] = defaultdict(list)
        for pk, code in _get_rows(list(notes)).values_list("pk", "doubt"):
            doubt = Doubt.NONE if self.spec.settles else Doubt(code)
            groups[doubt, notes[pk]].append(pk)
        for (doubt, note), ids in groups.items():
            _get_rows(ids).update(place=Place.HERE, doubt=doubt, note=note)

    def _iter_selected_sizes(self) -> Iterator[tuple[int, int]]:
        rows = self._rows.order_by().values_list("pk", storage.CONTENT_SIZE, "digest", "job")
        for pk, size, digest, job_id in rows.iterator():
            if (self.spec.has_archive_ids and pk not in self._ids) or self._is_concurrent_job(job_id):
                continue
            if not self._digests or bytes(digest) in self._digests:
                yield pk, size

    def _load_messages(self, ids: list[int]) -> Iterator[SourceMessage]:
        """Model instances would take longer to build than their messages take to send."""
        columns = ("pk", "segment", "slot", "redelivered", "digest", "doubt")
        rows = sorted(_get_rows(ids).values_list(*columns, F("expires_ms") - F("archived_ms")))
        contents = self._load_contents([row[:3] for row in rows])
        for pk, _, _, redelivered, digest, code, ttl_ms in rows:
            if (content := contents.get(pk)) is None:
                continue
            doubt = Doubt(code) if code and not self._ignores_doubts else Doubt.NONE
            delivery = build_delivery(content, redelivered=redelivered)
            yield SourceMessage(delivery, bytes(digest), archive_id=pk, doubt=doubt, ttl_ms=ttl_ms)

    def _load_contents(self, positions: list[tuple[int, int | None, int]]) -> dict[int, RawMessage | None]:
        """Return the contents by ID. `positions` has each message's ID, segment and slot."""
        by_segment: defaultdict[int | None, list[tuple[int, int]]] = defaultdict(list)
        for pk, segment_id, slot in positions:
            by_segment[segment_id].append((pk, slot))
        contents: dict[int, RawMessage | None] = {}
        for segment_id, members in by_segment.items():
            slots = segments.read_intact_segment(segment_id) if segment_id else {}
            if slots is None:
                self._damaged.update(pk for pk, _ in members)
            else:
                contents |= {pk: slots.get(slot) for pk, slot in members}
        if elsewhere := [pk for pk, content in contents.items() if content is None]:
            contents |= {row.pk: read_content(row) for row in load_contents(_get_rows(elsewhere))}
        return contents


def _get_rows(ids: Sequence[int]) -> QuerySet[ArchivedMessage]:
    return ArchivedMessage.objects.filter(match_ids(ids))
