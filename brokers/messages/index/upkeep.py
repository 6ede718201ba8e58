"""Keeps scans up to date.

A periodic task applies every change within seconds. A request applies small changes itself, so that users see the
result of their own actions at once.
"""

import threading
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from django.db.models import F, Q, QuerySet

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.jobs.periodic.parts import run_part
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.index import store
from brokers.messages.index.actions import apply_actions, reflects_actions
from brokers.messages.index.changes import get_queue_scans, mark_changed, request_update
from brokers.messages.index.copies import count_copies_by_queue
from brokers.messages.index.extract import get_analysis_version
from brokers.messages.index.mirror import run_mirror_step
from brokers.messages.index.signals import archive_scanned
from brokers.messages.index.update import Update
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY
from brokers.messages.models import NEVER_MS, ArchivedMessage, Scan, ScanChunk, ScanKind
from brokers.messages.store.space import count_messages_by_queue
from brokers.registry.models import Broker

# The most messages that a request analyzes.
_SMALL: Final = 2000
_STEPS_PER_REQUEST: Final = 3
# The task then ends, so that its results are stored and its worker can shut down.
_TASK_S: Final = 5
# How far an archive's scan may fall behind a running replay. Requests still apply the changes at once.
_POSTPONED_MS: Final = 30_000
# Concurrent requests would all derive the same revision, and only one could commit it.
_applying_actions = threading.Lock()


class ScanOutdatedError(store.ScanUnavailableError):
    """The masking rules or schemas have changed, so the scan must be reanalyzed before it is shown."""

    def __init__(self) -> None:
        super().__init__(
            "Warren is updating these groups after an upgrade or a change to the message settings. Try again shortly."
        )


class Archive(NamedTuple):
    """A queue that has archived messages, or copies."""

    broker_id: int
    vhost: str
    queue: str
    size: int
    kind: ScanKind = ScanKind.ARCHIVE


def list_archives(
    broker_id: int | None = None, vhost: str = "", queue: str = "", kind: ScanKind = ScanKind.ARCHIVE
) -> list[Archive]:
    broker_ids = [broker_id] if broker_id else list(Broker.objects.order_by("pk").values_list("pk", flat=True))
    found = (Archive(pk, *place, size, kind) for pk in broker_ids for place, size in sorted(_count(pk, kind).items()))
    return [one for one in found if vhost in {"", one.vhost} and queue in {"", one.queue}]


def find_archive(broker_id: int, vhost: str, queue: str, kind: ScanKind = ScanKind.ARCHIVE) -> Archive:
    return Archive(broker_id, vhost, queue, _count(broker_id, kind)[vhost, queue], kind)


def _count(broker_id: int, kind: ScanKind) -> Counter[tuple[str, str]]:
    return count_messages_by_queue(broker_id) if kind == ScanKind.ARCHIVE else count_copies_by_queue(broker_id)


def index_changed_scans() -> None:
    """Give each changed scan one step at a time, so that a large one doesn't hold up the others."""
    end = clock.monotonic() + _TASK_S
    changed = Scan.objects.filter(changes__gt=F("indexed_changes"), expires_ms__gt=0)
    is_behind = True
    while is_behind and clock.monotonic() < end:
        is_behind = False
        for pk, broker_id in changed.values_list("pk", "broker"):
            is_behind |= not run_part("Index update", broker_id, partial(_index_scan, pk), default=True, limit_s=300)


def verify_scans() -> None:
    """Catch the changes that no signal reports, such as a restore's, and delete the scans that have no messages."""
    lasting = Scan.objects.filter(expires_ms=NEVER_MS)
    empty = lasting.filter(count=0, groups=None, changes=F("indexed_changes"), limit_reason="")
    store.delete_scans(empty.filter(Q(kind=ScanKind.COPIES) | Q(revision__lt=clock.now_ms() - store.KEPT_MS)))
    request_update(lasting)
    for kind in (ScanKind.ARCHIVE, ScanKind.COPIES):
        for archive in list_archives(kind=kind):
            _open_scan(archive)


def update_archive_scan(archive: Archive, *, may_wait: bool = True) -> bool:
    """Return whether the scan is current. If `may_wait` is true and few messages are missing, add them now."""
    scan = _open_scan(archive)
    is_analyzed = not is_outdated(scan)
    missing = archive.size - (scan.count if is_analyzed else 0)
    if is_analyzed and not missing and not scan.unverified_change:
        return True
    is_idle = scan.changes == scan.indexed_changes
    if is_idle and scan.limit_reason and is_analyzed:
        return True
    if is_idle or (missing < 0 and not scan.unverified_change):
        request_update(Scan.objects.filter(pk=scan.pk))
    return may_wait and missing <= _SMALL and _catch_up(scan.pk, archive.size)


