"""Lists the scans that a user may read."""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from brokers.core import clock
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.index.changes import get_queue_scans
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.index.upkeep import (
    Archive,
    ScanOutdatedError,
    is_outdated,
    list_archives,
    refresh_scan,
    update_archive_scan,
)
from brokers.messages.models import Scan, ScanKind
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.collected import get_current_scans

# How long a request spends on scanning small archives. Workers scan the others.
_WAIT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class ScanScope:
    """Filters for scans. An empty value matches all."""

    broker_id: int | None = None
    vhost: str = ""
    queue: str = ""
    is_archive: bool | None = None


@dataclass
class VisibleScans:
    """`updating` has the scans that are hidden while new masking or decoding settings are applied."""

    scope: ScanScope
    scans: list[Scan] = field(default_factory=list)
    updating: list[Scan] = field(default_factory=list)
    # Includes the archives that the user can see but not read.
    archives: list[Archive] = field(default_factory=list)
    # Only for a search: each readable queue that has copies, and their scan if it is usable.
    copies: dict[Archive, Scan | None] = field(default_factory=dict)

    @property
    def searchable_scans(self) -> list[Scan]:
        return [*self.scans, *filter(None, self.copies.values())]

    @cached_property
    def collected_ids(self) -> frozenset[int]:
        """The IDs of the scans of collected messages, which pages don't label as archived."""
        queues = set(get_collected_queues().values_list("broker", "vhost", "queue"))
        archives = (scan for scan in self.scans if scan.is_archive)
        return frozenset(scan.pk for scan in archives if (scan.broker_id, scan.vhost, scan.queue) in queues)


def load_visible_scans(rights: Rights, scope: ScanScope) -> VisibleScans:
    found, end = VisibleScans(scope), clock.monotonic() + _WAIT_S
    if scope.is_archive is not False:
        archives = list_archives(scope.broker_id, scope.vhost, scope.queue)
        found.archives = [one for one in archives if rights.can_see_vhost(one.broker_id, one.vhost)]
    for archive in found.archives:
        if rights.has_permission(Permission.PEEK, archive.broker_id, archive.vhost, archive.queue):
            update_archive_scan(archive, may_wait=clock.monotonic() < end)
    kind = None if scope.is_archive is None else ScanKind.choose(is_archive=scope.is_archive)
    values = {"broker_id": scope.broker_id, "vhost": scope.vhost, "queue": scope.queue, "kind": kind}
    filters = {name: value for name, value in values.items() if value}
    for scan in get_current_scans().filter(**filters).select_related("broker").order_by("pk"):
        if not rights.has_permission(Permission.PEEK, scan.broker_id, scan.vhost, scan.queue):
            continue
        try:
            found.scans.append(refresh_scan(scan))
        except ScanOutdatedError:
            found.updating.append(scan)
        except ScanUnavailableError:
            continue  # The queue is listed as not scanned.
    return found


def load_searchable_scans(rights: Rights, scope: ScanScope) -> VisibleScans:
    """Also load the scans of undo copies, safety copies and edits."""
    found = load_visible_scans(rights, scope)
    end = clock.monotonic() + _WAIT_S
    for copies in list_archives(scope.broker_id, scope.vhost, scope.queue, ScanKind.COPIES):
        if rights.has_permission(Permission.PEEK, copies.broker_id, copies.vhost, copies.queue):
            update_archive_scan(copies, may_wait=clock.monotonic() < end)
            scans = get_queue_scans(*copies[:3]).filter(kind=ScanKind.COPIES, revision__gt=0)
            scan = scans.select_related("broker").first()
            found.copies[copies] = None if scan is None or is_outdated(scan) else scan
    return found
