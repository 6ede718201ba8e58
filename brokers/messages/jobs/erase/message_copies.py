"""Finds and erases everything that Warren has stored of one message, through all its attempts in a vhost."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence

import numpy as np
from django.db import transaction
from django.db.models import Max, Q, QuerySet

from brokers.core import clock
from brokers.jobs.models import LIVE, Job
from brokers.messages.content.replay_headers import read_replay_key
from brokers.messages.errors import ReplayError
from brokers.messages.identity import hash_message, hash_original_body
from brokers.messages.index.actions import find_queue_deletion_ms
from brokers.messages.index.attempts import iter_scanned_failures, load_failure_ids
from brokers.messages.index.erasure import erase_from_scans
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.stories import Matches, Stories
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import get_edit_segments
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, Place, Reason, Scan
from brokers.messages.store import segments
from brokers.messages.store.contents import ERASED, erase_messages, load_contents, read_content
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.messages.store.undo_copies import (
    KEPT_MS,
    count_damaged_copies,
    get_ids_of_jobs_with_copies,
    iter_undo_copies,
)
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.libraries.failures import hash_body_id


class _Attempts:
    """Follows a message through the replays' records, to the digests that may be its other attempts."""

    def __init__(self, replays: QuerySet[Job], scans: Sequence[Scan], queue: str, digest: bytes) -> None:
        self.digests = {digest}
        # The digests that are known to have the message's body.
        self.equal = {digest}
        self.digests_by_job: defaultdict[Job, set[bytes]] = defaultdict(set)
        # The body that a replay sent in place of a stored one, by digest.
        self.sent_bodies: set[tuple[bytes, bytes]] = set()
        # Replay keys, and the IDs that stand in for them if a library drops headers.
        self._keys: set[bytes] = set()
        self._add_story([_match(scan, {digest}) for scan in scans if scan.queue == queue], digest)
        # A job whose copies were used can still link two attempts.
        is_recent = ~Q(ended_ms__lt=clock.now_ms() - KEPT_MS - clock.DAY_MS)
        has_copies = Q(pk__in=get_safety_copies().values("job")) | Q(
            pk__in=segments.get_segments(Reason.EDIT).values("job_id")
        )
        has_copies |= Q(pk__in=get_ids_of_jobs_with_copies())
        jobs = list(replays.filter(is_recent | has_copies))
        failure_ids = {job: load_failure_ids(job.pk) for job in jobs if job.params["queue"] == queue}
        known = 0
        while known < len(self.digests) + len(self._keys):
            known = len(self.digests) + len(self._keys)
            for job in jobs:
                self._add_ledger(job, failure_ids.get(job, set()))
            for message in iter_scanned_failures(scans, {job.params.get("token") for job in self.digests_by_job}):
                if read_replay_key(message.raw.properties) in self._keys:
                    self.digests.add(bytes.fromhex(message.digest))

    def _add_story(self, matches: Sequence[Matches], digest: bytes) -> None:
        """Start with the search result's steps. Across a replay, a search can pair a message with its twin."""
        if not any(one.mask.any() for one in matches):
            raise ReplayError("Warren has no copy of this message. Search for it again.")
        stories = Stories(matches)
        for number in range(len(stories.failed_s)):
            steps = stories.get_steps(number)
            self.equal.update(bytes.fromhex(step.digest) for step in steps)
            for step in steps:
                if step.job and step.own_reason is Reason.EDIT:
                    # An edit is an attempt of the message that it replaces.
                    self.equal.update(originals := list(map(bytes.fromhex, step.job.spec.select.digests)))
                    self.digests.update(originals)
            tokens = {step.replay_token for step in steps if step.digest == digest.hex()}
            for step in steps:
                if step.replay_token in tokens:
                    self.digests.add(bytes.fromhex(step.digest))
                    raw = next(iter_messages(step.scan, step.index, [step.row])).raw
                    self._keys |= {read_replay_key(raw.properties), hash_body_id(raw.body)} - {b""}

    def _add_ledger(self, job: Job, failure_ids: set[bytes]) -> None:
        for line in ledger.iter_logged_messages(job.pk):
            entry = line.entry
            has_returned = entry.body_id in failure_ids and entry.body_id in self._keys
            if entry.digest in self.digests or entry.key in self._keys or has_returned:
                self.digests_by_job[job].add(entry.digest)
                self.digests.add(entry.digest)
                self._keys |= {entry.key, entry.body_id} - {b""}
                if entry.sent_body:
                    self.sent_bodies.add((entry.digest, entry.sent_body))

    def exclude_other_messages(self, stored: Iterable[tuple[bytes, RawMessage]]) -> set[bytes]:
        """Return the digests without those whose body shows that they only share the replay key."""
        bodies = {digest: hash_original_body(raw.properties, raw.body) for digest, raw in stored}
        edits = [{bodies[digest], sent} for digest, sent in self.sent_bodies if digest in bodies]
        own = {bodies[digest] for digest in self.equal & bodies.keys()}
        while added := set().union(*(pair for pair in edits if pair & own)) - own:
            own |= added
        return self.digests - {digest for digest, body in bodies.items() if body not in own}


def _match(scan: Scan, digests: set[bytes]) -> Matches:
    index = load_index(scan)
    return Matches(scan, index, index.build_mask_for_twins(digests))


