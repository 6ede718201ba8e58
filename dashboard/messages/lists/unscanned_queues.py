"""Finds the dead letters that scans don't cover, so that groups and searches can say what they leave out."""

import datetime as dt
import math
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Final
from urllib.parse import urlencode

from brokers.core import clock
from brokers.core.text.queue_links import build_dead_letters_url, build_place_query, get_archive_url
from brokers.jobs.services import get_worker_last_seen
from brokers.messages.index.actions import get_last_replay_ms
from brokers.messages.index.store import count_remaining_messages, get_scan_jobs
from brokers.messages.models import ArchivedMessage, Place, Scan
from brokers.messages.reading.peek.reach import estimate_scan_capacity
from brokers.messages.store.safety_copies import get_removed_messages
from brokers.messages.store.space import count_messages_by_queue
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.common.queues.queue_line import QueueRowData
from dashboard.common.queues.visible_queue import find_queue
from dashboard.messages.lists.listing import DEAD_LETTERS, LettersQuery, Show
from dashboard.messages.lists.transfers import STATISTICS_DELAY_MS, Transfer, load_transfers
from dashboard.messages.queries.scan_status import ScanProgress, datetime_from_ms, get_scan_progress
from dashboard.messages.queries.visible_scans import VisibleScans

# Sizes are polled less often than depths. This is a small message with a stack trace.
_ASSUMED_SIZE: Final = 2048
# More messages than this on their way into the index are a backlog, whenever they failed.
_MAX_ARRIVING: Final = 2000


class Gap(StrEnum):
    """Why some of a queue's messages are not covered."""

    NOT_SCANNED = "not_scanned"
    NEWER = "newer"
    PARTIAL = "partial"
    UNACKED = "unacked"
    UPDATING = "updating"
    NO_PERMISSION = "no_permission"
    UNKNOWN = "unknown"
    ARCHIVING = "archiving"
    INDEXING = "indexing"


_REASONS: Final = {
    Gap.NOT_SCANNED: "No peek yet",
    Gap.NEWER: "Newer than the last peek",
    Gap.PARTIAL: "Beyond the end of the last peek",
    Gap.UNACKED: "Held by consumers",
    Gap.UPDATING: "Being updated for new settings or a new version",
    Gap.NO_PERMISSION: "Requires the permission to peek at this queue",
    Gap.UNKNOWN: "Warren has no current message count",
    Gap.ARCHIVING: "Moving to the archive",
    Gap.INDEXING: "Being indexed",
}


class Remedy(StrEnum):
    """What a user can do to cover a queue."""

    SCAN = "scan"
    COLLECT = "collect"
    ARCHIVE = "archive"


