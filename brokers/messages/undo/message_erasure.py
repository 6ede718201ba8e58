"""Finds and erases everything that Warren has stored of one message, through all its attempts in a vhost."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

import numpy as np
from django.db import transaction
from django.db.models import Max, Q, QuerySet

from brokers.core import clock
from brokers.jobs.models import LIVE, Job
from brokers.messages.archive import segments
from brokers.messages.archive.contents import ERASED, erase_messages, load_contents
from brokers.messages.errors import ReplayError
from brokers.messages.identity import hash_message
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, Place, ReplayEdit, Scan
from brokers.messages.replay import ledger
from brokers.messages.replay.spec import REPLAY
from brokers.messages.safety_copies import get_safety_copies
from brokers.messages.scans.erasure import erase_from_scans
from brokers.messages.scans.index import load_index
from brokers.messages.scans.segments import iter_messages
from brokers.messages.scans.stories import Matches, Stories
from brokers.messages.undo.attempts import iter_scanned_failures, load_failure_ids, read_replay_key
from brokers.messages.undo.copies import KEPT_MS, count_damaged_copies, iter_undo_copies
from brokers.rabbitmq.libraries.failures import hash_body_id


class MessageCopies:
    """`scans` are all of the vhost's. Raises MessagesError if the copies can't be erased now."""

    def __init__(self, broker_id: int, vhost: str, queue: str, digest: bytes, scans: Sequence[Scan]) -> None:
        self._broker_id = broker_id
        self._vhost = vhost
        self._scans = scans
        self._digests = {digest}
        # Replay keys, and the IDs that stand in for them if a library drops headers.
        self._keys: set[bytes] = set()
        self._replays = Job.objects.filter(kind=REPLAY, broker=broker_id, params__vhost=vhost)
        self._last_job_id = Job.objects.aggregate(last=Max("pk", default=0))["last"]
        self._jobs: set[Job] = set()
        self._link_attempts(queue)
        self._queues = self._list_idle_queues()
        # The segment ID and slot of each undo copy.
        self.undo_copies = {job: slots for job in self._jobs if (slots := self._find_undo_copies(job))}
        self.edits = ReplayEdit.objects.filter(job__in=self._jobs)
        stored = self._get_rows().filter(place__in=WITH_CONTENT).values_list("pk", flat=True)
        self.archived = ArchivedMessage.objects.filter(pk__in=list(stored))
        if len(load_contents(self.archived.all(), skips_damaged=True)) < len(stored):
            raise ReplayError("A copy of this message is damaged. Delete the damaged messages under Problems first.")

    def erase(self, by_whom: str) -> None:
        """Call this outside a transaction. The scans come last, so that a search still finds an unfinished erasure."""
        for job, slots in self.undo_copies.items():
            _erase_undo_copies(job.pk, slots)
        self.edits.delete()
        erase_messages(self.archived, Place.DISCARDED, by_whom, only_from=[Place.HERE, Place.COPY], job=None)
        self._get_rows().exclude(place__in=WITH_CONTENT).update(note=ERASED)
        if self._replays.filter(pk__gt=self._last_job_id, params__queue__in=self._queues).exists():
            raise ReplayError("A job started meanwhile, and may have a copy. Erase the message again when it ends.")
        for queue in self._queues:
            erase_from_scans(self._broker_id, self._vhost, queue, self._digests)

    def _get_rows(self) -> QuerySet[ArchivedMessage]:
        is_copy = Q(digest__in=self._digests) | Q(rescue_digest__in=self._digests)
        return ArchivedMessage.objects.filter(is_copy, broker=self._broker_id, vhost=self._vhost)

    def _link_attempts(self, queue: str) -> None:
        # The next hourly cleanup deletes the undo copies that have just expired.
        is_recent = ~Q(ended_ms__lt=clock.now_ms() - KEPT_MS - clock.DAY_MS)
        has_copies = Q(pk__in=get_safety_copies().values("job")) | Q(pk__in=ReplayEdit.objects.values("job"))
        jobs = list(self._replays.filter(is_recent | has_copies))
        failure_ids = {job: load_failure_ids(job.pk) for job in jobs if job.params["queue"] == queue}
        self._add_story(queue)
        known = 0
        while known < len(self._digests) + len(self._keys):
            known = len(self._digests) + len(self._keys)
            for job in jobs:
                self._add_ledger(job, failure_ids.get(job, set()))
            for message in iter_scanned_failures(self._scans, {job.params.get("token") for job in self._jobs}):
                if read_replay_key(message.raw.properties) in self._keys:
                    self._digests.add(bytes.fromhex(message.digest))

    def _add_story(self, queue: str) -> None:
        """Start with the steps that the search result shows."""
        matches = [self._match(scan) for scan in self._scans if scan.queue == queue]
        if not any(one.mask.any() for one in matches):
            raise ReplayError("No scan has this message. Search for it again.")
        stories = Stories(matches)
        for step in (step for number in range(len(stories.failed_s)) for step in stories.get_steps(number)):
            self._digests.add(bytes.fromhex(step.digest))
            raw = next(iter_messages(step.scan, step.index, [step.row])).raw
            self._keys |= {read_replay_key(raw.properties), hash_body_id(raw.body)} - {b""}

    def _add_ledger(self, job: Job, failure_ids: set[bytes]) -> None:
        for line in ledger.iter_logged_messages(job.pk):
            entry = line.entry
            has_returned = entry.body_id in failure_ids and entry.body_id in self._keys
            if entry.digest in self._digests or entry.key in self._keys or has_returned:
                self._jobs.add(job)
                self._digests.add(entry.digest)
                self._keys |= {entry.key, entry.body_id} - {b""}

    def _match(self, scan: Scan) -> Matches:
        index = load_index(scan)
        return Matches(scan, index, np.array([one in self._digests for one in index.records["digest"].tolist()], bool))

    def _list_idle_queues(self) -> set[str]:
        """Return the queues that the message has been in. Raises ReplayError if it is still queued, or in use."""
        queues = {job.params["queue"] for job in self._jobs}
        for one in map(self._match, self._scans):
            if not one.scan.is_archive and (one.mask & one.index.remaining_mask).any():
                raise ReplayError(f"The message is still in {one.scan.queue}. Delete it there, and then erase it.")
            if one.mask.any():
                queues.add(one.scan.queue)
        if job := self._replays.filter(state__in=LIVE, params__queue__in=queues).first():
            raise ReplayError(f"Job {job.pk} may be using this message. Wait for it to end, or cancel it first.")
        return queues

    def _find_undo_copies(self, job: Job) -> list[tuple[int, int]]:
        slots = [slot for slot, message in iter_undo_copies(job.pk) if hash_message(message) in self._digests]
        if not slots and count_damaged_copies(job.pk):
            raise ReplayError(f"Some undo copies of job {job.pk} are damaged. Delete those under Problems first.")
        return slots


@transaction.atomic
def _erase_undo_copies(job_id: int, copies: list[tuple[int, int]]) -> None:
    job = Job.objects.select_for_update().get(pk=job_id)
    slots: defaultdict[int, list[int]] = defaultdict(list)
    for segment_id, slot in copies:
        slots[segment_id].append(slot)
    for segment_id, erased in slots.items():
        segments.erase_slots(segment_id, erased)
    # This tells a restore that the backup's copies are outdated.
    job.counts["erased"] = job.counts.get("erased", 0) + len(copies)
    job.save(update_fields=["counts"])
