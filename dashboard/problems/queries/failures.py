"""Reads the exceptions behind a problem from stored scans, without contacting the broker."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from itertools import islice

from django.db.models import Case, Exists, OuterRef, Value, When

from brokers.core.text.queue_links import get_failure_group_url
from brokers.findings.faults import parse_failure_group_id
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.index.store import ScanUnavailableError, get_usable_scans
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.models import Scan, ScanGroup, ScanKind
from brokers.notifications.text.exceptions import format_exception
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import is_failing_work
from dashboard.accounts.rights import ANY_QUEUE, Permission, Rights

# Messages fail for a while before the failures become a problem.
_LEAD_MS = 600_000
_MAX_KNOWN_GROUPS = 100


@dataclass(frozen=True, slots=True)
class Failure:
    """A failure group of a problem. Its text is masked, and empty if the user can't read it."""

    scan: Scan
    key: str
    count: int
    title: str = ""
    # The latest exception, with the details that `title` leaves out.
    example: str = ""

    @property
    def url(self) -> str:
        scan = self.scan
        return get_failure_group_url(scan.broker_id, scan.vhost, scan.queue, self.key, is_archive=scan.is_archive)


class FailureReader:
    """Reads the failures of one page's problems, loading each vhost's groups and checking each scan only once."""

    def __init__(self, rights: Rights) -> None:
        self._rights = rights
        self._is_readable = cache(_is_readable)
        self._load_groups = cache(_load_groups)
        self._decrypt_summary = cache(_decrypt_summary)

    def list_failures(self, problems: Sequence[Problem], since_ms: int) -> tuple[Failure, ...]:
        """Return the failure groups of a problem or a queue's incident: current before old, and new before known."""
        first = problems[0]
        may_peek = self._rights.has_permission(Permission.PEEK, first.fault.broker_id, first.fault.vhost, ANY_QUEUE)
        new_ids = {parse_failure_group_id(one.fault.code) for one in problems} - {0}
        includes_known = may_peek and any(map(is_failing_work, problems))
        if first.status is ProblemStatus.RESOLVED or not (new_ids or includes_known):
            return ()
        start_ms = since_ms - _LEAD_MS
        groups = self._load_groups(first.fault.broker_id, first.fault.vhost)
        new = [one for one in groups if one.group_id in new_ids]
        found = [one for one in new if _is_recent(one, start_ms)]
        if includes_known:
            known = (one for one in groups if one.group_id not in new_ids and not one.group.silenced)
            recent = islice((one for one in known if _is_recent(one, start_ms)), _MAX_KNOWN_GROUPS)
            found += [one for one in recent if self._belongs_to(one, first.source_queue)]
        found += [one for one in new if not _is_recent(one, start_ms)]
        return tuple(map(self._build_failure, found))

    def _belongs_to(self, scanned: ScanGroup, queue: str) -> bool:
        summary = self._read_summary(scanned)
        if summary is None or not queue:
            return False
        return queue in {scanned.scan.queue, summary.source_queue}

    def _read_summary(self, scanned: ScanGroup) -> GroupSummary | None:
        may_peek = self._rights.has_permission(Permission.PEEK, *scanned.scan.place)
        return self._decrypt_summary(scanned) if may_peek else None

    def _build_failure(self, scanned: ScanGroup) -> Failure:
        scan = scanned.scan
        summary = self._read_summary(scanned)
        if summary is None or not self._is_readable(scan, scan.version):
            return Failure(scan, scanned.group.key, scanned.count)
        return Failure(scan, scanned.group.key, scanned.count, summary.title, format_exception(summary))


def _load_groups(broker_id: int, vhost: str) -> list[ScanGroup]:
    """Return a vhost's groups, the largest first."""
    place = {"broker_id": broker_id, "vhost": vhost}
    is_collected = Exists(get_collected_queues().filter(**place, queue=OuterRef("queue")))
    kind = Case(When(is_collected, then=Value(ScanKind.ARCHIVE.value)), default=Value(ScanKind.PEEK.value))
    rows = ScanGroup.objects.filter(scan__in=get_usable_scans().filter(**place, kind=kind), count__gt=0)
    return list(rows.select_related("group").prefetch_related("scan").order_by("-count", "pk"))


def _is_recent(scanned: ScanGroup, start_ms: int) -> bool:
    if scanned.growth > 0 and (scanned.scan.scanned_ms or 0) >= start_ms:
        return True
    if scanned.last_failure_s is None:
        return (scanned.found_ms or 0) >= start_ms
    return scanned.last_failure_s >= start_ms // 1000


def _decrypt_summary(scanned: ScanGroup) -> GroupSummary | None:
    try:
        return load_summary(scanned.scan, scanned)
    except ScanUnavailableError:
        return None


def _is_readable(scan: Scan, _version: str) -> bool:
    """Return whether the current masking rules were applied. The version is only part of the cache key."""
    try:
        refresh_scan(scan)
    except ScanUnavailableError:
        return False
    return True