@dataclass(frozen=True, slots=True)
class QueueCoverage:
    """How much of a queue or its archive is scanned. `missing` is as of the last poll."""

    broker: VisibleBrokerState
    vhost: str
    name: str
    is_archive: bool
    scan: Scan | None
    scanned: int
    missing: int
    gap: Gap | None
    remedy: Remedy
    transfer: Transfer

    @property
    def is_filling(self) -> bool:
        """Whether the gap is closing by itself."""
        is_arriving = self.is_archive and self.gap in {Gap.NOT_SCANNED, Gap.NEWER}
        return is_arriving or self.gap in {Gap.ARCHIVING, Gap.INDEXING}

    @property
    def is_backlog_arriving(self) -> bool:
        """Whether the groups are still incomplete, as opposed to growing with new failures."""
        if self.gap is Gap.INDEXING:
            return False
        return self.is_filling and (self.missing > _MAX_ARRIVING or self._lacks_first_backlog())

    def _lacks_first_backlog(self) -> bool:
        transfer = self.transfer
        if not self.is_archive:
            return transfer.is_unfinished
        if not transfer.is_backlog or transfer.backlog_collected_ms is None:
            return transfer.is_backlog
        # Messages are indexed in the order of their arrival.
        rows = ArchivedMessage.objects.filter(broker=self.broker.id, vhost=self.vhost, queue=self.name)
        return self.scanned < rows.filter(place=Place.HERE, archived_ms__lte=transfer.backlog_collected_ms).count()

    @property
    def reason(self) -> str:
        if self.is_archive and self.is_filling:
            return "Being indexed"
        if self.is_archive and self.gap is Gap.PARTIAL:
            return "Damaged, or encrypted with a missing key"
        if self.gap in {Gap.NOT_SCANNED, Gap.NEWER} and self.transfer.error:
            return "Following has stopped"
        if self.gap is Gap.NOT_SCANNED and self.remedy is not Remedy.SCAN:
            return "Too many messages for a peek"
        return _REASONS[self.gap] if self.gap else ""

    @property
    def url(self) -> str:
        return (get_archive_url if self.is_archive else build_dead_letters_url)(self.broker.id, self.vhost, self.name)

    @property
    def place(self) -> str:
        return urlencode(build_place_query(self.vhost, self.name, is_archive=self.is_archive))

    @property
    def scanned_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.scan.scanned_ms) if self.scan else None

    @property
    def progress(self) -> ScanProgress | None:
        job = None if self.is_archive else get_scan_jobs(self.broker.id, self.vhost, self.name).first()
        return get_scan_progress(job) if job and job.is_live and not job.is_automatic else None


@dataclass(frozen=True, slots=True)
class Coverage:
    """The queues and archives that have a scan or messages, largest gap first."""

    queues: list[QueueCoverage]

    @property
    def gaps(self) -> list[QueueCoverage]:
        return [queue for queue in self.queues if queue.gap]

    @property
    def missing(self) -> int:
        return sum(queue.missing for queue in self.queues)

    @property
    def is_filling(self) -> bool:
        return any(queue.is_filling for queue in self.queues)

    @property
    def lacks_worker(self) -> bool:
        is_needed = any(queue.gap is Gap.ARCHIVING for queue in self.queues)
        return is_needed and clock.now_ms() - (get_worker_last_seen() or 0) > clock.MINUTE_MS

    @property
    def needs_action(self) -> bool:
        return not all(queue.is_filling for queue in self.gaps)

    @property
    def pending(self) -> int:
        return sum(queue.missing for queue in self.queues if queue.is_filling)

    @property
    def percent_filled(self) -> int:
        places = {(one.broker.id, one.vhost, one.name) for one in self.queues if one.is_filling}
        done = sum(one.scanned for one in self.queues if (one.broker.id, one.vhost, one.name) in places)
        return 100 * done // max(1, done + self.pending)

    @property
    def has_arriving_backlog(self) -> bool:
        return any(queue.is_backlog_arriving for queue in self.queues)

    def is_backlog_arriving(self, scan: Scan) -> bool:
        own = (one for one in self.queues if (one.broker.id, one.vhost, one.name) == _get_place(scan)[:3])
        return any(one.is_backlog_arriving for one in own)

    @property
    def is_exact(self) -> bool:
        return all(queue.missing for queue in self.gaps)

    @property
    def scanned(self) -> int:
        return sum(queue.scanned for queue in self.queues)

    @property
    def oldest_scan_time(self) -> dt.datetime | None:
        return min((one.scanned_at for one in self.queues if one.scanned_at and not one.is_archive), default=None)


@dataclass(frozen=True, slots=True)
class _Depth:
    total: int = 0
    unacked: int = 0
    is_current: bool = True
    # The part of `total` that the last poll found in the archive.
    collected: int = 0
    fits_scan: bool = True
    can_be_collected: bool = False


_Place = tuple[int, str, str, bool]


