"""Lists failure groups, which are sets of dead letters with the same error."""

import datetime as dt
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from django.db.models import OuterRef, Subquery

from brokers.core.text.queue_links import get_failure_group_url
from brokers.messages.index.index import GroupSummary, load_summary
from brokers.messages.models import GroupEvent, GroupState, Scan, ScanGroup
from brokers.teams.models import Team
from brokers.teams.ownership import Owners, Ownership, load_owners
from dashboard.core.cells import SparklinePaths
from dashboard.core.sparkline import render_sparkline
from dashboard.messages.queries.group_titles import build_group_title
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.selected import get_scan_url

Sort = Literal["count", "last_seen", "first_seen"]
_SORT_KEYS: Final[dict[str, Callable[[ScanGroup], int | None]]] = {
    "count": lambda group: group.count,
    "last_seen": lambda group: group.last_failure_s,
    "first_seen": lambda group: group.first_failure_s,
}


@dataclass(frozen=True, slots=True)
class DeadLetterGroupRow:
    """A list row for a group of dead letters with the same error. `note` is the group's latest note."""

    scan: Scan
    scanned: ScanGroup
    summary: GroupSummary
    team: Team | None
    note: str

    @property
    def key(self) -> str:
        return self.scanned.group.key

    @property
    def url(self) -> str:
        scan = self.scan
        return get_failure_group_url(scan.broker_id, scan.vhost, scan.queue, self.key, is_archive=scan.is_archive)

    @property
    def queue_url(self) -> str:
        return get_scan_url(self.scan)

    @property
    def scanned_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.scan.scanned_ms)

    @property
    def previous_scan_time(self) -> dt.datetime | None:
        return datetime_from_ms(self.scan.previous_ms)

    @property
    def last_seen(self) -> dt.datetime | None:
        return datetime_from_ms(self.scanned.last_failure_s * 1000) if self.scanned.last_failure_s else None

    @property
    def found_at(self) -> dt.datetime | None:
        """When Warren found the newest message, which must have failed before then."""
        return datetime_from_ms(self.scanned.found_ms) or self.scanned_at

    @property
    def title(self) -> str:
        return build_group_title(self.summary)

    @property
    def trend(self) -> SparklinePaths | None:
        return render_sparkline(self.scanned.trend) if self.scanned.trend else None

    def matches_search(self, text: str) -> bool:
        summary = self.summary
        parts = (
            summary.title,
            summary.message,
            summary.exception,
            summary.message_type,
            summary.source_queue,
            summary.listener,
        )
        return text.casefold() in "\n".join((*parts, self.scan.queue, self.team.name if self.team else "")).casefold()


def build_group_rows(scan: Scan, owners: Owners | None = None) -> list[DeadLetterGroupRow]:
    """Return a row for each group of similar dead letters, largest first. Empty groups are skipped."""
    owners = owners or load_owners()
    notes = GroupEvent.objects.filter(group=OuterRef("group"), kind=GroupEvent.Kind.NOTE).order_by("-at_ms", "-pk")
    groups = scan.groups.filter(count__gt=0).select_related("group").annotate(note=Subquery(notes.values("text")[:1]))
    rows = []
    for scanned in groups.order_by("number"):
        summary = load_summary(scan, scanned)
        team = find_group_owner(owners, scan, summary).team
        rows.append(DeadLetterGroupRow(scan, scanned, summary, team, scanned.note or ""))
    return sort_rows(rows, "count")


def find_group_owner(owners: Owners, scan: Scan, summary: GroupSummary) -> Ownership:
    return owners.get_failure_ownership(scan.broker, scan.vhost, scan.queue, summary.source_queue)


def sort_rows(rows: Sequence[DeadLetterGroupRow], sort: str) -> list[DeadLetterGroupRow]:
    """Sort the rows by the column named in `sort`, in descending order. Resolved and silenced rows come last."""
    key = _SORT_KEYS.get(sort, _SORT_KEYS["count"])
    return sorted(
        rows,
        key=lambda row: (
            row.scanned.group.silenced,
            row.scanned.group.state == GroupState.RESOLVED,
            -(key(row.scanned) or 0),
        ),
    )


def list_all_failure_groups(scans: Sequence[Scan]) -> list[DeadLetterGroupRow]:
    owners = load_owners()
    return [row for scan in scans for row in build_group_rows(scan, owners)]
