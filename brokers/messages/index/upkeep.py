"""Keeps the scans of archived messages up to date.

A periodic task applies every change within seconds. A request applies small changes itself, so that users see the
result of their own actions at once.
"""

from collections.abc import Collection
from functools import partial
from typing import Final, NamedTuple

from django.db.models import F

from brokers.core import clock
from brokers.jobs.periodic.parts import run_part
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.index import store
from brokers.messages.index.changes import get_archive_scans, mark_archive_changed
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import get_analysis_version
from brokers.messages.index.signals import archive_scanned
from brokers.messages.index.update import run_step
from brokers.messages.models import Scan
from brokers.messages.store.space import count_messages_by_queue
from brokers.registry.models import Broker

# The most messages that a request analyzes.
_SMALL: Final = 2000
_STEPS_PER_REQUEST: Final = 3
# The task then ends, so that its results are stored and its worker can shut down.
_TASK_S: Final = 5


class Archive(NamedTuple):
    """A queue that has archived messages."""

    broker_id: int
    vhost: str
    queue: str
    size: int


def list_archives(broker_id: int | None = None, vhost: str = "", queue: str = "") -> list[Archive]:
    broker_ids = [broker_id] if broker_id else list(Broker.objects.order_by("pk").values_list("pk", flat=True))
    found = (
        Archive(pk, *place, size) for pk in broker_ids for place, size in sorted(count_messages_by_queue(pk).items())
    )
    return [one for one in found if vhost in {"", one.vhost} and queue in {"", one.queue}]


def find_archive(broker_id: int, vhost: str, queue: str) -> Archive:
    return Archive(broker_id, vhost, queue, count_messages_by_queue(broker_id)[vhost, queue])


def index_changed_archives() -> None:
    """Give each changed archive one step at a time, so that a large one doesn't hold up the others."""
    end = clock.monotonic() + _TASK_S
    is_behind = True
    while is_behind and clock.monotonic() < end:
        is_behind = False
        for pk, broker_id in get_archive_scans().filter(changes__gt=F("indexed_changes")).values_list("pk", "broker"):
            step = partial(_index_archive, pk)
            is_behind |= not run_part("Archive index update", broker_id, step, default=True, limit_s=300)


def verify_archive_scans() -> None:
    """Catch the changes that a restore doesn't record, and delete the scans of empty archives."""
    empty = get_archive_scans().filter(groups=None, changes=F("indexed_changes"), limit_reason="")
    store.delete_scans(empty.filter(revision__lt=clock.now_ms() - store.KEPT_MS))
    places = {archive[:3] for archive in list_archives()}
    for place in places.union(get_archive_scans().values_list("broker", "vhost", "queue")):
        mark_archive_changed(*place)


def update_archive_scan(archive: Archive, *, may_wait: bool = True) -> bool:
    """Return whether the scan is current. If `may_wait` is true and few messages are missing, add them now."""
    scan = _open_scan(archive.broker_id, archive.vhost, archive.queue)
    is_analyzed = not is_outdated(scan)
    missing = archive.size - (scan.count if is_analyzed else 0)
    if is_analyzed and not missing and not scan.unverified_change:
        return True
    is_idle = scan.changes == scan.indexed_changes
    if is_idle and scan.limit_reason and is_analyzed:
        return True
    if is_idle or (missing < 0 and not scan.unverified_change):
        mark_archive_changed(archive.broker_id, archive.vhost, archive.queue)
    return may_wait and missing <= _SMALL and _catch_up(scan.pk, archive.size)


def refresh_archive_scan(scan: Scan) -> bool:
    """Apply any removals, and load the latest revision into `scan`. Raises ScanUnavailableError.

    Return False if the scan, or anything that was loaded with it, predates the current masking or decoding settings.
    """
    place = scan.broker_id, scan.vhost, scan.queue
    version = scan.version
    _reload(scan)
    if is_outdated(scan):
        if scan.changes == scan.indexed_changes:
            mark_archive_changed(*place)
        return False
    if scan.unverified_change:
        update_archive_scan(find_archive(*place))
        _reload(scan)
    return scan.version == version


def erase_from_archive_scan(broker_id: int, vhost: str, queue: str, digests: Collection[bytes]) -> None:
    scans = get_archive_scans().filter(broker_id=broker_id, vhost=vhost, queue=queue)
    if scans.exists():
        mark_archive_changed(broker_id, vhost, queue)
    while scan := scans.first():
        if _try_step(scan, digests) is None:
            continue
        digests = ()
        editor = IndexEditor(scan)
        if not any(block.has_text_to_erase for block in editor.manifest.blocks):
            editor.delete_replaced_chunks(0)
            return


def is_outdated(scan: Scan) -> bool:
    return scan.version != get_analysis_version(load_queue_reader(scan.broker_id, scan.vhost, scan.queue))


def _open_scan(broker_id: int, vhost: str, queue: str) -> Scan:
    scans = get_archive_scans().filter(broker_id=broker_id, vhost=vhost, queue=queue)
    while (scan := scans.first()) is None or not store.can_decrypt(scan):
        if scan is not None:
            store.delete_scans(scans.filter(pk=scan.pk))
        mark_archive_changed(broker_id, vhost, queue)
    return scan


def _reload(scan: Scan) -> None:
    try:
        scan.refresh_from_db(from_queryset=get_archive_scans())
    except Scan.DoesNotExist as error:
        raise store.ScanUnavailableError from error


def _catch_up(pk: int, size: int) -> bool:
    for _ in range(_STEPS_PER_REQUEST):
        scan = get_archive_scans().filter(pk=pk).first()
        if scan is None:
            break
        has_all = scan.count >= size and not scan.unverified_change and not is_outdated(scan)
        if has_all or _try_step(scan):
            return True
    return False


def _index_archive(pk: int) -> bool:
    """Run one step, and return whether it was the last."""
    scan = get_archive_scans().filter(pk=pk).first()
    if scan is None:
        return True
    changes = scan.changes
    is_finished = _try_step(scan)
    if is_finished is not None and scan.version:
        archive_scanned.send(Scan, scan=scan)
    if is_finished:
        Scan.objects.filter(pk=pk, indexed_changes__lt=changes).update(indexed_changes=changes)
    return bool(is_finished)


def _try_step(scan: Scan, erased: Collection[bytes] = ()) -> bool | None:
    """Return the result of `run_step`, or None if the step must be repeated with a reloaded scan."""
    unchanged = get_archive_scans().filter(pk=scan.pk, revision=scan.revision)
    try:
        return run_step(scan, erased)
    except store.ScanUnavailableError:
        if unchanged.exists():
            # No other process was faster, so the scan's key or a chunk is missing. The archive has all that it needs.
            store.delete_scans(unchanged)
            mark_archive_changed(scan.broker_id, scan.vhost, scan.queue)
        return None


class ScanOutdatedError(store.ScanUnavailableError):
    """The masking rules or schemas have changed, so the scan must be reanalyzed before it is shown."""

    def __init__(self) -> None:
        super().__init__(
            "Warren is updating these groups after an upgrade or a change to the message settings. Try again shortly."
        )