def measure_coverage(rights: Rights, visible: VisibleScans, *, is_search: bool = False) -> Coverage:
    """A search also lacks the messages that are grouped but have no text yet, and the copies that aren't indexed."""
    only = None if visible.scope.broker_id is None else [visible.scope.broker_id]
    brokers = {facts.id: facts for facts in list_broker_states(rights, clock.now_ms(), only)}
    scans, updating = {_get_place(scan): scan for scan in visible.scans}, set(map(_get_place, visible.updating))
    depths = _load_depths(rights, visible, list(brokers.values()))
    depths |= {place: _load_other_depth(rights, place) for place in (*scans, *updating) if place not in depths}
    transfers = load_transfers(brokers)
    if visible.scope.is_archive is not False:
        # A transfer may have finished since its archive was counted, which would make the scan look complete.
        moved = {place[:3] for place in depths if transfers.get(place[:3], Transfer()).is_backlog}
        sizes = {pk: count_messages_by_queue(pk) for pk in {pk for pk, _, _ in moved}}
        depths |= {(pk, vhost, name, True): _Depth(sizes[pk][vhost, name]) for pk, vhost, name in moved}
    queues = []
    for place, depth in depths.items():
        scan, broker = scans.get(place), brokers[place[0]]
        scanned = count_remaining_messages(scan) if scan else 0
        if scan and scan.is_archive:
            # The index may have grown since this revision was loaded and searched.
            scanned = min(scanned, scan.count)
        transfer = transfers.get(place[:3], Transfer())
        # A queue's scan already accounts for an archive job that has ended.
        is_depth_outdated = transfer.is_collected or transfer.is_running or (transfer.is_backlog and scan is None)
        if place[3] or not is_depth_outdated:
            missing = _count_missing(scan, scanned, depth, broker) if scan else depth.total - depth.collected
        else:
            archived = depths.get((*place[:3], True), _Depth()).total
            missing = max(0, _count_queued(place, depth, archived, transfer) - scanned)
        gap = Gap.UPDATING if place in updating else _find_gap(scan, missing, depth)
        if transfer.is_running and not place[3] and (missing or transfer.is_unfinished):
            gap = Gap.ARCHIVING
        if gap and not rights.has_permission(Permission.PEEK, *place[:3]):
            gap = Gap.NO_PERMISSION
        pending = min(scanned, scan.pending) if scan and is_search else 0
        if pending:
            queues.append(QueueCoverage(broker, *place[1:], scan, 0, pending, Gap.INDEXING, Remedy.SCAN, transfer))
        if gap or scanned or (scan and not scan.is_archive and not transfer.is_collected):
            remedy = Remedy.SCAN if transfer.is_collected else _choose_remedy(rights, place, depth, gap)
            queues.append(QueueCoverage(broker, *place[1:], scan, scanned - pending, missing, gap, remedy, transfer))
    queues += _iter_gaps_in_copies(visible, brokers)
    return Coverage(sorted(queues, key=lambda queue: (-queue.missing, not queue.gap, -queue.scanned, queue.name)))


def _iter_gaps_in_copies(visible: VisibleScans, brokers: dict[int, VisibleBrokerState]) -> Iterator[QueueCoverage]:
    for copies, scan in visible.copies.items():
        if (missing := copies.size - (scan.count if scan else 0)) > 0:
            is_stuck = scan is not None and scan.limit_reason and scan.changes == scan.indexed_changes
            gap = Gap.PARTIAL if is_stuck else Gap.INDEXING
            where = brokers[copies.broker_id], copies.vhost, copies.queue, True
            yield QueueCoverage(*where, scan, 0, missing, gap, Remedy.SCAN, Transfer())


def _count_queued(place: _Place, depth: _Depth, archived: int, transfer: Transfer) -> int:
    """Count the messages left in RabbitMQ. The last poll still counts some that have since been archived."""
    if transfer.is_collected:
        return 0 if transfer.is_drained else depth.total - max(archived, depth.collected)
    rows = get_removed_messages(*place[:3])
    return max(transfer.left, depth.total - rows.filter(archived_ms__gt=transfer.uncounted_since_ms).count())


