"""Lists the scans that a user may read."""

from dataclasses import asdict, dataclass, field
from functools import cached_property
from typing import Final

from brokers.core import clock
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.index.store import ScanUnavailableError, get_usable_scans
from brokers.messages.index.upkeep import Archive, ScanOutdatedError, list_archives, update_archive_scan
from brokers.messages.jobs.peek.job import refresh_scan
from brokers.messages.models import Scan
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
        if rights.has_permission(Permission.PEEK, archive.broker_id, archive.vhost):
            update_archive_scan(archive, may_wait=clock.monotonic() < end)
    filters = {name: value for name, value in asdict(scope).items() if value not in {None, ""}}
    for scan in get_current_scans().filter(**filters).select_related("broker").order_by("pk"):
        if not rights.has_permission(Permission.PEEK, scan.broker_id, scan.vhost):
            continue
        try:
            found.scans.append(_refresh_or_reload(scan))
        except ScanOutdatedError:
            found.updating.append(scan)
        except ScanUnavailableError:
            continue  # The queue is listed as not scanned.
    return found


def _refresh_or_reload(scan: Scan) -> Scan:
    try:
        return refresh_scan(scan)
    except ScanUnavailableError:
        if rescanned := get_usable_scans().filter(pk=scan.pk, revision__gt=scan.revision).first():
            return refresh_scan(rescanned)
        raise