class MessageCopies:
    """`scans` are all of the vhost's. Raises MessagesError if the copies can't be erased now."""

    def __init__(self, broker_id: int, vhost: str, queue: str, digest: bytes, scans: Sequence[Scan]) -> None:
        self._broker_id = broker_id
        self._vhost = vhost
        self._scans = scans
        self._replays = Job.objects.filter(kind=REPLAY, broker=broker_id, params__vhost=vhost)
        self._last_job_id = Job.objects.aggregate(last=Max("pk", default=0))["last"]
        attempts = _Attempts(self._replays, scans, queue, digest)
        self._digests = attempts.exclude_other_messages(self._iter_stored(attempts))
        self._jobs = {job for job, digests in attempts.digests_by_job.items() if digests & self._digests}
        self._queues = self._list_idle_queues()
        # The segment ID and slot of each undo copy.
        self.undo_copies = {job: slots for job in self._jobs if (slots := self._find_undo_copies(job))}
        # A peek keeps a message after it has left its queue.
        peeks = (_match(scan, self._digests) for scan in scans if scan.is_peek)
        self.peeked_counts = {one.scan.queue: int((one.mask & one.index.unerased_mask).sum()) for one in peeks}
        self.edits = get_edit_segments([job.pk for job in self._jobs])
        stored = self._get_rows(self._digests).filter(place__in=WITH_CONTENT).values_list("pk", flat=True)
        # The store has the only copy of these, and they are still waiting for a replay.
        self.archived = ArchivedMessage.objects.filter(pk__in=list(stored))
        if len(load_contents(self.archived.all(), skips_damaged=True)) < len(stored):
            raise ReplayError("A copy of this message is damaged. Delete the damaged messages under Problems first.")

    def erase(self, by_whom: str, last_copies: Collection[int]) -> None:
        """Erase the copies, but of the `archived` ones only those with these IDs. Call this outside a transaction.

        The scans come last, so that a search still finds an unfinished erasure.
        """
        for job in self._jobs:
            ledger.erase_ids_and_keys(job.pk, self._digests)
            if job in self.undo_copies or job.params.get("is_edited"):
                _erase_undo_copies(job.pk, self.undo_copies.get(job, []))
        segments.delete_segments(self.edits)
        confirmed = self.archived.filter(pk__in=last_copies)
        erase_messages(confirmed, Place.DISCARDED, by_whom, only_from=[Place.HERE, Place.COPY], job=None)
        self._get_rows(self._digests).exclude(place__in=WITH_CONTENT).update(note=ERASED)
        if self._replays.filter(pk__gt=self._last_job_id, params__queue__in=self._queues).exists():
            raise ReplayError("A job started meanwhile, and may have a copy. Erase the message again when it ends.")
        for queue in self._queues:
            erase_from_scans(self._broker_id, self._vhost, queue, self._digests)

    def _get_rows(self, digests: set[bytes]) -> QuerySet[ArchivedMessage]:
        is_copy = Q(digest__in=digests) | Q(rescue_digest__in=digests)
        return ArchivedMessage.objects.filter(is_copy, broker=self._broker_id, vhost=self._vhost)

    def _iter_stored(self, attempts: _Attempts) -> Iterator[tuple[bytes, RawMessage]]:
        """Yield each stored message that may be an attempt, with its digest."""
        for job in attempts.digests_by_job:
            copies = ((hash_message(message), message) for _, message in iter_undo_copies(job.pk))
            yield from (copy for copy in copies if copy[0] in attempts.digests)
        rows = self._get_rows(attempts.digests).filter(place__in=WITH_CONTENT)
        for row in load_contents(rows, skips_damaged=True):
            for digest in {bytes(row.digest), bytes(row.rescue_digest or b"")} & attempts.digests:
                yield digest, read_content(row)
        for scan in self._scans:
            found = _match(scan, attempts.digests)
            scanned = iter_messages(scan, found.index, np.flatnonzero(found.mask).tolist())
            yield from ((bytes.fromhex(one.digest), one.raw) for one in scanned if one.has_content)

    def _list_idle_queues(self) -> set[str]:
        """Return the queues that the message has been in. Raises ReplayError if it is still queued, or in use."""
        queues = {job.params["queue"] for job in self._jobs}
        for one in (_match(scan, self._digests) for scan in self._scans):
            # A job can have put the message back since its queue was deleted.
            is_later = one.index.records["stored_ms"] > (find_queue_deletion_ms(one.scan) or 0)
            if one.scan.is_peek and (one.mask & one.index.remaining_mask & is_later).any():
                raise ReplayError(
                    f"This message or an identical one is still in {one.scan.queue}. Delete it there, and then erase "
                    "it. If it has left that queue, peek again."
                )
            if one.mask.any():
                queues.add(one.scan.queue)
        if job := self._replays.filter(state__in=LIVE, params__queue__in=queues).first():
            raise ReplayError(f"Job {job.pk} may be using this message. Wait for it to end, or cancel it first.")
        return queues

    def _find_undo_copies(self, job: Job) -> list[tuple[int, int]]:
        slots = [slot for slot, message in iter_undo_copies(job.pk) if hash_message(message) in self._digests]
        if not slots and count_damaged_copies(job.pk):
            raise ReplayError(f"Some originals of job {job.pk} are damaged. Delete those under Problems first.")
        return slots


@transaction.atomic
def _erase_undo_copies(job_id: int, copies: list[tuple[int, int]]) -> None:
    job = Job.objects.select_for_update().get(pk=job_id)
    segments.erase_positions(copies)
    # This tells a restore that the backup's copies and edit are outdated.
    job.counts["erased"] = job.counts.get("erased", 0) + len(copies)
    job.save(update_fields=["counts"])