def _choose_remedy(rights: Rights, place: _Place, depth: _Depth, gap: Gap | None) -> Remedy:
    if gap is not Gap.PARTIAL and (depth.fits_scan or gap not in {Gap.NOT_SCANNED, Gap.NEWER}):
        return Remedy.SCAN
    if depth.can_be_collected and rights.is_global_admin:
        return Remedy.COLLECT
    return Remedy.ARCHIVE if rights.has_permission(Permission.REPLAY, *place[:3]) else Remedy.SCAN


def _fits_scan(line: QueueRowData) -> bool:
    total = line.get_metric("total")
    if not total > 0 or line.part.snapshot is None or line.detail.type == "stream":
        return True
    nodes = line.part.snapshot.table(Kind.NODE)
    free = nodes.get_metric_values("memory_limit") - nodes.get_metric_values("memory_used")
    headroom = min((int(value) for value in free if not math.isnan(value)), default=None)
    size = line.get_metric("message_bytes")
    mean_size = int(size / total) if size > 0 else _ASSUMED_SIZE
    return total <= estimate_scan_capacity(line.detail.type or "", mean_size, headroom)


def _get_place(scan: Scan) -> _Place:
    return scan.broker_id, scan.vhost, scan.queue, scan.is_archive


def _load_depths(rights: Rights, visible: VisibleScans, brokers: list[VisibleBrokerState]) -> dict[_Place, _Depth]:
    depths = {(one.broker_id, one.vhost, one.queue, True): _Depth(one.size) for one in visible.archives}
    if visible.scope.is_archive:
        return depths
    rows = DEAD_LETTERS.load_rows(rights, brokers)
    ordered = DEAD_LETTERS.filter_and_sort_rows(rows, LettersQuery(vhost=visible.scope.vhost, show=Show.ALL)).ordered
    for line in DEAD_LETTERS.get_row_data(rows, ordered):
        if visible.scope.queue in {"", line.queue.name}:
            total = line.get_metric_with_collected("total")
            depths[line.broker_id, line.queue.vhost, line.queue.name, False] = _Depth(
                total=int(max(line.collected or 0, total)),
                unacked=int(max(0, line.get_metric("unacked"))),
                is_current=line.part.fresh and not math.isnan(total),
                collected=line.collected or 0,
                fits_scan=_fits_scan(line),
                can_be_collected=line.detail.type != "stream" and not line.get_metric("consumers") > 0,
            )
    return depths


def _load_other_depth(rights: Rights, place: _Place) -> _Depth:
    """Return the depth of a scanned queue that is not listed as a dead-letter queue."""
    queue = None if place[3] else find_queue(rights, *place[:3], clock.now_ms())
    if queue is None or queue.gone_ms is not None:
        return _Depth()
    total, unacked = queue.get_metric("total"), queue.get_metric("unacked")
    return _Depth(int(max(0, total)), int(max(0, unacked)), not queue.stale and not math.isnan(total))


def _count_missing(scan: Scan, scanned: int, depth: _Depth, broker: VisibleBrokerState) -> int:
    if scan.is_archive:
        return max(0, depth.total - scanned)
    counted_ms = (broker.snapshot.at_ms if broker.snapshot else 0) - STATISTICS_DELAY_MS
    if depth.is_current and counted_ms > max(scan.scanned_ms or 0, get_last_replay_ms(scan)):
        return max(0, depth.total - scanned)
    # The poll may still count the messages that Warren has removed, and miss some that the scan counted.
    return max(0, depth.total - scan.count, (scan.depth or 0) - scan.count if scan.limit_reason else 0)


def _find_gap(scan: Scan | None, missing: int, depth: _Depth) -> Gap | None:
    if not missing:
        return None if depth.is_current else Gap.UNKNOWN
    if scan is None:
        return Gap.NOT_SCANNED
    return Gap.PARTIAL if scan.limit_reason else Gap.UNACKED if missing == depth.unacked else Gap.NEWER