def refresh_scan(scan: Scan) -> Scan:
    """Apply Warren's own actions, and load the latest revision into `scan`. Call this before showing its data.

    Raises ScanOutdatedError if the scan, or anything that was loaded with it, predates the current masking or decoding
    settings. Raises ScanUnavailableError if the scan can't be used at all.
    """
    if not store.can_decrypt(scan):
        raise store.ScanUnavailableError("These copies were encrypted with a key that is no longer in the key list.")
    version = scan.version
    store.reload_scan(scan)
    if is_outdated(scan):
        request_update(Scan.objects.filter(pk=scan.pk, changes=F("indexed_changes")))
        raise ScanOutdatedError
    if scan.is_peek:
        refresh_peek(scan)
    elif scan.unverified_change:
        update_archive_scan(find_archive(*scan.place, ScanKind(scan.kind)))
        store.reload_scan(scan)
    if scan.version != version:
        raise ScanOutdatedError
    return scan


def refresh_peek(scan: Scan) -> None:
    """Apply Warren's own actions to a peek, in place. Raises ScanUnavailableError."""
    if reflects_actions(scan) or _is_being_grouped(scan):
        return
    with _applying_actions:
        for _ in range(_STEPS_PER_REQUEST):
            store.reload_scan(scan)
            with suppress(store.ScanUnavailableError):
                if apply_actions(scan):
                    request_update(Scan.objects.filter(pk=scan.pk, pending__gt=0))
                    return
    request_update(Scan.objects.filter(pk=scan.pk))
    store.reload_scan(scan)


def discard_scans(scans: QuerySet[Scan]) -> None:
    """Delete scans, after updating the failure history with any messages that Warren removed from the queue."""
    for scan in scans.filter(kind=ScanKind.PEEK, revision__gt=0):
        with suppress(store.ScanUnavailableError):
            apply_actions(scan)
    store.delete_scans(scans)


def is_outdated(scan: Scan) -> bool:
    return scan.version != get_analysis_version(load_queue_reader(*scan.place))


def try_step(scan: Scan, erased: Collection[bytes] = ()) -> bool | None:
    """Bring a scan closer to its messages, and return whether nothing is left to do. `scan` is updated in place.

    Return None if the step must be repeated with a reloaded scan. Removed messages with a digest in `erased` lose their
    text.
    """
    try:
        return _run_peek_step(scan, erased) if scan.is_peek else run_mirror_step(scan, erased)
    except store.ScanUnavailableError:
        unchanged = Scan.objects.filter(pk=scan.pk, revision=scan.revision, expires_ms__gt=0)
        if unchanged.exists():
            # No other process was faster, so the scan's key or a chunk is missing.
            store.delete_scans(unchanged)
            if not scan.is_peek:
                mark_changed(*scan.place, ScanKind(scan.kind))
        return None


def _run_peek_step(scan: Scan, erased: Collection[bytes]) -> bool:
    has_all = apply_actions(scan)
    update = Update(scan)
    update.departures.mark_for_erasure(erased)
    is_erased = update.departures.erase_text()
    is_analyzed = update.analyze_next_block()
    update.commit()
    update.editor.delete_replaced_chunks()
    return has_all and is_erased and is_analyzed


def _is_being_grouped(scan: Scan) -> bool:
    """Another revision would make the job group a large read again. It applies the actions afterward."""
    is_running = store.get_scan_jobs(*scan.place).filter(state=JobState.RUNNING).exists()
    return is_running and scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).exists()


def _must_wait(scan: Scan) -> bool:
    """A running peek updates its own scan. Following every batch of another job would slow that job down."""
    if scan.is_peek:
        jobs = store.get_scan_jobs(*scan.place)
    else:
        jobs = Job.objects.filter(source=build_queue_lock_key(*scan.place))
    running = jobs.filter(state=JobState.RUNNING)
    if scan.is_archive:
        return running.filter(kind=REPLAY).exists() and _can_postpone(scan)
    return running.exists()


def _can_postpone(scan: Scan) -> bool:
    """Return whether an archive's scan is recent, and no message has arrived since."""
    if scan.revision < clock.now_ms() - _POSTPONED_MS:
        return False
    messages = ArchivedMessage.objects.filter(broker=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
    return not messages.filter(archived_ms__gte=scan.revision).exists()


def _open_scan(archive: Archive) -> Scan:
    scans = get_queue_scans(*archive[:3]).filter(kind=archive.kind)
    while (scan := scans.first()) is None or not store.can_decrypt(scan):
        if scan is not None:
            store.delete_scans(scans.filter(pk=scan.pk))
        mark_changed(*archive[:3], archive.kind)
    return scan


def _catch_up(pk: int, size: int) -> bool:
    for _ in range(_STEPS_PER_REQUEST):
        scan = Scan.objects.filter(pk=pk, expires_ms__gt=0).first()
        if scan is None:
            break
        has_all = scan.count >= size and not scan.unverified_change and not is_outdated(scan)
        if has_all or try_step(scan):
            return True
    return False


def _index_scan(pk: int) -> bool:
    """Run one step, and return whether it was the last for now."""
    scan = Scan.objects.filter(pk=pk, expires_ms__gt=0).first()
    if scan is None or _must_wait(scan):
        return True
    changes = scan.changes
    is_finished = try_step(scan)
    if is_finished is not None and scan.version and scan.is_archive:
        archive_scanned.send(Scan, scan=scan)
    if is_finished:
        Scan.objects.filter(pk=pk, indexed_changes__lt=changes).update(indexed_changes=changes)
    return bool(is_finished)
